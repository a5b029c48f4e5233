//! Linearizable reads with ReadIndex, on any peer (dissertation, section 6.4).
//!
//! The leader serves reads in *rounds*. It records its commit index, issues a new sequence number,
//! and waits until a quorum has confirmed that number or a later one in this term. A read never
//! joins a round that is already in progress, because a confirmation that was sent before the read
//! arrived proves nothing about it (<https://github.com/etcd-io/etcd/issues/20418>). There are no
//! lease reads.

use std::{collections::BTreeMap, time::Duration};

use super::{Raft, planted::Contexts};
use crate::{
    canary::{Canary, Planted},
    client::{Freshness, Reply, RequestId},
    cursor::{Cursor, Index},
    id::Member,
    invariant::{Checked, ensure},
    limits,
    outbox::Outbox,
    time::Time,
    wire::Message,
};

/// The reads that wait on one peer for one group.
#[derive(Clone, Hash, Debug, Default)]
pub(crate) struct Reads {
    /// The number of the latest round, in any term.
    sequence: u64,
    /// For a planted bug.
    contexts: Contexts,
    /// Local reads for which no ReadIndex request has been sent yet.
    unasked: Vec<Local>,
    /// The unanswered ReadIndex requests, by id.
    asked: BTreeMap<u64, ReadIndexRequest>,
    next_request: u64,
    /// Reads that wait until the state has applied an index.
    until: BTreeMap<Index, Vec<Local>>,
    /// The number of local reads, including those in [`ReadRounds`].
    waiting: usize,
}

/// The reads that wait for a quorum to confirm this leader.
#[derive(Clone, Hash, Debug, Default)]
pub(super) struct ReadRounds {
    /// The reads that wait for the next round.
    arrived: Vec<Asker>,
    /// The round in progress.
    round: Option<Round>,
}

#[derive(Clone, Hash, Debug)]
struct Round {
    sequence: u64,
    index: Index,
    askers: Vec<Asker>,
}

#[derive(Clone, Hash, Debug)]
enum Asker {
    Local(Local),
    Remote(Member, u64),
}

#[derive(Clone, Copy, Hash, Debug)]
struct Local {
    request: RequestId,
    deadline: Time,
}

#[derive(Clone, Hash, Debug)]
struct ReadIndexRequest {
    sent: Time,
    reads: Vec<Local>,
}

impl Reads {
    /// Creates an empty set of reads whose ReadIndex requests have ids after `number`.
    ///
    /// A restarted process must not reuse the ids of its previous boot. A leader may still hold an
    /// old request, and its answer would be stale for the new read.
    pub(super) fn starting_at(number: u64, planted: Planted) -> Self {
        let mut contexts = Contexts::default();
        contexts.planted = planted;
        Self {
            next_request: number,
            contexts,
            ..Self::default()
        }
    }

    /// Returns true if no local read is pending.
    pub(super) fn is_empty(&self) -> bool {
        self.waiting == 0
    }

    /// Returns the number of pending local reads.
    pub(super) fn len(&self) -> usize {
        self.waiting
    }

    /// Returns the latest sequence that was issued.
    pub(super) fn sequence(&self) -> u64 {
        self.sequence
    }

    /// Takes over the reads from before the election. Then starts a round if reads are waiting,
    /// none is in progress, and the leader has committed an entry of its term (`established`).
    /// Returns true if a round was started.
    pub(super) fn start_round(
        &mut self,
        rounds: &mut ReadRounds,
        established: bool,
        commit: Index,
    ) -> bool {
        rounds
            .arrived
            .extend(self.unasked.drain(..).map(Asker::Local));
        if !established || rounds.arrived.is_empty() || rounds.round.is_some() {
            return false;
        }
        self.sequence += 1;
        let askers = std::mem::take(&mut rounds.arrived);
        let remote = askers.iter().filter_map(|asker| match asker {
            Asker::Local(_) => None,
            Asker::Remote(member, id) => Some((*member, *id)),
        });
        let sequence = self.contexts.number(remote, self.sequence);
        rounds.round = Some(Round {
            sequence,
            index: commit,
            askers,
        });
        true
    }

    /// Sends one ReadIndex request for all new local reads. Resends the last request, with the same
    /// id, if it has timed out.
    pub(super) fn ask(&mut self, now: Time, leader: Member, timeout: Duration, out: &mut Outbox) {
        if self.asked.is_empty() && self.unasked.is_empty() {
            return;
        }
        // An answer to the last request also covers the earlier ones. The id stays the same because
        // its reads arrived before the first send, so an answer to either copy is valid. On a slow
        // link, the first answer may arrive after the resend.
        if let Some(mut last) = self.asked.last_entry()
            && now.since(last.get().sent) > timeout
        {
            last.get_mut().sent = now;
            out.send(leader, Message::ReadIndex { id: *last.key() });
        }
        if self.unasked.is_empty() {
            return;
        }
        self.next_request += 1;
        let reads = std::mem::take(&mut self.unasked);
        self.asked
            .insert(self.next_request, ReadIndexRequest { sent: now, reads });
        out.send(
            leader,
            Message::ReadIndex {
                id: self.next_request,
            },
        );
    }

