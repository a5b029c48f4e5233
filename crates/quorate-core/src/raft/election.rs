//! Leader election: RequestVote (Raft, section 5.2) with pre-vote (dissertation, section 9.6).
//!
//! Any peer may grant a vote, judging only by the term and the last cursor. The candidate counts
//! votes by the latest configuration in its own log, in both halves if that is joint. A vote is
//! sent only after the hard state that records it is durable.
//!
//! The election timer starts only then. Otherwise, on disks whose fsync takes as long as an
//! election timeout, candidates would abandon their terms before any vote was sent.
//!
//! Three kinds of peer campaign:
//!
//! - a voter, by its own log;
//! - a peer that the last configuration in its log removes, until it knows that configuration to be
//!   committed (dissertation, section 4.2.2);
//! - a peer that must refuse a candidate with a shorter log, although the candidate counts it as a
//!   voter.
//!
//! The last case arises when the candidate has a joint configuration that promotes a learner, and
//! the learner has a newer log without it. Only the learner can then lead. It does not count its
//! own vote: the voters in its log elect it, and it commits an entry of its term and transfers
//! leadership to one of them.
//!
//! Rejected alternative: every peer with a log campaigns. That is also safe, but all learners would
//! request votes whenever a group has lost its quorum.

use std::{collections::BTreeSet, ops::Range};

use super::{
    Raft,
    role::{Cause, RoleState},
};
use crate::{
    canary::{Bug, Canary},
    cursor::{Cursor, Term},
    disk_op::{DiskId, HardState},
    entry::Genesis,
    event::GroupEvent,
    id::Member,
    limits,
    outbox::Outbox,
    random::Purpose,
    time::Time,
    wire::Message,
};

/// A campaign under way.
#[derive(Clone, Hash, Debug)]
pub(crate) struct Campaign {
    /// The term that is campaigned for.
    pub(crate) term: Term,
    /// Who grants, this peer included once its own hard state is durable.
    granted: BTreeSet<Member>,
    /// Who has answered.
    answered: BTreeSet<Member>,
    /// When those who have not answered are asked again.
    pub(crate) ask_again_at: Time,
}

/// A vote that waits for its hard state to be durable.
#[derive(Clone, Hash, Debug)]
pub(crate) struct VoteDue {
    write: DiskId,
    to: Member,
    term: Term,
}

/// A hard state that a finished disk operation made durable; nothing else makes one.
struct DurableHardState(HardState);

impl DurableHardState {
    /// Builds the answer that grants the vote the hard state holds.
    fn grant(&self) -> Message {
        Message::Voted {
            term: self.0.term,
            granted: true,
        }
    }
}

impl Raft {
    /// Campaigns when the time for it has come, and asks again while a campaign is under way.
    pub(super) fn tick_campaign(&mut self, now: Time, out: &mut Outbox) {
        if !self.may_campaign() {
            if matches!(
                self.role,
                RoleState::PreCandidate(_) | RoleState::Candidate(_)
            ) {
                self.change_role(Cause::NotVoter, out);
            }
            // A learner calls no election. It only notices that nobody leads it any more, so that
            // it asks to be let in: it may have been let go while it was away.
            if self.leader.is_some() && !self.is_leader() && now >= self.election_at {
                self.reset_election(now);
                self.set_leader(None, out);
            }
            return;
        }
        if now >= self.election_at {
            if self.pending_hard_states.is_empty() {
                self.pre_campaign(now, out);
            } else {
                out.mark("raft.election_waits_for_a_ballot");
                self.put_off_election(now);
            }
            return;
        }
        if let RoleState::PreCandidate(campaign) | RoleState::Candidate(campaign) = &self.role
            && now >= campaign.ask_again_at
        {
            self.ask(now, out);
        }
    }

