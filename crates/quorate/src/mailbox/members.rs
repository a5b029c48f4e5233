//! The membership requests that handles send to the driver.

use quorate_core::{ChangeRequest, MemberError, MemberProfile, Membership};
use tokio::sync::oneshot;

/// A membership request for one group.
#[derive(Debug)]
pub(crate) enum MemberOp {
    SetProfile(MemberProfile),
    Change(ChangeRequest, oneshot::Sender<Result<(), MemberError>>),
    List(oneshot::Sender<Membership>),
}
