//! Heartbeats and check-quorum (Raft, section 5.2; dissertation, section 6.2).
//!
//! A heartbeat is a message of its own, not an empty AppendEntries. It carries the term, the stream
//! id, the commit index and the read sequence. It has no log position, so it needs no match and is
//! always answered. All groups of a peer send heartbeats at the same multiples of their interval,
//! so that their messages to one peer share frames. An idle group stops them; see
//! [`crate::raft::quiescence`].
//!
//! Check-quorum: a leader that has not heard from a quorum for an election timeout steps down. It
//! cannot commit, and its clients should not wait for it.

use std::time::Duration;

use crate::{
    canary::Canary,
    cursor::Cursor,
    entries::Entries,
    outbox::Outbox,
    raft::Raft,
    time::Time,
    wire::{Append, Message, Replication},
};

impl Raft {
    pub(in crate::raft) fn quorum_active(&self, now: Time) -> bool {
        let Some(leader) = self.role.leader() else {
            return false;
        };
        self.planted.has(Canary::VisibleQuorum)
            || self.configurations.latest().1.quorum(|voter| {
                voter == self.me
                    || leader.followers.get(&voter).is_some_and(|progress| {
                        now.since(progress.last_contact()) < self.profile.election_max
                    })
            })
    }

    /// Sends the commit index to the followers that have not been told it.
    pub(in crate::raft) fn tell_commit(&mut self, out: &mut Outbox) {
        let term = self.hard_state.term();
        let commit = self.commit.index();
        let Some(leader) = self.role.leader_mut() else {
            return;
        };
        for (member, progress) in leader.followers.iter_mut() {
            if progress.told_commit() < commit && !progress.is_relayed() {
                progress.note_commit_sent(commit);
                let stream_id = progress.stream_id();
                out.send(
                    *member,
                    Message::Committed {
                        term,
                        run: stream_id,
                        commit,
                    },
                );
            }
        }
    }

    /// Sends a heartbeat to every follower, except to relayed learners whose turn has not come.
    pub(in crate::raft) fn broadcast_heartbeat(&mut self, now: Time, out: &mut Outbox) {
        let term = self.hard_state.term();
        let commit = self.commit.index();
        let read = self.reads.sequence();
        let behind_every = self.profile.heartbeat * 4;
        let first = self.readable_base().index.next();
        let last = self.log.last().index;
        let Some(leader) = self.role.leader_mut() else {
            return;
        };
        for (member, progress) in leader.followers.iter_mut() {
            if !progress.branch.take_heartbeat(now, self.profile.heartbeat) {
                continue;
            }
            progress.note_commit_sent(commit);
            let stream_id = progress.stream_id();
            out.send(
                *member,
                Message::Heartbeat {
                    term,
                    run: stream_id,
                    commit,
                    read,
                },
            );
            // An empty append makes a follower that has stopped staging send a reject.
            if let Some(staged) = progress.silent_stage(last)
                && progress.behind_due(now, behind_every)
                && let Some(before) = self.log.term_at(staged)
            {
                let previous = Cursor::new(before, staged);
                let entries = Entries::default();
                out.frame(
                    *member,
                    Replication::Append(Append {
                        term,
                        run: stream_id,
                        previous,
                        commit,
                        read,
                        entries,
                    }),
                );
            }
            if progress.is_behind() && progress.behind_due(now, behind_every) {
                progress.note_behind_sent(last);
                out.send(
                    *member,
                    Message::Behind {
                        term,
                        run: stream_id,
                        first,
                        commit,
                    },
                );
            }
        }
    }
}

/// Returns the next multiple of `every` after `now`, so that the heartbeats of a peer's groups
/// share frames.
pub(crate) fn aligned(now: Time, every: Duration) -> Time {
    let every = u64::try_from(every.as_nanos()).unwrap_or(u64::MAX).max(1);
    Time((now.0 / every).saturating_add(1).saturating_mul(every))
}