    /// Asks whether a campaign would be won, without disturbing anybody's term.
    fn pre_campaign(&mut self, now: Time, out: &mut Outbox) {
        if self.planted.has(Canary::Openraft1220) {
            self.change_role(Cause::ElectionTimeout, out);
            return self.campaign(now, Cause::PreVotes, out);
        }
        self.reset_election(now);
        self.set_leader(None, out);
        if matches!(self.role, RoleState::Candidate(_)) {
            out.mark("raft.election_without_a_winner");
        }
        self.change_role(Cause::ElectionTimeout, out);
        if self.won() {
            self.campaign(now, Cause::PreVotes, out);
        } else {
            self.ask(now, out);
        }
    }

    /// Returns the term of this peer's next campaign. Raft allows any later term.
    pub(super) fn next_term(&self) -> Term {
        let term = self.hard_state.term;
        if !self.has_distinct_terms || term.max(self.log.last().term) > Genesis::CURSOR.term {
            return term.next();
        }
        let [a, b, c, d, ..] = self.genesis.0;
        let Range { start, end } = limits::FIRST_TERMS;
        Term(start + u64::from(u32::from_le_bytes([a, b, c, d])) % (end - start))
    }

    /// Campaigns in the next term; the vote for oneself counts once it is durable.
    fn campaign(&mut self, now: Time, cause: Cause, out: &mut Outbox) {
        let term = self.next_term();
        self.hard_state = HardState {
            term,
            voted_for: Some(self.me),
        };
        self.write_hard_state(out);
        self.note_campaign(now);
        self.reset_election(now);
        self.set_leader(None, out);
        self.change_role(cause, out);
    }

    /// Campaigns at once: the leader hands over.
    pub(super) fn on_timeout_now(&mut self, now: Time, from: Member, term: Term, out: &mut Outbox) {
        if term == self.hard_state.term && self.leader == Some(from) && self.may_campaign() {
            out.mark("raft.told_to_campaign");
            self.campaign(now, Cause::ToldTo, out);
        }
    }

    /// Asks those voters that have not answered.
    fn ask(&mut self, now: Time, out: &mut Outbox) {
        let last = self.log.last();
        let voters = self.configurations.latest().1.all_voters();
        let again = now.after(self.profile.heartbeat * 2);
        let (campaign, pre) = match &mut self.role {
            RoleState::PreCandidate(campaign) => (campaign, true),
            RoleState::Candidate(campaign) => (campaign, false),
            _ => return,
        };
        campaign.ask_again_at = again;
        let term = campaign.term;
        for voter in voters {
            if voter != self.me && !campaign.answered.contains(&voter) {
                let message = if pre {
                    Message::PreVote { term, last }
                } else {
                    Message::Vote { term, last }
                };
                out.send(voter, message);
            }
        }
    }

    /// Answers whether a vote would be granted: not while a leader is heard from.
    pub(super) fn on_pre_vote(
        &mut self,
        now: Time,
        from: Member,
        term: Term,
        last: Cursor,
        out: &mut Outbox,
    ) {
        let leader_active = self.is_leader()
            || (self.leader.is_some_and(|leader| leader != from)
                && now.since(self.last_leader_contact()) < self.profile.election_min);
        let whole = self.is_up_to_date(last, out) || self.planted.has(Canary::VoteByTermAlone);
        // A vote would wait behind what the disk has no space for, and the candidate for the vote:
        // it would raise its term again and again.
        let writes = !self.disk.is_full();
        let granted = term > self.hard_state.term && whole && !leader_active && writes;
        if !writes {
            out.mark("disk.no_space_no_pre_vote");
        } else if leader_active {
            out.mark("raft.pre_vote_refused_under_a_leader");
        } else if !whole {
            out.mark("raft.pre_vote_refused_to_a_shorter_log");
            self.be_counted(now, out);
        }
        out.send(
            from,
            Message::PreVoted {
                asked: term,
                term: self.hard_state.term,
                granted,
            },
        );
    }

    /// Takes note that a candidate which cannot win without this peer's vote does not get it.
    fn be_counted(&mut self, now: Time, out: &mut Outbox) {
        if !self.configurations.votes() && !self.counted {
            out.mark("raft.counted_as_a_voter");
            self.counted = !self.planted.has(Canary::RemovedIsSilent);
            self.reset_election(now);
        }
    }

