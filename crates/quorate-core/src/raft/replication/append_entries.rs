//! AppendEntries on the leader: sending entries and handling responses (Raft, section 5.3).
//!
//! Flow control is per follower, in frames and in bytes, so a silent follower costs only its
//! window. Entries are resent only after the follower has reported a gap, or on a new link. A
//! response counts only in its own [`Stream`], and never beyond the end of the leader's log.
//!
//! A follower is told to restore a snapshot if the entries that it needs are compacted, or if that
//! [costs less](super::choice).

use std::time::Duration;

use super::{Stream, disk_replay::ReadCache, inflights::timeout_for, progress::Progress};
use crate::{
    canary::{Canary, PartBug, Planted},
    catch_up::Way,
    cursor::{Cursor, Index, Term},
    entries::Entries,
    id::Member,
    limits,
    outbox::Outbox,
    raft::{Raft, compaction::eviction::Evicted, log::Log, role::Cause},
    time::Time,
    versions::Versions,
    wire::{Append, Message, Replication},
};

/// A successful AppendEntries response; the fields are those of [`Message::Ack`].
#[derive(Clone, Copy, Debug)]
pub(in crate::raft) struct Ack {
    pub(in crate::raft) matched: Index,
    pub(in crate::raft) read: u64,
    pub(in crate::raft) reader: bool,
    pub(in crate::raft) stateless: bool,
    pub(in crate::raft) versions: Versions,
}

impl Raft {
    /// Returns how long an answer to entries may take before the leader checks for loss.
    pub(in crate::raft) fn append_timeout(&self) -> Duration {
        self.profile.heartbeat * 4
    }

    /// Checks each follower that has not answered in time for lost entries.
    pub(in crate::raft) fn check_for_loss(&mut self, now: Time, out: &mut Outbox) {
        let Some(leader) = self.role.leader_mut() else {
            return;
        };
        let mut has_timed_out = false;
        let last = self.log.last().index;
        let while_away = self.profile.snapshot_ttl;
        let outage = self.profile.heartbeat * 2..while_away;
        for (member, progress) in leader.followers.iter_mut() {
            if let Some(backlog) = &mut progress.backlog {
                has_timed_out |= backlog.expire(now, while_away);
            }
            // A timeout would repeat the fetches that the follower resumes after a short outage.
            let silence = now.since(progress.last_contact());
            if outage.contains(&silence) && progress.fetches_entries() {
                progress.on_replaying(now);
            }
            // No answer can come sooner than a round trip, and a timeout halves the window.
            let on_its_way = self.timeouts.round_trip_to(*member).as_nanos() as u64;
            if progress.timed_out(Time(now.0.saturating_sub(on_its_way))) {
                out.mark("raft.entries_without_an_answer");
                if silence < self.profile.election_max {
                    progress.check_slow_follower(now, while_away);
                } else {
                    progress.check_for_loss();
                }
                if silence >= while_away && progress.anchor().is_some() {
                    // The snapshot that the follower was restoring has expired too.
                    out.mark("staging.silent_for_too_long");
                    progress.fall_behind(last);
                }
                has_timed_out = true;
            }
        }
        if has_timed_out {
            // The follower may no longer pin entries, so compaction may proceed even if the log
            // does not grow.
            self.force_compaction_check();
        }
    }

    /// Sends entries to every member whose window has room.
    pub(in crate::raft) fn send_appends(&mut self, now: Time, out: &mut Outbox) {
        let append_timeout = self.append_timeout();
        let Some(leader) = self.role.leader_mut() else {
            return;
        };
        let send_appends = AppendSender {
            now,
            term: self.hard_state.term(),
            commit: self.commit.index(),
            read: self.reads.sequence(),
            append_timeout,
            log: &self.log,
            evicted: self.compaction.evicted(),
            read_cache: &leader.read_cache,
            planted: self.planted,
        };
        for (member, progress) in leader.followers.iter_mut() {
            send_appends.send(*member, progress, out);
        }
    }

