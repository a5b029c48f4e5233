//! The queue of pending client proposals.
//!
//! In the paper (section 8) the client retries. Here the peer that took the request does.
//!
//! Invariant: each accepted request is in exactly one place, and is answered once. It waits in the
//! queue, for its entry to be applied, or for another peer's reply. After a leader change or a lost
//! link, a request in flight returns to the front of the queue only if it is safe to resend. It
//! then remembers that some log may hold a copy, so it can never be reported as not applied.

use std::{
    collections::{BTreeMap, VecDeque},
    ops::Range,
};

use super::{delay::ForwardDelay, may_repeat, name_of, outcome};
use crate::{
    canary::{Canary, Planted},
    client::{Reply, RequestId},
    cursor::{Cursor, Index, Term},
    entry::{Body, ClientSequence, Command, Entry},
    id::Member,
    limits,
    outbox::Outbox,
    raft::log::Log,
    state_op::{Applied, Recalled},
    time::Time,
    wire::{Forward, ForwardOutcome, Proposal, Replication},
};

#[cfg(test)]
mod tests;

/// The proposals that wait on one peer for one group.
#[derive(Clone, Hash, Debug, Default)]
pub(crate) struct Proposals {
    /// The proposals that are neither appended nor forwarded yet.
    queue: VecDeque<Queued>,
    queue_bytes: usize,
    /// The proposals that this peer has appended, sorted by index.
    waiters: VecDeque<Waiter>,
    /// The last applied term for which [`Proposals::supersede`] has run.
    settled: Term,
    /// The forwarded proposals, by number.
    forwarded: BTreeMap<u64, Forwarded>,
    next_number: u64,
    forwarded_bytes: usize,
    delay: ForwardDelay,
    /// The unsent outcomes of other peers' proposals.
    pub(super) outcomes: BTreeMap<Member, Vec<(u64, ForwardOutcome)>>,
    /// For each member, the next expected proposal number of each of its latest boots.
    taken: BTreeMap<Member, Vec<u64>>,
    planted: Planted,
}

/// The number of boots per member whose proposal numbers are remembered.
const BOOTS: usize = 4;

/// The distance within which two proposal numbers belong to the same boot.
///
/// Each boot starts at a random number, so two boots are almost certainly farther apart.
const SAME_BOOT: u64 = 1 << 32;

/// A proposal that waits for a leader.
#[derive(Clone, Hash, Debug)]
pub(in crate::raft) struct Queued {
    pub(in crate::raft) origin: Proposer,
    pub(in crate::raft) proposal: Proposal,
    pub(in crate::raft) deadline: Time,
    /// Whether a log may already hold a copy.
    pub(in crate::raft) sent: bool,
}

#[derive(Clone, Hash, Debug)]
struct Waiter {
    index: Index,
    term: Term,
    origin: Proposer,
    deadline: Time,
    /// Whether a log may hold another copy.
    sent: bool,
}

#[derive(Clone, Hash, Debug)]
struct Forwarded {
    request: RequestId,
    proposal: Proposal,
    deadline: Time,
    /// Whether a log may hold another copy.
    sent: bool,
}

/// The source of a proposal.
#[derive(Clone, Copy, Hash, Debug)]
pub(in crate::raft) enum Proposer {
    /// A client of this peer.
    Local(RequestId),
    /// A client of another peer, which forwarded the proposal with this number.
    Remote(Member, u64),
}

impl Proposals {
    /// Creates an empty queue that numbers forwarded proposals from `number` on.
    pub(in crate::raft) fn starting_at(number: u64, planted: Planted) -> Self {
        Self {
            next_number: number,
            planted,
            ..Self::default()
        }
    }

