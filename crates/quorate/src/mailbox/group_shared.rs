//! The state of one group that its handles share with the driver.

use crate::model::{checkpoints::CheckpointHandle, snapshot::Published, status::GroupStatus};
use quorate_core::GroupId;
use std::sync::{Arc, atomic::AtomicBool};
use tokio::sync::{Semaphore, watch};

/// What the driver shows of a group to its handles.
#[derive(Debug)]
pub(crate) struct GroupShared {
    pub(crate) group: GroupId,
    pub(crate) label: String,
    pub(crate) status: watch::Receiver<GroupStatus>,
    pub(crate) published: Published,
    /// How its checkpoints stand, if there are any.
    pub(crate) checkpoints: Option<CheckpointHandle>,
    /// As many permits as commands may be fed and not yet heard of.
    pub(crate) feeding: Arc<Semaphore>,
    /// One permit, which orders the writes that wait for an upgrade of the state machine.
    pub(crate) upgrade_turn: Semaphore,
    /// Whether a write has waited for that upgrade in vain, so that others need not.
    pub(crate) upgrade_is_late: AtomicBool,
}