    /// Counts an answer to a pre-vote; a refusal from a higher term ends it.
    pub(super) fn on_pre_voted(
        &mut self,
        now: Time,
        from: Member,
        asked: Term,
        term: Term,
        granted: bool,
        out: &mut Outbox,
    ) {
        if term > self.hard_state.term {
            out.mark("raft.term_learned_from_a_refusal");
            self.become_follower(now, Cause::HigherTerm, term, None, out);
            return;
        }
        let from = self.answer_of(from);
        let RoleState::PreCandidate(campaign) = &mut self.role else {
            return;
        };
        if campaign.term != asked {
            return;
        }
        campaign.answered.insert(from);
        if granted {
            campaign.granted.insert(from);
        }
        if self.won() {
            self.campaign(now, Cause::PreVotes, out);
        }
    }

    /// Handles RequestVote: grants the vote if it is free in this term and the candidate's log is
    /// up to date (section 5.4.1).
    pub(super) fn on_request_vote(
        &mut self,
        now: Time,
        from: Member,
        term: Term,
        last: Cursor,
        out: &mut Outbox,
    ) {
        let unread = (self.is_leader() && self.planted.has(Canary::Openraft1220))
            || self.planted.has(Canary::VoteByTermAlone);
        if term > self.hard_state.term {
            self.become_follower(now, Cause::HigherTerm, term, None, out);
        }
        let free = self.hard_state.voted_for.is_none_or(|voted| voted == from)
            || self.planted.has(Canary::SecondVote);
        let granted = term == self.hard_state.term
            && free
            && matches!(self.role, RoleState::Follower | RoleState::PreCandidate(_))
            && (unread || self.is_up_to_date(last, out));
        if !granted {
            if term == self.hard_state.term && !free {
                out.mark("raft.vote_was_given_away");
            } else if term == self.hard_state.term && last < self.log.last() {
                out.mark("raft.vote_refused_to_a_shorter_log");
            }
            out.send(
                from,
                Message::Voted {
                    term: self.hard_state.term,
                    granted: false,
                },
            );
            return;
        }
        if !self.configurations.latest().1.is_voter(self.me) {
            out.mark("raft.vote_of_a_non_voter");
        }
        self.change_role(Cause::VoteGiven, out);
        let write = if self.hard_state.voted_for != Some(from) {
            self.reset_election(now);
            self.hard_state.voted_for = Some(from);
            self.write_hard_state(out)
        } else {
            // The vote was given before; its hard state may still be on its way.
            out.mark("raft.vote_asked_for_again");
            self.pending_hard_states
                .keys()
                .next_back()
                .copied()
                .unwrap_or(self.durable_hard_state.0)
        };
        self.votes_due.push(VoteDue {
            write,
            to: from,
            term,
        });
    }

    /// Sends the votes whose hard states are durable.
    pub(super) fn flush_votes(&mut self, out: &mut Outbox) {
        if self.votes_due.is_empty() {
            return;
        }
        let (durable_id, durable) = self.durable_hard_state;
        let hard_state = self.hard_state;
        self.votes_due.retain(|due| {
            if self.planted.has(Canary::VoteBeforeSync) {
                out.send(due.to, DurableHardState(hard_state).grant());
                return false;
            }
            if due.write > durable_id {
                return true;
            }
            let token = DurableHardState(durable);
            if durable == hard_state
                && due.term == durable.term
                && durable.voted_for == Some(due.to)
            {
                out.send(due.to, token.grant());
            }
            false
        });
    }

