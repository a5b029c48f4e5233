//! The membership requests that handles send to the driver.

use quorate_core::{
    ChangeRequest, MemberError, MemberProfile, Membership,
    membership::StuckReason,
    unstable::{ClockReading, Program},
};
use tokio::sync::{mpsc, oneshot};

/// A membership request for one group.
#[derive(Debug)]
pub(crate) enum MemberOp {
    SetProfile(MemberProfile),
    SetProgram(Option<Program>),
    /// The program wants at least this many voters.
    AskForVoters(usize),
    LeavesOnClose,
    /// The result of the last test write.
    DiskTested(Option<StuckReason>),
    /// Reads the voters' wall clocks, in the round with this number.
    ReadClocks(u64, mpsc::Sender<ClockReading>),
    Change(ChangeRequest, oneshot::Sender<Result<(), MemberError>>),
    List(oneshot::Sender<Membership>),
}
