//! Detects a follower whose link is slower than the group's writes, for status output.
//!
//! Such a follower never catches up, although nothing fails. A follower that restores a snapshot
//! also lags more and more while chunks use its link, but catches up afterwards. So the committed
//! bytes are compared with all bytes that have arrived, those of chunks included.
//!
//! A follower knows only the number of the entries that it lacks, and estimates their size from
//! those that arrive. Entries from before the lag do not count, because their size says nothing
//! about the current writes.

use std::time::Duration;

use crate::{cursor::Index, raft::Raft, time::Time};

/// The length of a measurement.
const INTERVAL: Duration = Duration::from_secs(3);

/// The consecutive measurements in which writes must be faster. One burst does not count.
const MEASUREMENTS: u8 = 2;

/// A follower's current measurement.
#[derive(Clone, Copy, Hash, Debug, Default)]
pub(in crate::raft) struct Lag {
    /// When the measurement began, with the leader's commit index and the last index received. It
    /// is `None` while the follower has all committed entries.
    start: Option<(Time, Index, Index)>,
    /// The leader's commit index when the lag began.
    backlog_end: Option<Index>,
    entry_bytes: u64,
    chunk_bytes: u64,
    outrun: u8,
}

impl Lag {
    pub(in crate::raft) fn note_entries(&mut self, bytes: usize) {
        self.entry_bytes += bytes as u64;
    }

    /// Records the leader's commit index and the last index that has arrived.
    pub(in crate::raft) fn observe(&mut self, now: Time, commit: Index, received: Index) {
        if received >= commit {
            *self = Self::default();
            return;
        }
        let (mut outrun, backlog_end) = (0, self.backlog_end.unwrap_or(commit));
        if let Some((since, committed_before, received_before)) = self.start {
            let arrived = u128::from(received.since(received_before));
            // One large entry may take longer than the interval.
            if now.since(since) < INTERVAL || arrived == 0 {
                return;
            }
            let written = u128::from(commit.since(committed_before)) * u128::from(self.entry_bytes);
            let carried = u128::from(self.entry_bytes + self.chunk_bytes);
            if received > backlog_end && written / arrived > carried + carried / 16 {
                outrun = self.outrun.saturating_add(1);
            }
        }
        *self = Self {
            start: Some((now, commit, received)),
            backlog_end: Some(backlog_end),
            outrun,
            ..Self::default()
        };
    }
}

impl Raft {
    /// Records a snapshot chunk that has arrived.
    pub(crate) fn note_chunk(&mut self, bytes: usize) {
        self.lag.chunk_bytes += bytes as u64;
    }

    /// Returns the highest index that this peer knows to be committed.
    pub(crate) fn leader_commit(&self) -> Index {
        self.reported_commit.max(self.commit)
    }

    /// Returns true if the group commits entries faster than this follower receives them.
    pub(crate) fn is_outrun(&self) -> bool {
        self.lag.outrun >= MEASUREMENTS && self.leader.is_some() && !self.is_leader()
    }
}