    /// Requeues the reads of all unanswered requests, so that they go to the current leader.
    pub(super) fn ask_again(&mut self) {
        for pending in std::mem::take(&mut self.asked).into_values() {
            self.unasked.extend(pending.reads);
        }
    }

    /// Answers reads for which the state is fresh enough now.
    pub(super) fn applied(&mut self, applied: Cursor, out: &mut Outbox) {
        while let Some(entry) = self.until.first_entry() {
            if *entry.key() > applied.index {
                break;
            }
            for read in entry.remove() {
                self.waiting -= 1;
                out.reply(read.request, Reply::Fresh { applied });
            }
        }
    }

    /// Answers the local reads that match `over` with `reply`.
    fn end(
        &mut self,
        rounds: Option<&mut ReadRounds>,
        over: impl Fn(&Local) -> bool,
        reply: &Reply,
        out: &mut Outbox,
    ) {
        let mut ended = Vec::new();
        let mut keep = |read: &Local| {
            let stays = !over(read);
            if !stays {
                ended.push(read.request);
            }
            stays
        };
        self.unasked.retain(&mut keep);
        self.asked
            .values_mut()
            .for_each(|pending| pending.reads.retain(&mut keep));
        self.until
            .values_mut()
            .for_each(|reads| reads.retain(&mut keep));
        if let Some(ReadRounds { arrived, round }) = rounds {
            let mut keep = |asker: &Asker| match asker {
                Asker::Local(read) => keep(read),
                Asker::Remote(..) => true,
            };
            arrived.retain(&mut keep);
            if let Some(round) = round {
                round.askers.retain(keep);
            }
        }
        self.asked.retain(|_, pending| !pending.reads.is_empty());
        self.until.retain(|_, reads| !reads.is_empty());
        for request in ended {
            self.waiting -= 1;
            out.reply(request, reply.clone());
        }
    }

    /// Requeues local reads for the next leader, and tells other peers that this one is not the
    /// leader.
    pub(super) fn lose_leadership(&mut self, rounds: &mut ReadRounds, out: &mut Outbox) {
        let round = rounds
            .round
            .take()
            .map(|round| round.askers)
            .unwrap_or_default();
        for asker in std::mem::take(&mut rounds.arrived).into_iter().chain(round) {
            match asker {
                Asker::Local(read) => self.unasked.push(read),
                Asker::Remote(member, id) => {
                    out.send(member, Message::ReadAt { id, index: None });
                }
            }
        }
    }
}

impl ReadRounds {
    /// Cancels the round in progress. Its reads wait for the next round, which has a new sequence.
    ///
    /// Returns true if there was a round.
    pub(super) fn put_back(&mut self) -> bool {
        let Some(round) = self.round.take() else {
            return false;
        };
        let later = std::mem::replace(&mut self.arrived, round.askers);
        self.arrived.extend(later);
        true
    }
}

impl Raft {
    /// Handles a client's read. `applied` is the last applied cursor, or `None` if the state does
    /// not belong to this history yet.
    pub(crate) fn read(
        &mut self,
        request: RequestId,
        freshness: Freshness,
        deadline: Time,
        applied: Option<Cursor>,
        out: &mut Outbox,
    ) {
        if self.local_state.is_poisoned() {
            out.reply(request, Reply::Closed);
            return;
        }
        if self.refuse_too_old(request, out) {
            return;
        }
        if self.reads.len() >= limits::WAITING {
            out.reply(request, Reply::Busy);
            return;
        }
        let read = Local { request, deadline };
        let applied = applied.filter(|_| self.serves_clients());
        match freshness {
            Freshness::AtLeast(cursor) => {
                if let Some(applied) = applied.filter(|applied| cursor.index <= applied.index) {
                    out.reply(request, Reply::Fresh { applied });
                    return;
                }
                self.reads.until.entry(cursor.index).or_default().push(read);
            }
            Freshness::Linearizable => match self.role.leader_mut() {
                Some(leader) => leader.reads.arrived.push(Asker::Local(read)),
                None => self.reads.unasked.push(read),
            },
        }
        self.reads.waiting += 1;
    }

