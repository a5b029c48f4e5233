//! AppendEntries and heartbeats on the follower (Raft, section 5.3).
//!
//! Invariants:
//!
//! - An ack covers only entries that are durable and known to match the leader's log in the current
//!   [`Stream`].
//! - The commit index never passes the entries known to match.
//! - A committed entry is never truncated, whichever peer asks.

use super::{
    Stream,
    install_snapshot::{Stage, Staging},
};
use crate::{
    canary::{Bug, Canary},
    cursor::{Cursor, Index},
    entries::Entries,
    event::{GroupEvent, Role},
    id::Member,
    outbox::Outbox,
    raft::{Raft, role::Cause},
    time::Time,
    wire::{Append, Message},
};

impl Raft {
    /// Checks the term of a leader's message. Returns true if the sender leads the current term.
    ///
    /// Only the current leader's messages put off a campaign, and a vote that is given does.
    pub(in crate::raft) fn accept_leader(
        &mut self,
        now: Time,
        from: Member,
        stream: Stream,
        out: &mut Outbox,
    ) -> bool {
        let Stream {
            term,
            id: stream_id,
        } = stream;
        let unchecked = self.planted.has_bug(Bug::StaleLeaderAccepted)
            && self.role() == Role::Follower
            && self.leader.is_none();
        if term < self.hard_state.term && !unchecked {
            // Tells a leader that was deposed so, by the term alone.
            out.mark("raft.deposed_leader_told");
            let last = self.log.last();
            let term = self.hard_state.term;
            out.send(
                from,
                Message::Reject {
                    term,
                    run: stream_id,
                    previous: last,
                    hint: last,
                },
            );
            return false;
        }
        if self.is_leader() && term == self.hard_state.term {
            // Two leaders of one term cannot be; whoever says so is not to be followed.
            out.mark("raft.second_leader_of_a_term");
            return false;
        }
        if self.leader.is_some_and(|leader| leader != from) && term == self.hard_state.term {
            out.mark("raft.second_leader_of_a_term");
            return false;
        }
        if term > self.hard_state.term {
            self.become_follower(now, Cause::HigherTerm, term, Some(from), out);
        } else if self.role() != Role::Follower {
            self.become_follower(now, Cause::LeaderHeard, term, Some(from), out);
        }
        self.set_leader(Some(from), out);
        self.leader_contact = now;
        self.counted = false;
        self.put_off_election(now);
        if stream_id != self.stream_id {
            self.stream_id = stream_id;
            self.matched = Index(0);
            self.catch_up_target = None;
            self.read_seen = 0;
            self.delegations.forget();
            self.restage(out);
        }
        true
    }

    /// Takes a heartbeat; it is always answered.
    pub(in crate::raft) fn on_heartbeat(
        &mut self,
        now: Time,
        from: Member,
        stream: Stream,
        commit: Index,
        read: u64,
        out: &mut Outbox,
    ) {
        if self.accept_leader(now, from, stream, out) {
            self.read_seen = self.read_seen.max(read);
            self.raise_commit(commit);
            self.clear_unbounded_vote_floor(commit, out);
            self.ack_due = true;
        }
    }

    /// Takes the news of a commit; whoever has the entries has acknowledged them already.
    pub(in crate::raft) fn on_committed(
        &mut self,
        now: Time,
        from: Member,
        stream: Stream,
        commit: Index,
        out: &mut Outbox,
    ) {
        if self.accept_leader(now, from, stream, out) {
            self.raise_commit(commit);
            self.clear_unbounded_vote_floor(commit, out);
        }
    }

    /// Takes the leader's word that it no longer has what is needed here.
    pub(in crate::raft) fn on_behind(
        &mut self,
        now: Time,
        from: Member,
        stream: Stream,
        first: Index,
        commit: Index,
        out: &mut Outbox,
    ) {
        if self.accept_leader(now, from, stream, out) {
            self.raise_commit(commit);
            self.catch_up_target = Some(commit);
            self.behind = Some(crate::raft::Behind { first });
        }
    }

    /// Handles AppendEntries.
    pub(in crate::raft) fn on_append_entries(
        &mut self,
        now: Time,
        from: Member,
        append: Append,
        out: &mut Outbox,
    ) {
        if !self.accept_leader(now, from, Stream::new(append.term, append.run), out) {
            return;
        }
        self.read_seen = self.read_seen.max(append.read);
        self.delegations.forget();
        self.take_entries(from, append.previous, append.entries, append.commit, out);
    }

    /// Takes entries of the leader's log: stages them behind an anchor, or puts them into this one.
    pub(in crate::raft) fn take_entries(
        &mut self,
        from: Member,
        previous: Cursor,
        entries: Entries,
        commit: Index,
        out: &mut Outbox,
    ) {
        if self.disk.is_full() || self.append_room() == 0 {
            // They will be sent again; what waits to be written must not grow meanwhile.
            out.mark("disk.no_space_for_entries");
            return;
        }
        // A log that holds the anchor takes what follows it: only the state is restored.
        let held = |staging: &Staging| self.log.matches(staging.anchor());
        let apart = !self.staging.as_ref().is_some_and(held);
        if let Some(staging) = self.staging.as_mut().filter(|_| apart) {
            match staging.take(previous, &entries) {
                Stage::Taken => {
                    self.ack_due |= self.planted.has(Canary::StagedIsAcked);
                    return;
                }
                Stage::Full => {
                    out.mark("staging.full");
                    self.staging = None;
                    self.behind = Some(crate::raft::Behind {
                        first: Index(u64::MAX),
                    });
                    return;
                }
                Stage::NotMine => {}
            }
        }
        let (previous, entries) = self.skip_known(previous, entries);
        if !self.log.matches(previous) {
            self.reject(from, previous, out);
            return;
        }
        let first_new = self.first_new(previous, &entries);
        let end = Index(previous.index.0 + entries.len() as u64);
        if first_new > 0 {
            out.mark("raft.entries_sent_again");
        }
        if self.planted.has(Canary::StaleAppendTruncates) && end < self.log.last().index {
            self.log.truncate(end);
            self.configurations.truncate(end);
        }
        let kept = self.planted.has(Canary::ConflictKept)
            && previous.index.0 + (first_new as u64) < self.log.last().index.0;
        if first_new < entries.len() && !kept {
            let keep = Index(previous.index.0 + first_new as u64);
            if keep < self.log.last().index && !self.drop_after(keep, from, out) {
                return;
            }
            let new = entries.slice(first_new..entries.len());
            if self.configurations.note(keep.next(), &new) {
                self.configuration_changed(out);
            }
            self.log.append(new, out);
        }
        self.matched = self.matched.max(end);
        self.raise_commit(commit);
        // What is being written is acknowledged when that is done: an ack now would say nothing.
        self.ack_due |= self.log.durable().index() >= self.matched;
    }

