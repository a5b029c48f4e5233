//! The membership requests that handles send to the driver.

use quorate_core::{
    ChangeRequest, MemberError, MemberProfile, Membership, membership::StuckReason,
};
use tokio::sync::oneshot;

/// A membership request for one group.
#[derive(Debug)]
pub(crate) enum MemberOp {
    SetProfile(MemberProfile),
    /// The program wants at least this many voters.
    AskForVoters(usize),
    LeavesOnClose,
    /// The result of the last test write.
    DiskTested(Option<StuckReason>),
    Change(ChangeRequest, oneshot::Sender<Result<(), MemberError>>),
    List(oneshot::Sender<Membership>),
}
