//! Client proposals: how commands and registrations become entries, and which reply each one gets
//! (Raft, section 8; dissertation, section 6.3).
//!
//! | Outcome | Condition |
//! |---|---|
//! | committed | The command was applied, by this entry or by an earlier one with the same key. |
//! | registered | The registration was applied. |
//! | expired, dropped | The entry was applied, and the client table refused the command. |
//! | superseded | Another term's entry took its index, or the history was dissolved. |
//! | busy | A limit was reached, so the proposal was not appended or not applied. |
//! | unavailable | The deadline passed before the proposal was sent to a leader. |
//! | unknown | The deadline passed after that, or an installed snapshot skipped the entry. |
//!
//! An *anonymous* command has no idempotency key. It is forwarded to the leader of one term, and
//! only that leader can append it. It is never resent once it may have been appended.
//!
//! A *named* command has an idempotency key, and is applied once however many copies the log holds.
//! Every copy gets the outcome of the first. The peer that accepted the command resends it, until
//! its deadline, whenever the peer loses track of the copy in flight:
//!
//! - The leader has changed, or the link to the leader was replaced.
//! - The entry was overwritten.
//! - This peer was the leader and has stepped down.
//!
//! A resent command may already have been applied, so it is never reported as busy, unavailable or
//! expired, and as superseded only if the history was dissolved. After a snapshot install, the peer
//! at once looks up its unresolved commands in the snapshot's client table.
//!
//! A *registration* is also safe to resend: a duplicate only creates an unused client, which
//! expires.
//!
//! Rejected alternative: the leader checks the key before it appends. That check would also have to
//! cover the entries that are not yet applied. So duplicates are appended unchecked, and are
//! detected only when they are applied.

mod delay;
pub(crate) mod outcome;
pub(crate) mod queue;

use self::queue::{Proposer, Queued};
use super::Raft;
use crate::{
    client::{Reply, RequestId},
    cursor::{Cursor, Index},
    entry::{Body, ClientSequence, Entry, SessionCommand},
    id::Member,
    limits,
    outbox::Outbox,
    state_op::{Applied, Recalled, StateOp},
    time::{Time, Wall},
    wire::{Forward, ForwardOutcome, Outcomes, Proposal},
};

/// The start of a command of the collections that is wrapped in a guard.
pub const GUARDED: &[u8] = b"\x02\xff\xfe";

/// The bytes by which such a command may exceed [`limits::COMMAND`], so that the largest command
/// fits into a guard.
pub const GUARD_BYTES: usize = 32;

impl Raft {
    /// Queues a local client's proposal, or refuses it at once.
    pub(crate) fn submit(
        &mut self,
        request: RequestId,
        proposal: Proposal,
        deadline: Time,
        out: &mut Outbox,
    ) {
        if self.local_state.is_poisoned() {
            out.reply(request, Reply::Closed);
        } else if is_too_large(&proposal) {
            out.reply(request, Reply::TooLarge);
        } else if self.proposals.len() >= limits::WAITING || self.is_full() {
            out.mark("proposal.busy");
            out.reply(request, Reply::Busy);
        } else {
            self.proposals.enqueue(Queued {
                origin: Proposer::Local(request),
                proposal,
                deadline,
                sent: false,
            });
        }
    }

    /// Returns true if the queued, forwarded and uncommitted bytes have reached their limit.
    fn is_full(&self) -> bool {
        self.pending_bytes() >= limits::UNCOMMITTED_BYTES
    }

    /// Returns the bytes of the commands that are queued, forwarded or uncommitted.
    pub(crate) fn pending_bytes(&self) -> usize {
        self.proposals.bytes() + self.open_bytes()
    }

    /// On the leader: returns the bytes that wait for a commit or for the local disk. Followers may
    /// commit entries faster than the leader writes them, and the log cannot be compacted past its
    /// durable index.
    fn open_bytes(&self) -> usize {
        let leader = self.role.leader();
        leader.map_or(0, |leader| {
            leader.uncommitted().max(self.log.writing_bytes())
        })
    }

    /// On the leader: appends the queued proposals, as far as the limits allow.
    pub(super) fn append_proposals(&mut self, at: Wall, out: &mut Outbox) {
        if !self.proposals.has_queued() {
            return;
        }
        // A restoring voter could not stage more than this, and the commit may depend on that
        // voter.
        let room = limits::UNCOMMITTED_BYTES.saturating_sub(self.open_bytes());
        let room = room.min(self.append_room());
        if room == 0 {
            out.mark("proposal.waits_for_room");
            return;
        }
        let term = self.hard_state.term();
        let first = Cursor::new(term, self.log.last().index.next());
        let entries = self
            .proposals
            .append(first, room, |proposal| match proposal {
                Proposal::Command(command) if command.client.is_anonymous() => {
                    Body::Command(command.bytes)
                }
                Proposal::Command(command) => Body::Named(Box::new(SessionCommand {
                    client: command.client,
                    at,
                    bytes: command.bytes,
                })),
                Proposal::Register => Body::Register { at },
            });
        self.append_own(entries, out);
    }