    /// Checks a follower's reply. Returns the follower's progress if the reply belongs to its
    /// current stream.
    pub(in crate::raft) fn accept_reply(
        &mut self,
        now: Time,
        from: Member,
        stream: Stream,
        out: &mut Outbox,
    ) -> Option<&mut Progress> {
        let Stream {
            term,
            id: stream_id,
        } = stream;
        if term > self.hard_state.term() {
            self.become_follower(now, Cause::HigherTerm, term, None, out);
            return None;
        }
        let pause = self.profile.election_min;
        let leader = self.role.leader_mut()?;
        let progress = leader.followers.get_mut(&from)?;
        let known = progress.stream_id() == stream_id || self.planted.has(Canary::RaftRs571);
        if term != self.hard_state.term() || !known {
            out.mark("raft.late_answer");
            return None;
        }
        progress.note_contact(now, pause);
        Some(progress)
    }

    /// Handles a successful AppendEntries response.
    pub(in crate::raft) fn on_ack(
        &mut self,
        now: Time,
        from: Member,
        stream: Stream,
        ack: Ack,
        out: &mut Outbox,
    ) {
        let Ack { matched, read, .. } = ack;
        let from = self.answer_of(from);
        let last = self.log.last().index;
        let base = self.readable_base().index;
        let sequence = self.reads.sequence();
        let append_timeout = self.append_timeout();
        let commit = self.commit.index();
        let assumes_requested = self.planted.has(Canary::Cockroach87581);
        let Some(progress) = self.accept_reply(now, from, stream, out) else {
            return;
        };
        if matched > last || read > sequence {
            out.mark("raft.ack_beyond_the_log");
            out.misbehaved.push(from.peer);
            return;
        }
        progress.note_report(&ack);
        let probed = progress.is_probing();
        let has_backlog = progress.is_replicating() && progress.next() <= commit;
        let append_timeout = timeout_for(has_backlog, append_timeout);
        let restored = progress.acked(matched, base, now, append_timeout);
        if restored && assumes_requested {
            progress.assume_requested_snapshot();
        }
        let found = probed && progress.is_replicating();
        let reached = progress.matched();
        let replays = progress.is_replicating() || progress.is_delegating();
        let has_gap = replays && (found || progress.backlog.is_some());
        if let Some(leader) = self.role.leader_mut() {
            leader.furthest = leader.furthest.max(reached);
        }
        self.track_backlog(now, from, found || restored);
        if has_gap && self.cheaper_way(now, from, reached) == Way::Snapshot {
            self.leave_behind(now, from, out);
        } else if has_gap {
            self.consider_delegating(now, from, found);
        }
        self.advance_commit(now, out);
        self.confirm_reads(out);
    }

    /// Resumes replication to a follower that was told to restore, but whose state is as recent as
    /// the leader's.
    pub(crate) fn replay(&mut self, to: Member, after: Cursor, out: &mut Outbox) {
        if !self.log.matches(after) {
            return;
        }
        if let Some(progress) = self.role.progress_mut(to)
            && progress.is_restoring()
        {
            out.mark("raft.level_follower_is_sent_entries");
            progress.probe(after.index.next());
        }
    }

    /// Sends `Behind` to a follower.
    pub(in crate::raft) fn say_behind(&self, to: Member, stream_id: u64, out: &mut Outbox) {
        let term = self.hard_state.term();
        let first = self.readable_base().index.next();
        let commit = self.commit.index();
        out.send(
            to,
            Message::Behind {
                term,
                run: stream_id,
                first,
                commit,
            },
        );
    }

