//! The methods that a [`Group`] has with any state machine, as a trait object.
//!
//! Generic handlers would be compiled again in every program, once per state machine.

use std::fmt::Debug;

use futures::future::BoxFuture;
use quorate::{
    AdminRequest, CheckpointError, Checkpoints, Cursor, Group, GroupStatus, LeaveError,
    MemberError, MemberRequest, Membership, PeerId, Read, ReadError, Reading, Snapshot,
    StateDigest, TransferError, When,
    checkpoints::{CheckpointId, NamingError},
    offline::LastKnown,
    unstable::{self, Applied},
};

/// Each method calls the function for a [`Group`] that has the same name.
pub(crate) trait AnyGroup: Debug + Send + Sync {
    fn label(&self) -> &str;
    fn status(&self) -> GroupStatus;
    fn applied(&self) -> Applied;
    fn when(&self) -> When;
    fn snapshot(&self, read: Read) -> Reading<Snapshot>;
    fn last_known(&self) -> BoxFuture<'_, Result<LastKnown, ReadError>>;
    fn digest(&self) -> BoxFuture<'_, Result<StateDigest, ReadError>>;
    fn members(&self) -> BoxFuture<'_, Result<Membership, MemberError>>;
    fn remove_member(&self, peer: PeerId) -> MemberRequest;
    fn promote_member(&self, peer: PeerId) -> MemberRequest;
    fn demote_member(&self, peer: PeerId) -> MemberRequest;
    fn transfer_leader(&self, to: Option<PeerId>) -> AdminRequest<TransferError>;
    fn leave(&self, dissolve: bool) -> AdminRequest<LeaveError>;
    fn checkpoints(&self) -> Option<Checkpoints>;
    fn checkpoint(&self) -> AdminRequest<CheckpointError, Cursor>;
    fn name_checkpoint<'a>(
        &'a self,
        id: CheckpointId,
        identifier: &'a str,
    ) -> BoxFuture<'a, Result<(), NamingError>>;
}

impl<M: Send + Sync + 'static> AnyGroup for Group<M> {
    fn label(&self) -> &str {
        self.label()
    }

    fn status(&self) -> GroupStatus {
        self.status()
    }

    fn applied(&self) -> Applied {
        unstable::applied(self)
    }

    fn when(&self) -> When {
        self.when()
    }

    fn snapshot(&self, read: Read) -> Reading<Snapshot> {
        self.snapshot(read)
    }

    fn last_known(&self) -> BoxFuture<'_, Result<LastKnown, ReadError>> {
        Box::pin(self.last_known())
    }

    fn digest(&self) -> BoxFuture<'_, Result<StateDigest, ReadError>> {
        Box::pin(self.digest())
    }

    fn members(&self) -> BoxFuture<'_, Result<Membership, MemberError>> {
        Box::pin(self.members())
    }

    fn remove_member(&self, peer: PeerId) -> MemberRequest {
        self.remove_member(peer)
    }

    fn promote_member(&self, peer: PeerId) -> MemberRequest {
        self.promote_member(peer)
    }

    fn demote_member(&self, peer: PeerId) -> MemberRequest {
        self.demote_member(peer)
    }

    fn transfer_leader(&self, to: Option<PeerId>) -> AdminRequest<TransferError> {
        self.transfer_leader(to)
    }

    fn leave(&self, dissolve: bool) -> AdminRequest<LeaveError> {
        self.leave(dissolve)
    }

    fn checkpoints(&self) -> Option<Checkpoints> {
        self.checkpoints()
    }

    fn checkpoint(&self) -> AdminRequest<CheckpointError, Cursor> {
        self.checkpoint()
    }

    fn name_checkpoint<'a>(
        &'a self,
        id: CheckpointId,
        identifier: &'a str,
    ) -> BoxFuture<'a, Result<(), NamingError>> {
        Box::pin(self.name_checkpoint(id, identifier))
    }
}