    /// Removes duplicated and reordered proposals from `forward`.
    ///
    /// A duplicated frame must not create a second entry, because the client may already have been
    /// told that the first copy was refused. The duplicate may arrive after a later boot of the
    /// sender has begun to forward, so several boots are remembered.
    pub(in crate::raft) fn skip_taken(&mut self, from: Member, forward: &mut Forward) {
        let end = forward.first.saturating_add(forward.proposals.len() as u64);
        let first = forward.first;
        let taken = self.taken.entry(from).or_default();
        let near = |next: u64| next.abs_diff(first) < SAME_BOOT;
        if let Some(next) = taken.iter_mut().find(|next| near(**next)) {
            let behind = next.saturating_sub(first);
            *next = end.max(*next);
            let seen = usize::try_from(behind).unwrap_or(usize::MAX);
            let seen = seen.min(forward.proposals.len());
            forward.proposals.drain(..seen);
            forward.first += seen as u64;
        } else {
            if taken.len() == BOOTS {
                taken.remove(0);
            }
            taken.push(end);
        }
        if self.taken.len() > limits::PEERS {
            self.taken.retain(|member, _| *member == from);
        }
    }

    pub(in crate::raft) fn is_empty(&self) -> bool {
        self.queue.is_empty() && self.waiters.is_empty() && self.forwarded.is_empty()
    }

    /// Returns true if a proposal waits to be appended or forwarded.
    pub(in crate::raft) fn has_queued(&self) -> bool {
        !self.queue.is_empty()
    }

    pub(in crate::raft) fn measure_delay(&mut self, now: Time) {
        self.delay.on_heartbeat(now);
    }

    /// Returns the numbers of the proposals that the leader has not answered, also if their clients
    /// have given up.
    pub(in crate::raft) fn unanswered(&self) -> Range<u64> {
        self.delay.first().unwrap_or(self.next_number)..self.next_number
    }

    pub(super) fn are_slow(&self) -> bool {
        self.delay.is_slow()
    }

    /// Returns how many proposals wait.
    pub(in crate::raft) fn len(&self) -> usize {
        self.queue.len() + self.waiters.len() + self.forwarded.len()
    }

    /// Returns the number of appended proposals that wait to be applied.
    pub(in crate::raft) fn appended_len(&self) -> usize {
        self.waiters.len()
    }

    /// Returns the bytes of queued and forwarded proposals.
    pub(in crate::raft) fn bytes(&self) -> usize {
        self.queue_bytes + self.forwarded_bytes
    }

    /// Returns true if a proposal waits for the outcome of an entry up to `last`.
    pub(in crate::raft) fn awaits(&self, last: Index) -> bool {
        self.waiters
            .front()
            .is_some_and(|waiter| waiter.index <= last)
    }

    #[inline]
    pub(in crate::raft) fn finish(
        &mut self,
        origin: Proposer,
        outcome: ForwardOutcome,
        out: &mut Outbox,
    ) {
        match origin {
            Proposer::Local(request) => out.reply(request, outcome::reply(outcome)),
            Proposer::Remote(member, number) => {
                // An outcome that exceeds a frame cannot be delivered, so report `Unknown`. A retry
                // with an idempotency key is then answered with `Dropped`.
                let fits = |outcome: &ForwardOutcome| match outcome {
                    ForwardOutcome::Committed { outcome, .. } => outcome.len() <= limits::OUTCOME,
                    _ => true,
                };
                let told = Some(outcome).filter(fits);
                let told = told.unwrap_or(ForwardOutcome::Unknown);
                self.outcomes
                    .entry(member)
                    .or_default()
                    .push((number, told));
            }
        }
    }

    pub(in crate::raft) fn enqueue(&mut self, queued: Queued) {
        self.queue_bytes += queued.proposal.size();
        self.queue.push_back(queued);
    }

    /// Puts proposals back at the front of the queue, in their order.
    pub(in crate::raft) fn put_back(&mut self, queued: Vec<Queued>) {
        for queued in queued.into_iter().rev() {
            self.queue_bytes += queued.proposal.size();
            self.queue.push_front(queued);
        }
    }

    fn dequeue(&mut self) -> Option<Queued> {
        let queued = self.queue.pop_front()?;
        self.queue_bytes -= queued.proposal.size();
        Some(queued)
    }

    fn take_queue(&mut self) -> VecDeque<Queued> {
        self.queue_bytes = 0;
        std::mem::take(&mut self.queue)
    }

