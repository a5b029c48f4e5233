//! Log replication (Raft, sections 5.3 and 7): AppendEntries, commit and InstallSnapshot.

pub(crate) mod append_entries;
pub(crate) mod backlog;
mod choice;
pub(crate) mod commit;
pub(crate) mod delegate;
pub(crate) mod disk_replay;
pub(crate) mod follower;
pub(crate) mod heartbeat;
pub(crate) mod inflights;
pub(crate) mod install_snapshot;
pub(crate) mod lag;
pub(crate) mod leader;
pub(crate) mod progress;
pub(crate) mod stream;

use crate::cursor::Term;

/// Identifies one replication stream from a leader to a follower.
///
/// The leader starts a new stream for each follower, term and link. Every reply repeats the id, so
/// a delayed reply is never counted for a newer stream.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Stream {
    /// The sender's term.
    term: Term,
    /// The stream id, which is the field `run` of the wire messages.
    id: u64,
}

impl Stream {
    pub(crate) fn new(term: Term, id: u64) -> Self {
        Self { term, id }
    }
}