    /// Takes note of a durable hard state; a candidate now counts its own vote and asks for
    /// others'.
    pub(super) fn on_hard_state_durable(
        &mut self,
        now: Time,
        id: DiskId,
        hard_state: HardState,
        out: &mut Outbox,
    ) {
        if id < self.durable_hard_state.0 {
            return;
        }
        self.durable_hard_state = (id, hard_state);
        // Who was voted for gets its time, from when it can have the vote. A term alone is no
        // reason: a candidate that cannot win would keep the one that can from ever asking.
        let voted = hard_state.voted_for.is_some();
        if voted && self.pending_hard_states.is_empty() && !self.is_leader() {
            self.put_off_election(now);
        }
        let me = self.me;
        if let RoleState::Candidate(campaign) = &mut self.role
            && campaign.term == hard_state.term
            && hard_state.voted_for == Some(me)
            && campaign.granted.insert(me)
        {
            campaign.answered.insert(me);
            if self.won() {
                self.lead(now, out);
            } else {
                self.wait_for_votes(now);
                self.ask(now, out);
            }
        }
    }

    /// Handles a RequestVote response.
    pub(super) fn on_voted(
        &mut self,
        now: Time,
        from: Member,
        term: Term,
        granted: bool,
        out: &mut Outbox,
    ) {
        if term > self.hard_state.term {
            self.become_follower(now, Cause::HigherTerm, term, None, out);
            return;
        }
        let from = self.answer_of(from);
        let RoleState::Candidate(campaign) = &mut self.role else {
            return;
        };
        if campaign.term != term && !self.planted.has_bug(Bug::StaleVoteCounted) {
            return;
        }
        campaign.answered.insert(from);
        if granted {
            campaign.granted.insert(from);
        }
        if self.won() {
            self.lead(now, out);
        }
    }

    /// Tells whether those who grant are a quorum, this peer among them.
    fn won(&self) -> bool {
        let (RoleState::PreCandidate(campaign) | RoleState::Candidate(campaign)) = &self.role
        else {
            return false;
        };
        let counted = self.counted();
        campaign.granted.contains(&self.me)
            && counted.quorum(|voter| campaign.granted.contains(&voter))
    }

    /// Draws the time of the next campaign.
    pub(super) fn reset_election(&mut self, now: Time) {
        self.draw_election_wait();
        self.put_off_election(now);
    }

    /// Draws the randomized election timeout.
    pub(super) fn draw_election_wait(&mut self) {
        let nanos =
            |duration: std::time::Duration| u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
        let wait = self.random.between(
            Purpose::Election,
            nanos(self.profile.election_min),
            nanos(self.profile.election_max),
        );
        self.election_wait = wait;
    }

    /// Puts the next campaign off, by the wait drawn last.
    ///
    /// A new draw for each message of a leader would be more random than needed: what keeps two
    /// peers from campaigning together is that each draws anew for each campaign.
    pub(super) fn put_off_election(&mut self, now: Time) {
        let start = if self.is_too_old() || self.lacks_state {
            // Those that can lead to some purpose go first.
            now.after(self.profile.election_max)
        } else {
            now
        };
        self.election_at = Time(start.0.saturating_add(self.election_wait));
    }

    /// Starts to lead: an entry of the new term first, whose commit commits all before it.
    fn lead(&mut self, now: Time, out: &mut Outbox) {
        let term = self.hard_state.term;
        self.election_at = Time::NEVER;
        if self.configurations.latest().1.is_joint() {
            out.mark("raft.elected_while_joint");
        }
        self.change_role(Cause::Votes, out);
        self.count_uncommitted();
        self.transfer_since = None;
        self.staging = None;
        self.leader = Some(self.me);
        self.reads.ask_again();
        out.event(GroupEvent::LeaderChanged {
            term,
            leader: self.leader,
        });
        self.append_noop(out);
        self.refresh_followers(now);
    }
}

impl Campaign {
    /// Begins to ask who would vote in `term`; this peer would.
    pub(super) fn asking(term: Term, me: Member) -> Self {
        Self {
            term,
            granted: BTreeSet::from([me]),
            answered: BTreeSet::from([me]),
            ask_again_at: Time::NEVER,
        }
    }

    /// Begins to ask for votes in `term`, once the own one is durable.
    pub(super) fn for_votes(term: Term) -> Self {
        Self {
            term,
            granted: BTreeSet::new(),
            answered: BTreeSet::new(),
            ask_again_at: Time::NEVER,
        }
    }
}