    /// On the leader: turns queued proposals into entries that start at `first`, until they fill
    /// `room` bytes. Each proposal then waits for its entry to be applied.
    pub(in crate::raft) fn append(
        &mut self,
        first: Cursor,
        room: usize,
        body: impl Fn(Proposal) -> Body,
    ) -> Vec<Entry> {
        let Cursor { term, index } = first;
        let in_order = self.waiters.back().is_none_or(|last| last.index < index);
        let mut count = self.queue.len();
        let mut bytes = self.queue_bytes;
        if bytes > room {
            count = 0;
            bytes = 0;
            for queued in &self.queue {
                if bytes >= room {
                    break;
                }
                count += 1;
                bytes += queued.proposal.size();
            }
        }
        self.queue_bytes -= bytes;
        let mut entries = Vec::with_capacity(count);
        for (index, queued) in (index.0..).map(Index).zip(self.queue.drain(..count)) {
            self.waiters.push_back(Waiter {
                index,
                term,
                origin: queued.origin,
                deadline: queued.deadline,
                sent: queued.sent,
            });
            let body = body(queued.proposal);
            entries.push(Entry { term, body });
        }
        if !in_order {
            // Waiters from this peer's earlier term as leader remain, at indexes that were
            // truncated since.
            let waiters = self.waiters.make_contiguous();
            waiters.sort_by_key(|waiter| waiter.index);
        }
        entries
    }

    /// Answers the proposals whose entries were applied. `applied` holds the results of the entries
    /// that end at `last`.
    pub(in crate::raft) fn applied(
        &mut self,
        last: Cursor,
        mut applied: Vec<Applied>,
        log: &Log,
        out: &mut Outbox,
    ) {
        let Some(front) = self.waiters.front() else {
            return;
        };
        // Terms never decrease along a log, so if both ends have one term, all entries between them
        // do too.
        let term = log.term_at(front.index);
        let one_term = term.filter(|_| log.term_at(last.index) == term);
        let first = last.index.0 + 1 - applied.len() as u64;
        while let Some(waiter) = self.waiters.pop_front() {
            if waiter.index > last.index {
                self.waiters.push_front(waiter);
                break;
            }
            let place = waiter
                .index
                .0
                .checked_sub(first)
                .and_then(|place| applied.get_mut(usize::try_from(place).ok()?));
            let outcome = match (one_term.or_else(|| log.term_at(waiter.index)), place) {
                (Some(term), Some(applied)) if term == waiter.term => {
                    // A term and an index identify one entry, which has one waiter.
                    let applied = std::mem::replace(applied, Applied::Silent);
                    outcome::of_entry(Cursor::new(term, waiter.index), waiter.sent, applied)
                }
                (Some(term), _) if term != waiter.term => ForwardOutcome::Superseded,
                _ => ForwardOutcome::Unknown,
            };
            self.finish(waiter.origin, outcome, out);
        }
        self.supersede(last.term, out);
    }

    /// Answers `Superseded` to the waiters whose term is older than the last applied `term`.
    ///
    /// Their entries cannot follow the applied entry in any log. Without this check they would wait
    /// until later writes reach their indexes.
    fn supersede(&mut self, term: Term, out: &mut Outbox) {
        if term <= self.settled {
            return;
        }
        self.settled = term;
        let mut gone = Vec::new();
        self.waiters.retain(|waiter| {
            let stays = waiter.term >= term;
            if !stays {
                gone.push(waiter.origin);
            }
            stays
        });
        for origin in gone {
            out.mark("proposal.superseded_beyond_the_log");
            self.finish(origin, ForwardOutcome::Superseded, out);
        }
    }

    /// Answers `Unknown` to the waiters whose entries an installed snapshot has skipped.
    pub(in crate::raft) fn passed_over(&mut self, anchor: Index, out: &mut Outbox) {
        while self
            .waiters
            .front()
            .is_some_and(|waiter| waiter.index <= anchor)
        {
            if let Some(waiter) = self.waiters.pop_front() {
                self.finish(waiter.origin, ForwardOutcome::Unknown, out);
            }
        }
    }

    /// Returns the idempotency keys of the local commands that may already have been applied.
    pub(in crate::raft) fn unresolved_keys(&self) -> Vec<ClientSequence> {
        let queued = self.queue.iter().filter(|queued| queued.sent);
        let queued = queued.map(|queued| &queued.proposal);
        let forwarded = self.forwarded.values().map(|forwarded| &forwarded.proposal);
        queued.chain(forwarded).filter_map(name_of).collect()
    }

