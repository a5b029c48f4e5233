//! The requests with which a backup reads a group's log and state from the driver.

use std::sync::Arc;

use quorate_core::{Body, Configuration, Entry, GenesisId, Index, Term, Time};
use quorate_state::{Fork, Machine};
use tokio::sync::oneshot;

/// One request. The driver drops `reply` if the group has no history or no usable state.
pub(crate) enum TapRequest {
    /// Start to fork the state at multiples of `interval`. The reply is false if a backup runs.
    Attach {
        interval: u64,
        /// Whether a large state is forked only at some of those multiples.
        is_default: bool,
        hold: Hold,
        reply: oneshot::Sender<bool>,
    },
    /// Stop forking. The hold stays.
    Detach,
    /// End the hold, unless another backup has started.
    EndHold,
    /// Move the hold, and report the group's state.
    Poll {
        hold: Hold,
        reply: oneshot::Sender<Polled>,
    },
    /// Copy a bounded range of the applied entries in `(after, upto]`.
    Log {
        after: Index,
        upto: Index,
        reply: oneshot::Sender<LogRange>,
    },
    /// Find the configuration changes in a bounded range of the applied entries after `after`.
    Scan {
        after: Index,
        reply: oneshot::Sender<Scanned>,
    },
    /// Fork the current state.
    Fork(oneshot::Sender<Forked>),
    /// Return the group's machine.
    Machine(oneshot::Sender<Arc<dyn Machine>>),
}

/// The entries that log compaction must keep; see [`quorate_core::PeerInput::HoldLog`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Hold {
    pub(crate) after: Index,
    pub(crate) bytes: u64,
}

/// A group's state on this peer.
#[derive(Debug)]
pub(crate) struct Polled {
    pub(crate) group: GroupState,
    /// The state at the newest multiple of the interval that was passed since the last poll.
    pub(crate) boundary: Option<Forked>,
    /// The time of the leader's last message, if this peer follows one.
    pub(crate) leader_heard: Option<Time>,
}

/// The values from which a backup decides what to do.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct GroupState {
    pub(crate) genesis: GenesisId,
    pub(crate) epoch: u64,
    /// The log has the entries after this index.
    pub(crate) base: Index,
    pub(crate) base_term: Term,
    pub(crate) applied: Index,
    /// Whether the history has a user's command.
    pub(crate) has_writes: bool,
    pub(crate) term: Term,
    pub(crate) leads: bool,
    pub(crate) members: usize,
}

/// Consecutive committed entries. There are none if the log no longer has the first one.
#[derive(Debug)]
pub(crate) struct LogRange {
    pub(crate) genesis: GenesisId,
    pub(crate) entries: Vec<Entry>,
}

/// The result of [`TapRequest::Scan`].
#[derive(Debug)]
pub(crate) struct Scanned {
    pub(crate) genesis: GenesisId,
    /// The last index that the result covers.
    pub(crate) upto: Index,
    /// The membership changes and upgrades in the range.
    pub(crate) changes: Vec<(Index, Body)>,
    /// The membership and the machine version at `upto`, if the log no longer has the range.
    pub(crate) current: Option<(Configuration, u32)>,
}

/// A state at one cursor.
#[derive(Clone, Debug)]
pub(crate) struct Forked {
    pub(crate) genesis: GenesisId,
    pub(crate) fork: Fork,
    /// The machine version in effect.
    pub(crate) version: u32,
}
