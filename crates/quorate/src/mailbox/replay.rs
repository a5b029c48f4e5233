//! The request with which a watch's replay asks the driver for its next step.

use crate::{
    base::position::Position,
    base::prefixes::Prefixes,
    model::{
        changes::{ChangesError, ChangesSubscriber},
        log_segment::Segment,
    },
};
use quorate_core::GroupId;
use quorate_vault::{CheckpointId, ListedCheckpoint};
use tokio::sync::oneshot;

/// A replay's request to continue.
#[derive(Debug)]
pub(crate) struct Resume {
    pub(crate) group: GroupId,
    /// The prefixes of each subscriber.
    pub(crate) prefixes: Vec<Prefixes>,
    /// The subscribers have every change up to this position.
    pub(crate) after: Position,
    /// Whether the replay still holds the state at `after`.
    pub(crate) has_state: bool,
    /// The checkpoint that the replay's previous step could not load.
    pub(crate) unusable: Option<CheckpointId>,
    pub(crate) reply: oneshot::Sender<Result<Resumed, ChangesError>>,
}

/// A replay's next step.
#[derive(Debug)]
pub(crate) enum Resumed {
    /// The replay is complete, and these queues, one per subscriber, have everything after it.
    Live(Vec<ChangesSubscriber>),
    /// The replay applies the log to this starting state.
    Log(Start, Segment),
}

/// The state from which a replay starts.
#[derive(Debug)]
pub(crate) enum Start {
    /// The state that the replay already holds.
    Held,
    /// The empty state before the first entry.
    Empty,
    Checkpoint(Box<ListedCheckpoint>),
}