    /// Drops the entries after `keep`, unless something committed is among them.
    fn drop_after(&mut self, keep: Index, from: Member, out: &mut Outbox) -> bool {
        if keep < self.commit {
            out.mark("raft.committed_truncation_refused");
            out.event(GroupEvent::CommittedTruncationRefused { peer: from.peer });
            out.misbehaved.push(from.peer);
            return false;
        }
        out.mark("raft.truncated");
        self.log.truncate(keep);
        if self.configurations.truncate(keep) {
            out.mark("raft.configuration_rolled_back");
            self.configuration_changed(out);
        }
        true
    }

    /// Returns how many of the entries after `previous` are here already.
    fn first_new(&self, previous: Cursor, entries: &Entries) -> usize {
        if previous.index == self.log.last().index {
            return 0;
        }
        let term_here = |index| self.log.term_at(Index(index));
        (previous.index.0 + 1..)
            .zip(entries)
            .take_while(|(index, entry)| term_here(*index) == Some(entry.term))
            .count()
    }

    /// Skips entries up to the base: they are committed, so the leader's are the same.
    fn skip_known(&self, previous: Cursor, entries: Entries) -> (Cursor, Entries) {
        let base = self.log.base();
        let Some(known) = base
            .index
            .0
            .checked_sub(previous.index.0)
            .filter(|known| *known > 0)
        else {
            return (previous, entries);
        };
        let known = usize::try_from(known)
            .unwrap_or(usize::MAX)
            .min(entries.len());
        let rest = entries.slice(known..entries.len());
        if rest.is_empty() && previous.index.0 + (known as u64) < base.index.0 {
            // Everything sent lies below the base: as if nothing had been sent after it.
            return (base, rest);
        }
        (base, rest)
    }

    /// Says where to look for the last common entry: at the end of this log, or before the term
    /// that conflicts (section 5.3, the optimisation at its end).
    pub(in crate::raft) fn reject(&mut self, to: Member, previous: Cursor, out: &mut Outbox) {
        let last = self.log.last();
        let hint = match self.log.term_at(previous.index) {
            Some(conflict) if previous.index <= last.index => {
                let mut index = previous.index;
                while index > self.commit.max(self.log.base().index)
                    && self.log.term_at(index) == Some(conflict)
                {
                    index = index.previous();
                }
                Cursor::new(self.log.term_at(index).unwrap_or_default(), index)
            }
            _ => last,
        };
        out.send(
            to,
            Message::Reject {
                term: self.hard_state.term,
                run: self.stream_id,
                previous,
                hint,
            },
        );
    }

    /// Sends the ack that is due, once the term it speaks of is durable, and what is for the
    /// leader to order.
    pub(in crate::raft) fn settle_follower(
        &mut self,
        now: Time,
        reachable: impl Fn(Member) -> bool,
        out: &mut Outbox,
    ) {
        if let Some(leader) = self.leader.filter(|leader| reachable(*leader)) {
            if self.ack_due && self.durable_hard_state.1.term == self.hard_state.term {
                self.ack_due = false;
                let mut matched = self.log.durable().upto(self.matched).index();
                if self.planted.has(Canary::StagedIsAcked) {
                    matched = self
                        .staging
                        .as_ref()
                        .map_or(matched, |staging| staging.last().index);
                }
                let (term, stream_id, read) =
                    (self.hard_state.term, self.stream_id, self.read_seen);
                let (reader, versions) = (self.profile.reader, self.accepted_versions());
                let stateless = self.lacks_state;
                out.send(
                    leader,
                    Message::Ack {
                        term,
                        run: stream_id,
                        matched,
                        read,
                        reader,
                        stateless,
                        versions,
                    },
                );
            }
            if let Some(staging) = &mut self.staging
                && let Some(upto) = staging.take_due()
            {
                let (term, stream_id) = (self.hard_state.term, self.stream_id);
                out.send(
                    leader,
                    Message::Staged {
                        term,
                        run: stream_id,
                        upto,
                    },
                );
            }
            self.proposals.forward(leader, self.hard_state.term, out);
            self.reads.ask(now, leader, self.profile.election_min, out);
        }
    }

    /// Tells the user of the configuration that is now in effect.
    pub(in crate::raft) fn configuration_changed(&mut self, out: &mut Outbox) {
        let (index, configuration) = self.configurations.latest();
        out.event(GroupEvent::ConfigurationChanged {
            configuration: configuration.clone(),
            committed: index <= self.commit,
        });
        // A member that is out campaigns no more; one that became a voter may.
        if self.role() != Role::Leader && !self.can_be_needed() {
            self.change_role(Cause::NotVoter, out);
        }
    }
}
