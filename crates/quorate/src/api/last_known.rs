//! [`LastKnown`], the state that a member serves without a quorum.

use std::{future::Future, time::Duration};

use quorate_core::GenesisId;
use tokio::time::timeout;

use super::group::Group;
use crate::{
    mailbox::{
        call::{Call, CallError},
        last_known::KnownCall,
    },
    model::{query::ReadError, snapshot::Snapshot},
};

/// The latest committed state that a peer knows. Returned by [`Group::last_known`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct LastKnown {
    /// The state, with its [cursor](Snapshot::cursor).
    pub snapshot: Snapshot,
    /// The history to which the cursor belongs.
    pub genesis: GenesisId,
    /// The time since this peer, having caught up, last heard its leader, or as the leader a
    /// quorum.
    ///
    /// After a crash the age counts from the last recorded change, which can be earlier. Only the
    /// wall clock measures the time while the peer was stopped or asleep, so a jump forward adds to
    /// the age, and a jump back can hide that time.
    pub age: Duration,
}

impl<M> Group<M> {
    /// Returns the latest committed state that this peer knows, and its age. Sends no messages and
    /// needs no quorum, also after a restart from a data directory.
    ///
    /// After [`crate::Network::close`], that state has everything that the peer had applied. After
    /// a crash it can lack about the last second. It never has an uncommitted write.
    ///
    /// A peer that has lost the files of its data directory still answers this call, so that
    /// [`crate::data_dir::NewHistory`] can save the state.
    ///
    /// Costs O(1), except that the first call after a restart without a quorum applies the log
    /// since the latest checkpoint. Cancel-safe: the next call continues that work.
    ///
    /// # Errors
    /// [`ReadError::NotCaughtUp`] at once if this peer has never had the state, or its directory
    /// has lost it. [`ReadError::Unavailable`] if the checkpoint is not loaded within
    /// [`crate::NetworkBuilder::timeout`]. See [`ReadError`] for the others.
    pub fn last_known(&self) -> impl Future<Output = Result<LastKnown, ReadError>> + Send + use<M> {
        let call = Call::new(&self.shared, KnownCall(self.id()));
        async move {
            let known = match timeout(call.timeout(), call).await {
                Ok(Ok(known)) => known?,
                Ok(Err(CallError::Busy)) => return Err(ReadError::Busy),
                Ok(Err(_)) => return Err(ReadError::Closed),
                Err(_) => return Err(ReadError::Unavailable),
            };
            Ok(LastKnown {
                snapshot: known.state.await?,
                genesis: known.genesis,
                age: known.age,
            })
        }
    }
}