    /// Handles proposals that a follower forwards. Only the leader of their term accepts them.
    pub(super) fn on_forward(&mut self, from: Member, mut forward: Forward, out: &mut Outbox) {
        self.proposals.skip_taken(from, &mut forward);
        let refusal = if !self.is_leader() || forward.term != self.hard_state.term() {
            Some(ForwardOutcome::NotLeader)
        } else if self.is_full()
            || self.proposals.appended_len() >= limits::ORDERED
            || self.cannot_check_tokens(from)
        {
            Some(ForwardOutcome::Busy)
        } else {
            None
        };
        for (number, proposal) in (forward.first..).zip(forward.proposals) {
            let origin = Proposer::Remote(from, number);
            match &refusal {
                Some(refusal) => self.proposals.finish(origin, refusal.clone(), out),
                None if is_too_large(&proposal) => {
                    self.proposals.finish(origin, ForwardOutcome::Busy, out);
                }
                // The forwarding peer enforces the deadline, and knows whether other copies exist.
                None => self.proposals.enqueue(Queued {
                    origin,
                    proposal,
                    deadline: Time::NEVER,
                    sent: false,
                }),
            }
        }
        if !self.is_leader() {
            self.proposals.flush_outcomes(self.hard_state.term(), out);
        }
    }

    /// Handles the outcomes of forwarded proposals.
    ///
    /// A peer that answers `NotLeader` cannot become leader again in that term. The refused
    /// proposals therefore wait for the next leader. Resending them at once would loop at the speed
    /// of the network.
    pub(super) fn on_outcomes(&mut self, from: Member, outcomes: Outcomes, out: &mut Outbox) {
        let refuses = |(_, outcome): &(u64, ForwardOutcome)| *outcome == ForwardOutcome::NotLeader;
        let leads_no_more = self.leader() == Some(from)
            && outcomes.term >= self.hard_state.term()
            && outcomes.outcomes.iter().any(refuses);
        let again = outcomes
            .outcomes
            .into_iter()
            .filter_map(|(number, outcome)| self.proposals.answered(number, outcome, out))
            .collect();
        self.proposals.put_back(again);
        if leads_no_more {
            out.mark("raft.leader_says_it_leads_no_more");
            self.set_leader(None, out);
        }
    }

    /// Answers the proposals and reads that waited for the entries up to `last` to be applied.
    pub(crate) fn applied(&mut self, last: Cursor, applied: Vec<Applied>, out: &mut Outbox) {
        self.proposals.applied(last, applied, &self.log, out);
        self.answer_reads(last, out);
    }

    /// Handles a snapshot that replaced the state, and looks up the unresolved commands in its
    /// client table.
    pub(crate) fn passed_over(&mut self, anchor: Cursor, out: &mut Outbox) {
        self.proposals.passed_over(anchor.index, out);
        self.answer_reads(anchor, out);
        let names = self.proposals.unresolved_keys();
        if !names.is_empty() {
            out.mark("raft.asks_client_table");
            out.state.push(StateOp::Recall { names });
        }
    }

    /// Handles the client table's answer about the unresolved commands.
    pub(crate) fn recalled(&mut self, recalled: &[(ClientSequence, Recalled)], out: &mut Outbox) {
        self.proposals.recalled(recalled, out);
    }

    /// Returns true if a proposal waits for the outcome of an entry up to `last`.
    pub(crate) fn awaits(&self, last: Index) -> bool {
        self.proposals.awaits(last)
    }

    /// Appends an internal entry and returns its cursor. Returns `None` unless this peer is an
    /// established leader with no transfer in progress.
    pub(crate) fn propose(&mut self, body: Body, out: &mut Outbox) -> Option<Cursor> {
        if !self.is_established_leader() || self.is_transferring() {
            return None;
        }
        let term = self.hard_state.term();
        let index = self.append_own(vec![Entry { term, body }], out);
        Some(Cursor::new(term, index))
    }

    /// Returns true if this follower's writes wait for the leader's answer for several seconds.
    pub(crate) fn has_slow_writes(&self) -> bool {
        !self.is_leader() && self.proposals.are_slow()
    }

    /// Returns the number of pending proposals and reads.
    pub(crate) fn waiting(&self) -> usize {
        self.proposals.len() + self.reads.len()
    }

    /// Returns the bytes of uncommitted entries on a leader, and 0 on any other peer.
    pub(crate) fn uncommitted_bytes(&self) -> usize {
        self.role.leader().map_or(0, |leader| leader.uncommitted())
    }
}

fn is_too_large(proposal: &Proposal) -> bool {
    match proposal {
        Proposal::Command(command) if command.bytes.starts_with(GUARDED) => {
            command.bytes.len() > limits::COMMAND + GUARD_BYTES
        }
        Proposal::Command(command) => command.bytes.len() > limits::COMMAND,
        Proposal::Register => false,
    }
}

/// Returns true if a proposal is safe to resend while its outcome is unknown.
///
/// A command with an idempotency key is applied at most once. A duplicate registration only creates
/// an unused client, which expires.
pub(super) fn may_repeat(proposal: &Proposal) -> bool {
    match proposal {
        Proposal::Command(command) => !command.client.is_anonymous(),
        Proposal::Register => true,
    }
}

/// Returns a proposal's idempotency key, if it has one.
pub(super) fn name_of(proposal: &Proposal) -> Option<ClientSequence> {
    match proposal {
        Proposal::Command(command) => Some(command.client).filter(|name| !name.is_anonymous()),
        Proposal::Register => None,
    }
}