    /// Answers the local commands whose outcomes the client table knows.
    pub(in crate::raft) fn recalled(
        &mut self,
        recalled: &[(ClientSequence, Recalled)],
        out: &mut Outbox,
    ) {
        let known: BTreeMap<ClientSequence, ForwardOutcome> = recalled
            .iter()
            .filter_map(|(name, recalled)| Some((*name, outcome::known(recalled)?)))
            .collect();
        let outcome = |proposal: &Proposal| known.get(&name_of(proposal)?).cloned();
        let bytes = &mut self.queue_bytes;
        self.queue.retain(|queued| {
            let Proposer::Local(request) = queued.origin else {
                return true;
            };
            let Some(outcome) = outcome(&queued.proposal) else {
                return true;
            };
            *bytes -= queued.proposal.size();
            out.reply(request, outcome::reply(outcome));
            false
        });
        let bytes = &mut self.forwarded_bytes;
        self.forwarded.retain(|_, forwarded| {
            let Some(outcome) = outcome(&forwarded.proposal) else {
                return true;
            };
            *bytes -= forwarded.proposal.size();
            out.reply(forwarded.request, outcome::reply(outcome));
            false
        });
    }

    /// Requeues the forwarded proposals that are safe to resend. They may have been lost in transit
    /// or with their leader.
    pub(in crate::raft) fn resend(&mut self) {
        self.delay = ForwardDelay::default();
        let all = self.planted.has(Canary::UnnamedResent);
        let numbers: Vec<u64> = self
            .forwarded
            .iter()
            .filter(|(_, forwarded)| all || may_repeat(&forwarded.proposal))
            .map(|(number, _)| *number)
            .collect();
        let again = numbers
            .into_iter()
            .filter_map(|number| Some(self.take_forwarded(number)?.again(true)))
            .collect();
        self.put_back(again);
    }

    /// Requeues the local proposals that are safe to resend, after this peer has stepped down.
    ///
    /// Other peers resend their own proposals.
    pub(in crate::raft) fn lose_leadership(&mut self, log: &Log, out: &mut Outbox) {
        let mut again = Vec::new();
        if self.planted.has(Canary::DeposedMeansSuperseded) {
            for waiter in std::mem::take(&mut self.waiters) {
                self.finish(waiter.origin, ForwardOutcome::Superseded, out);
            }
            return;
        }
        for queued in self.take_queue() {
            match queued.origin {
                Proposer::Local(_) => self.enqueue(queued),
                remote => self.finish(remote, ForwardOutcome::NotLeader, out),
            }
        }
        self.waiters.retain(|waiter| {
            let proposal = match waiter.origin {
                Proposer::Local(_) => proposal_at(log, Cursor::new(waiter.term, waiter.index)),
                Proposer::Remote(..) => None,
            };
            let stays = proposal.is_none();
            again.extend(proposal.map(|proposal| Queued {
                origin: waiter.origin,
                proposal,
                deadline: waiter.deadline,
                sent: true,
            }));
            stays
        });
        self.put_back(again);
    }

    fn take_forwarded(&mut self, number: u64) -> Option<Forwarded> {
        let forwarded = self.forwarded.remove(&number)?;
        self.forwarded_bytes -= forwarded.proposal.size();
        Some(forwarded)
    }

    /// Handles the outcome of a forwarded proposal. Returns the proposal if it must be requeued.
    pub(in crate::raft) fn answered(
        &mut self,
        number: u64,
        outcome: ForwardOutcome,
        out: &mut Outbox,
    ) -> Option<Queued> {
        self.delay.note_answer(number);
        let forwarded = self.take_forwarded(number)?;
        let sent = forwarded.sent;
        match outcome {
            // This copy was not appended, so it waits for the next leader.
            ForwardOutcome::NotLeader => Some(forwarded.again(sent)),
            ForwardOutcome::Unknown | ForwardOutcome::Superseded
                if may_repeat(&forwarded.proposal) =>
            {
                Some(forwarded.again(true))
            }
            outcome => {
                out.reply(
                    forwarded.request,
                    outcome::reply(outcome::adjust_for_copies(sent, outcome)),
                );
                None
            }
        }
    }

