//! Holds on log compaction, which keep entries until a backup has stored them.

use super::Peer;
use crate::{cursor::Index, effect::Effects, id::GroupId, time::Now};

impl Peer {
    /// Keeps the entries after `after` in the group's log while the log has at most `max_bytes`.
    ///
    /// A driver calls this like [`Peer::step`]. Each call replaces the group's previous hold, and a
    /// `max_bytes` of 0 holds nothing. The hold is not durable, and it ends with the group's
    /// history. The log's share of the free space ([`Peer::set_free_space`]) limits the hold too,
    /// so a hold never delays a write. An installed snapshot replaces the log regardless.
    pub fn hold_log(
        &mut self,
        now: Now,
        group: GroupId,
        after: Index,
        max_bytes: u64,
        effects: &mut Effects,
    ) {
        if self.boots.ended {
            return;
        }
        self.with_group(now, group, effects, |group, out| {
            if let Some(raft) = &mut group.raft {
                raft.hold_log((max_bytes > 0).then_some((after, max_bytes)));
            }
            group.compact_log(out);
        });
    }
}
