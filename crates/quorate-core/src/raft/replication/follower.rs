//! AppendEntries and heartbeats on the follower (Raft, section 5.3).
//!
//! Invariants:
//!
//! - An ack covers only entries that are durable and known to match the log of the current term's
//!   leader.
//! - The commit index never passes the entries known to match.
//! - A committed entry is never truncated, whichever peer asks.

use super::Stream;
use crate::{
    canary::{Bug, Canary, PartBug},
    cursor::{Cursor, Index},
    entries::Entries,
    event::{GroupEvent, Role},
    id::Member,
    outbox::Outbox,
    raft::{Raft, role::Cause},
    time::Time,
    wire::{Append, Message, PlacementMessage},
};

impl Raft {
    /// Checks the term of a leader's message. Returns true if the sender leads the current term.
    ///
    /// Only a message of the current leader or a granted vote resets the election timer.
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
            && self.leader().is_none();
        if term < self.hard_state.term() && !unchecked {
            // The term in this reject makes a deposed leader step down.
            out.mark("raft.deposed_leader_told");
            let last = self.log.last();
            let term = self.hard_state.term();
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
        if self.is_leader() && term == self.hard_state.term() {
            // A term has only one leader, so this claim is false.
            out.mark("raft.second_leader_of_a_term");
            return false;
        }
        if self.leader().is_some_and(|leader| leader != from) && term == self.hard_state.term() {
            out.mark("raft.second_leader_of_a_term");
            return false;
        }
        if term > self.hard_state.term() {
            self.become_follower(now, Cause::HigherTerm, term, Some(from), out);
        } else if self.role() != Role::Follower {
            self.become_follower(now, Cause::LeaderHeard, term, Some(from), out);
        }
        self.on_leader_heard(now, from, out);
        if stream_id != self.stream.id() {
            self.stream.start(stream, from);
            self.delegations.forget();
            self.restore.withdraw_request();
            self.restage(out);
            if !self.peers.is_linked(from) {
                // The leader has reopened a tunnel, which may have lost requests.
                self.proposals.resend();
                self.reads.ask_again();
            }
        }
        true
    }