    /// Forwards queued proposals to the leader of `term`, as far as the window allows.
    pub(in crate::raft) fn forward(&mut self, leader: Member, term: Term, out: &mut Outbox) {
        while !self.queue.is_empty() && self.forwarded_bytes < limits::INFLIGHT_BYTES {
            let first = self.next_number;
            let mut proposals = Vec::new();
            let mut bytes = 0;
            while let Some(queued) = self.queue.front() {
                let size = queued.proposal.size();
                if !proposals.is_empty()
                    && (bytes + size > limits::APPEND_BYTES
                        || proposals.len() == limits::APPEND_ENTRIES)
                {
                    break;
                }
                let Some(queued) = self.dequeue() else {
                    break;
                };
                let Proposer::Local(request) = queued.origin else {
                    // A remote proposal was meant for a term in which this peer was the leader.
                    self.finish(queued.origin, ForwardOutcome::NotLeader, out);
                    continue;
                };
                bytes += size;
                proposals.push(queued.proposal.clone());
                let forwarded = Forwarded {
                    request,
                    proposal: queued.proposal,
                    deadline: queued.deadline,
                    sent: queued.sent,
                };
                self.forwarded.insert(self.next_number, forwarded);
                self.delay.note_sent(self.next_number);
                self.next_number += 1;
            }
            if proposals.is_empty() {
                break;
            }
            self.forwarded_bytes += bytes;
            out.frame(
                leader,
                Replication::Forward(Forward {
                    term,
                    first,
                    proposals,
                }),
            );
        }
        self.flush_outcomes(term, out);
    }

    /// Answers the proposals whose deadline has passed.
    pub(in crate::raft) fn expire(&mut self, now: Time, out: &mut Outbox) {
        let mut late = Vec::new();
        let bytes = &mut self.queue_bytes;
        self.queue.retain(|queued| {
            let stays = queued.deadline > now;
            if !stays {
                *bytes -= queued.proposal.size();
                let answer = if queued.sent {
                    Reply::Unknown
                } else {
                    Reply::Unavailable
                };
                late.push((queued.origin, answer));
            }
            stays
        });
        self.waiters.retain(|waiter| {
            let stays = waiter.deadline > now;
            if !stays {
                late.push((waiter.origin, Reply::Unknown));
            }
            stays
        });
        let bytes = &mut self.forwarded_bytes;
        self.forwarded.retain(|_, forwarded| {
            let stays = forwarded.deadline > now;
            if !stays {
                *bytes -= forwarded.proposal.size();
                late.push((Proposer::Local(forwarded.request), Reply::Unknown));
            }
            stays
        });
        for (origin, answer) in late {
            // A remote proposal's own peer enforces its deadline.
            if let Proposer::Local(request) = origin {
                out.reply(request, answer);
            }
        }
    }

    /// Answers all local proposals at shutdown: with `unsent` if no log can hold a copy, and
    /// otherwise with `sent`.
    pub(in crate::raft) fn close(&mut self, unsent: &Reply, sent: &Reply, out: &mut Outbox) {
        for queued in self.take_queue() {
            if let Proposer::Local(request) = queued.origin {
                let answer = if queued.sent { sent } else { unsent };
                out.reply(request, answer.clone());
            }
        }
        for waiter in std::mem::take(&mut self.waiters) {
            if let Proposer::Local(request) = waiter.origin {
                out.reply(request, sent.clone());
            }
        }
        self.forwarded_bytes = 0;
        for forwarded in std::mem::take(&mut self.forwarded).into_values() {
            out.reply(forwarded.request, sent.clone());
        }
    }
}

impl Forwarded {
    /// Converts the proposal back into a queued one.
    fn again(self, sent: bool) -> Queued {
        Queued {
            origin: Proposer::Local(self.request),
            proposal: self.proposal,
            deadline: self.deadline,
            sent,
        }
    }
}

/// Returns the proposal in the entry at `cursor`, if it is safe to resend.
fn proposal_at(log: &Log, cursor: Cursor) -> Option<Proposal> {
    let entry = log.get(cursor.index)?;
    if entry.term != cursor.term {
        return None;
    }
    match &entry.body {
        Body::Named(named) => Some(Proposal::Command(Command {
            client: named.client,
            bytes: named.bytes.clone(),
        })),
        Body::Register { .. } => Some(Proposal::Register),
        _ => None,
    }
}