    /// Handles a failed AppendEntries response by probing further back.
    pub(in crate::raft) fn on_reject(
        &mut self,
        now: Time,
        from: Member,
        stream: Stream,
        previous: Cursor,
        hint: Cursor,
        out: &mut Outbox,
    ) {
        let from = self.answer_of(from);
        if self.accept_reply(now, from, stream, out).is_none() {
            return;
        }
        let common = self.common_with(hint, previous);
        let last = self.log.last().index;
        let Some(progress) = self.role.progress_mut(from) else {
            return;
        };
        // A late append has made the follower give up its restore, so it stages nothing any more.
        if progress
            .anchor()
            .is_some_and(|anchor| previous.index >= anchor.index)
        {
            progress.fall_behind(last);
            out.mark("staging.given_up");
            return self.say_behind(from, stream.id, out);
        }
        if progress.is_gap(previous) {
            out.mark("raft.logs_part");
            let next = common.max(progress.matched()).next();
            progress.on_gap(next);
            // A probe finds the exact gap, and lets the follower commit its entries before it
            // compares states. An empty log needs neither, and a probe's entries would end a
            // restore.
            let skips_probe = hint.index == Index(0) || self.is_still_restoring(from);
            if skips_probe && self.cheaper_way(now, from, next.previous()) == Way::Snapshot {
                self.leave_behind(now, from, out);
            }
        } else {
            out.mark("raft.late_reject");
        }
    }

    /// Returns the last index before `previous` at which this log may match a log that ends at
    /// `hint`.
    fn common_with(&self, hint: Cursor, previous: Cursor) -> Index {
        let mut index = hint
            .index
            .min(previous.index.previous())
            .min(self.log.last().index);
        while index > self.readable_base().index
            && self
                .stored_term_at(index)
                .is_some_and(|term| term > hint.term)
        {
            index = index.previous();
        }
        index
    }
}

/// The leader's state that building an append needs.
struct AppendSender<'a> {
    now: Time,
    term: Term,
    commit: Index,
    read: u64,
    append_timeout: Duration,
    log: &'a Log,
    evicted: &'a Evicted,
    read_cache: &'a ReadCache,
    planted: Planted,
}

impl AppendSender<'_> {
    /// Returns the entries of the next append, or `None` if the append waits for the disk.
    fn entries_after(&self, before: Index, progress: &Progress) -> Option<Entries> {
        let bytes = if before < self.commit {
            progress.backlog_append()
        } else {
            progress.append()
        };
        let entries = if before >= self.log.base().index {
            self.log.slice(before.next(), limits::APPEND_ENTRIES, bytes)
        } else if progress.may_be_empty() {
            Entries::default()
        } else {
            (self.read_cache).slice(before, limits::APPEND_ENTRIES, bytes)?
        };
        if progress.may_carry(entries.bytes()) {
            Some(entries)
        } else {
            Some(Entries::default())
        }
    }

    /// Sends appends to one member until its window is full.
    fn send(&self, member: Member, progress: &mut Progress, out: &mut Outbox) {
        let term = self.term;
        let commit = self.commit;
        let read = self.read;
        let last = self.log.last().index;
        let ignores_window = (self.planted.has(Canary::WindowUnbounded)
            && progress.is_replicating())
            || (self.planted.has_part_bug(PartBug::ProbesPipelined)
                && progress.is_probing()
                && progress.may_carry(self.log.bytes() as usize));
        while progress.is_due(last) || (ignores_window && progress.next() <= last) {
            let before = progress.next().previous().min(last);
            let Some(before_term) = self.evicted.term_at(self.log, before) else {
                progress.fall_behind(last);
                let stream_id = progress.stream_id();
                let first = self.evicted.readable_base(self.log).index.next();
                out.mark("raft.follower_behind");
                out.send(
                    member,
                    Message::Behind {
                        term,
                        run: stream_id,
                        first,
                        commit,
                    },
                );
                break;
            };
            let previous = Cursor::new(before_term, before);
            let Some(entries) = self.entries_after(before, progress) else {
                break;
            };
            let bytes = entries.bytes();
            let upto = Index(before.0 + entries.len() as u64);
            progress.note_previous(previous);
            progress.sent(upto, bytes, self.now, self.append_timeout);
            progress.note_commit_sent(commit);
            let stream_id = progress.stream_id();
            out.frame(
                member,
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
    }
}