    /// Handles a heartbeat, which is always acknowledged.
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
            self.stream.note_read(read);
            if self.planted.has_part_bug(PartBug::HeartbeatMatches) {
                self.stream.extend_match(commit);
            }
            self.raise_commit(commit);
            self.clear_unbounded_vote_floor(commit, out);
            self.measure_lag(now, from, commit, out);
            self.report_replay(out);
            self.proposals.measure_delay(now);
            if self.reports_full_disk() {
                out.place(from, PlacementMessage::FullDisk);
            }
            self.stream.request_ack();
        }
    }

    /// Handles a commit notice. It needs no ack, because the entries were acknowledged before.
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

    /// Handles the leader's notice that this peer must restore a snapshot.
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
            self.stream.set_catch_up_target(commit);
            self.delegations.forget();
            self.restore.request(first);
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
            self.note_late_entries(now, from.peer, append.term);
            return;
        }
        self.stream.note_read(append.read);
        self.take_entries(from, append.previous, append.entries, append.commit, out);
        self.on_direct_append(self.stream.matched(), out);
    }

    /// Returns false while the disk is full, or its write queue is.
    pub(super) fn takes_entries(&self) -> bool {
        !self.disk.is_full() && self.append_room() > 0
    }

    /// Appends the leader's entries to the log, or stages them during a restore.
    pub(in crate::raft) fn take_entries(
        &mut self,
        from: Member,
        previous: Cursor,
        entries: Entries,
        commit: Index,
        out: &mut Outbox,
    ) {
        if !self.takes_entries() {
            // The leader will resend them. The write queue must not grow meanwhile.
            out.mark("disk.no_space_for_entries");
            return;
        }
        self.lag.note_entries(entries.len(), entries.bytes());
        self.takeover.note_entries(entries.bytes());
        if self.stage_entries(previous, &entries, out) {
            return;
        }
        if self.contradicts_base(previous, &entries) {
            return refuse_truncation(from, out);
        }
        let (previous, entries) = self.skip_known(previous, entries);
        if !self.log.matches(previous) {
            self.reject(from, previous, out);
            return;
        }
        if !self.append_after(from, previous, &entries, out) {
            return;
        }
        let end = Index(previous.index.0 + entries.len() as u64);
        self.stream.extend_match(end);
        self.tree.note_direct_append(self.stream.matched());
        self.raise_commit(commit);
        // Entries that are still being written are acknowledged when the write completes.
        if self.log.durable().index() >= self.stream.matched() {
            self.stream.request_ack();
        }
    }

    /// Appends the new ones of `entries`, which follow `previous` in the log, in place of any that
    /// conflict. Returns false if that would drop a committed entry.
    pub(in crate::raft) fn append_after(
        &mut self,
        from: Member,
        previous: Cursor,
        entries: &Entries,
        out: &mut Outbox,
    ) -> bool {
        let first_new = self.first_new(previous, entries);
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
                return false;
            }
            let new = entries.slice(first_new..entries.len());
            if self.configurations.note(keep.next(), &new) {
                self.configuration_changed(out);
            }
            self.log.append(new, out);
        }
        true
    }

    /// Truncates the log after `keep`. Returns false, and refuses, if that would drop a committed
    /// entry.
    fn drop_after(&mut self, keep: Index, from: Member, out: &mut Outbox) -> bool {
        if keep < self.commit.index() {
            refuse_truncation(from, out);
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

    /// Returns how many of the entries after `previous` the log already has.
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

    /// Returns true if `entries` have another term at the base of this log, as they do if the copy
    /// of a lone voter has written it.
    fn contradicts_base(&self, previous: Cursor, entries: &Entries) -> bool {
        let base = self.log.base();
        let offset = base.index.0.checked_sub(previous.index.0.saturating_add(1));
        let entry = offset.and_then(|offset| entries.get(usize::try_from(offset).ok()?));
        entry.is_some_and(|entry| entry.term != base.term)
    }

    /// Skips entries up to the base: they are committed, so the leader's are the same.
    pub(in crate::raft) fn skip_known(
        &self,
        previous: Cursor,
        entries: Entries,
    ) -> (Cursor, Entries) {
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
        (base, rest)
    }

    /// Rejects an append. The hint is the last entry at which the two logs can still match, because
    /// the leader has no later term before `previous`. The leader applies the same rule to the
    /// hint, so the search ends exactly where the logs part, and takes at most a round trip per
    /// term.
    pub(in crate::raft) fn reject(&mut self, to: Member, previous: Cursor, out: &mut Outbox) {
        let committed = self.commit.index().max(self.log.base().index);
        let mut index = previous.index.min(self.log.last().index).max(committed);
        while index > committed && self.log.term_at(index) > Some(previous.term) {
            index = index.previous();
        }
        let hint = Cursor::new(self.log.term_at(index).unwrap_or_default(), index);
        out.send(
            to,
            Message::Reject {
                term: self.hard_state.term(),
                run: self.stream.id(),
                previous,
                hint,
            },
        );
    }

    /// Sends a due ack once its term is durable, and forwards proposals and reads to the leader.
    pub(in crate::raft) fn settle_follower(
        &mut self,
        now: Time,
        reachable: impl Fn(Member) -> bool,
        out: &mut Outbox,
    ) {
        self.append_delegated(out);
        if let Some(leader) = self.leader().filter(|leader| reachable(*leader)) {
            self.report_tree_status(leader, out);
            if self.stream.is_ack_due() && self.hard_state.is_term_durable() {
                self.stream.on_ack_sent();
                let mut matched = self.log.durable().upto(self.stream.matched()).index();
                if self.planted.has(Canary::StagedIsAcked) {
                    matched = self.restore.last_staged().unwrap_or(matched);
                }
                let term = self.hard_state.term();
                let stream_id = self.stream.id();
                let read = self.stream.read_seen();
                let reader = self.profile.reader || self.refuses_promotion(leader);
                let versions = self.accepted_versions();
                let stateless = self.local_state.lacks_state();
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
            if let Some(upto) = self.restore.take_staged_due() {
                let term = self.hard_state.term();
                let stream_id = self.stream.id();
                out.send(
                    leader,
                    Message::Staged {
                        term,
                        run: stream_id,
                        upto,
                    },
                );
            }
            self.report_links(leader, out);
            self.proposals.forward(leader, self.hard_state.term(), out);
            self.time_forwarded_writes(now, out);
            self.reads.ask(now, leader, self.profile.election_min, out);
        }
    }

    /// Emits the event for a new latest configuration.
    pub(in crate::raft) fn configuration_changed(&mut self, out: &mut Outbox) {
        let (index, configuration) = self.configurations.latest();
        out.event(GroupEvent::ConfigurationChanged {
            configuration: configuration.clone(),
            committed: index <= self.commit.index(),
        });
        // A peer that is no longer a voter stops campaigning.
        if self.role() != Role::Leader && !self.can_be_needed() {
            self.change_role(Cause::NotVoter, out);
        }
    }

    /// Raises the commit index to `commit`, but not beyond the entries that match the leader's.
    fn raise_commit(&mut self, commit: Index) {
        self.stream.note_commit(commit);
        self.commit.note_reported(commit);
        self.commit.raise(commit.min(self.known_to_match()));
    }

    /// Returns true if `member` leads this peer's stream. A learner with slow heartbeats may have
    /// timed out, and must still take what its leader sends only once per stream.
    pub(crate) fn is_stream_leader(&self, member: Member) -> bool {
        self.stream.leader() == Some(member)
    }

    /// Returns the last index that is known to match the leader's log.
    pub(crate) fn matched(&self) -> Index {
        if self.is_leader() {
            self.log.last().index
        } else {
            self.stream.matched()
        }
    }

    /// Returns true once the local commit index has reached the one that the leader reported at
    /// first contact.
    ///
    /// An entry of the current term must be committed too. A checkpoint also raises the commit
    /// index, and a new leader's commit index may be stale.
    pub(crate) fn reached_catch_up_target(&self) -> bool {
        let has = self.is_leader()
            || self
                .stream
                .catch_up_target()
                .is_some_and(|catch_up_target| catch_up_target <= self.commit.index());
        has && self.log.term_at(self.commit.index()) == Some(self.hard_state.term())
    }
}

fn refuse_truncation(from: Member, out: &mut Outbox) {
    out.mark("raft.committed_truncation_refused");
    out.event(GroupEvent::CommittedTruncationRefused { peer: from.peer });
    out.misbehaved.push(from.peer);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        canary::Planted,
        configuration::Configuration,
        cursor::Term,
        disk_op::HardState,
        entry::{Body, Entry},
        id::{GenesisId, Incarnation, PeerId},
        profile::GroupProfile,
        raft::RaftStart,
        random::Random,
        versions::Versions,
    };

    #[test]
    fn entries_with_another_term_at_the_base_are_refused() {
        let [me, leader] = [1, 2].map(|number| Member {
            peer: PeerId([number; 32]),
            incarnation: Incarnation(1),
        });
        for (term, is_refused) in [(Term(5), false), (Term(7), true)] {
            let start = RaftStart {
                me,
                planted: Planted::default(),
                genesis: GenesisId([7; 16]),
                profile: GroupProfile::default(),
                versions: Versions::ONLY_THE_FIRST,
                random: Random::new(7, me.peer),
                hard_state: HardState::default(),
                base: Cursor::new(Term(5), Index(10)),
                configuration: Configuration::of_voters(vec![leader]),
                entries: Vec::new(),
                vote_floor: None,
                has_distinct_terms: false,
            };
            let (mut raft, mut out) = (Raft::new(start, Time(0)), Outbox::default());
            let body = Body::Command(vec![0].into());
            let entries = Entries::from(vec![Entry { term, body }; 3]);
            let previous = Cursor::new(Term(2), Index(8));
            raft.take_entries(leader, previous, entries, Index(0), &mut out);
            assert_eq!(out.misbehaved == [leader.peer], is_refused);
            assert_eq!(raft.log.last().index == Index(10), is_refused);
        }
    }
}