    /// Handles another peer's ReadIndex request. Only a leader below its limit accepts it.
    pub(super) fn on_read_index(&mut self, from: Member, id: u64, out: &mut Outbox) {
        if self.is_leader() && !self.is_established_leader() {
            out.mark("read.waits_for_own_term");
        }
        if let Some(leader) = self.role.leader_mut()
            && leader.reads.arrived.len() < limits::WAITING
        {
            leader.reads.arrived.push(Asker::Remote(from, id));
        } else {
            out.send(from, Message::ReadAt { id, index: None });
        }
    }

    /// Handles a ReadIndex response. A refusal leaves the request pending.
    pub(super) fn on_read_at(&mut self, id: u64, index: Option<Index>) {
        let Some(index) = index else { return };
        // A leader's read index is in its own term. If this peer has committed another term's entry
        // there, the answer is late, or a copy of a lone voter has written this log.
        let commit = self.commit.index();
        let is_foreign =
            index <= commit && self.log.term_at(commit) != Some(self.hard_state.term());
        if is_foreign || !self.reads.asked.contains_key(&id) {
            return;
        }
        // The reads of earlier requests arrived even earlier, so this index covers them too.
        let later = self.reads.asked.split_off(&(id + 1));
        let answered = std::mem::replace(&mut self.reads.asked, later);
        let reads = answered.into_values().flat_map(|pending| pending.reads);
        self.reads.until.entry(index).or_default().extend(reads);
    }

    /// Answers reads whose index the state has reached.
    pub(crate) fn answer_reads(&mut self, applied: Cursor, out: &mut Outbox) {
        if !self.reads.until.is_empty() && self.serves_clients() {
            self.reads.applied(applied, out);
        }
    }

    /// On the leader: ends the round if a quorum has confirmed its sequence.
    pub(super) fn confirm_reads(&mut self, out: &mut Outbox) {
        let Some(leader) = self.role.leader_mut() else {
            return;
        };
        let Some(round) = &leader.reads.round else {
            return;
        };
        let confirmed = self.configurations.latest().1.quorum(|voter| {
            voter == self.me
                || self.planted.has(Canary::ReadWithoutRound)
                || leader
                    .followers
                    .get(&voter)
                    .is_some_and(|progress| progress.read() >= round.sequence)
        });
        if !confirmed {
            return;
        }
        let Some(Round { index, askers, .. }) = leader.reads.round.take() else {
            return;
        };
        for asker in askers {
            match asker {
                Asker::Local(read) => self.reads.until.entry(index).or_default().push(read),
                Asker::Remote(member, id) => {
                    out.send(
                        member,
                        Message::ReadAt {
                            id,
                            index: Some(index),
                        },
                    );
                }
            }
        }
    }

    /// Answers the reads whose deadline has passed.
    pub(super) fn expire_reads(&mut self, now: Time, out: &mut Outbox) {
        let rounds = self.role.leader_mut().map(|leader| &mut leader.reads);
        let is_late = |read: &Local| read.deadline <= now;
        self.reads.end(rounds, is_late, &Reply::Unavailable, out);
    }

    /// Answers all local reads with `reply`. Other peers' requests continue.
    pub(super) fn refuse_reads(&mut self, reply: &Reply, out: &mut Outbox) {
        if !self.reads.is_empty() {
            let rounds = self.role.leader_mut().map(|leader| &mut leader.reads);
            self.reads.end(rounds, |_| true, reply, out);
        }
    }

    /// Answers all pending reads at shutdown.
    pub(super) fn close_reads(&mut self, reply: &Reply, out: &mut Outbox) {
        self.reads.ask_again();
        if let Some(leader) = self.role.leader_mut() {
            self.reads.lose_leadership(&mut leader.reads, out);
        }
        self.refuse_reads(reply, out);
    }

    pub(super) fn check_reads(&self) -> Checked {
        let reads = &self.reads;
        let asked = reads.asked.values().map(|request| &request.reads);
        let lists = asked.chain(reads.until.values());
        let mut listed = reads.unasked.len() + lists.map(Vec::len).sum::<usize>();
        if let Some(leader) = self.role.leader() {
            let is_local = |asker: &&Asker| matches!(asker, Asker::Local(_));
            ensure(
                reads.asked.is_empty(),
                "a leader asks no other peer for a read index",
            )?;
            listed += leader.reads.arrived.iter().filter(is_local).count();
            if let Some(round) = &leader.reads.round {
                listed += round.askers.iter().filter(is_local).count();
                ensure(
                    round.sequence == reads.sequence,
                    "a round has the latest sequence",
                )?;
                let own_commits = leader.first()..=self.commit.index();
                ensure(
                    own_commits.contains(&round.index),
                    "a read index is a committed entry of the leader's term",
                )?;
            }
        }
        ensure(
            listed == reads.waiting,
            "each unanswered read is in exactly one list",
        )
    }
}
