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

/// The state of a pre-vote or an election in progress.
#[derive(Clone, Hash, Debug)]
pub(crate) struct Campaign {
    /// The term that this peer campaigns for.
    pub(crate) term: Term,
    /// The peers that granted their vote. A candidate adds itself once its hard state is durable.
    granted: BTreeSet<Member>,
    /// The peers that have answered.
    answered: BTreeSet<Member>,
    /// When to resend the request to the voters that have not answered.
    pub(crate) ask_again_at: Time,
}

/// A vote that waits for its hard state to be durable.
#[derive(Clone, Hash, Debug)]
pub(crate) struct VoteDue {
    write: DiskId,
    to: Member,
    term: Term,
}

/// A hard state that is known to be durable. Only a completed disk write produces this token.
struct DurableHardState(HardState);

impl DurableHardState {
    /// Builds the response that grants the vote recorded in the hard state.
    fn grant(&self) -> Message {
        Message::Voted {
            term: self.0.term,
            granted: true,
        }
    }
}

impl Raft {
    /// Starts a pre-vote at the election timeout, and resends requests during a campaign.
    pub(super) fn tick_campaign(&mut self, now: Time, out: &mut Outbox) {
        if !self.may_campaign() {
            if matches!(
                self.role,
                RoleState::PreCandidate(_) | RoleState::Candidate(_)
            ) {
                self.change_role(Cause::NotVoter, out);
            }
            // A learner never campaigns. It only forgets its silent leader, which makes it ask to
            // join again: it may have been removed while it was unreachable.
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

    /// Starts a pre-vote, which tests whether this peer could win without raising any term.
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

    /// Starts an election in the next term. This peer's own vote counts once it is durable.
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

    /// Handles TimeoutNow: campaigns at once, because the leader is transferring leadership.
    pub(super) fn on_timeout_now(&mut self, now: Time, from: Member, term: Term, out: &mut Outbox) {
        if term == self.hard_state.term && self.leader == Some(from) && self.may_campaign() {
            out.mark("raft.told_to_campaign");
            self.campaign(now, Cause::TimeoutNow, out);
        }
    }

    /// Sends the PreVote or RequestVote request to the voters that have not answered.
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

    /// Handles a PreVote request. A peer that has recently heard from a leader refuses it.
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
        let up_to_date = self.is_up_to_date(last, out) || self.planted.has(Canary::VoteByTermAlone);
        // On a full disk the real vote could not be written. The candidate would wait for it in
        // vain and keep raising its term.
        let writes = !self.disk.is_full();
        let granted = term > self.hard_state.term && up_to_date && !leader_active && writes;
        if !writes {
            out.mark("disk.no_space_no_pre_vote");
        } else if leader_active {
            out.mark("raft.pre_vote_refused_under_a_leader");
        } else if !up_to_date {
            out.mark("raft.pre_vote_refused_to_a_shorter_log");
            self.note_counted_as_voter(now, out);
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

    /// Lets a non-voter campaign after it has refused a candidate with a shorter log. The candidate
    /// counts this peer as a voter, so this peer may be the only one that can win.
    fn note_counted_as_voter(&mut self, now: Time, out: &mut Outbox) {
        if !self.configurations.votes() && !self.counted {
            out.mark("raft.counted_as_a_voter");
            self.counted = !self.planted.has(Canary::RemovedIsSilent);
            self.reset_election(now);
        }
    }

    /// Handles a PreVote response. A response with a higher term ends the pre-vote.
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
            // This is a repeated request. The write that records the vote may still be pending.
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

    /// Handles a completed hard state write. A candidate now counts its own vote and requests the
    /// others.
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
        // The vote can be sent only now, so give the candidate a full timeout from here. A new term
        // without a vote does not restart the timer. Otherwise a candidate that cannot win could
        // keep the one that can from ever campaigning.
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

    /// Returns true if this peer and a quorum have granted their votes.
    fn won(&self) -> bool {
        let (RoleState::PreCandidate(campaign) | RoleState::Candidate(campaign)) = &self.role
        else {
            return false;
        };
        let counted = self.counted();
        campaign.granted.contains(&self.me)
            && counted.quorum(|voter| campaign.granted.contains(&voter))
    }

    /// Restarts the election timer with a new random timeout.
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

    /// Restarts the election timer with the timeout that was drawn last.
    ///
    /// A new draw for each message from the leader is unnecessary. One draw per campaign is enough
    /// to keep two peers from campaigning in lockstep.
    pub(super) fn put_off_election(&mut self, now: Time) {
        let start = if self.is_too_old() || self.lacks_state {
            // Let peers that can serve clients campaign first.
            now.after(self.profile.election_max)
        } else {
            now
        };
        self.election_at =
            Time(start.0.saturating_add(self.election_wait)).after(self.tree_slack());
    }

    /// Becomes the leader and appends a no-op, whose commit also commits all earlier entries.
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
    /// Starts a pre-vote for `term`, with this peer's own pre-vote granted.
    pub(super) fn asking(term: Term, me: Member) -> Self {
        Self {
            term,
            granted: BTreeSet::from([me]),
            answered: BTreeSet::from([me]),
            ask_again_at: Time::NEVER,
        }
    }

    /// Starts an election in `term`. Requests are sent once this peer's own vote is durable.
    pub(super) fn for_votes(term: Term) -> Self {
        Self {
            term,
            granted: BTreeSet::new(),
            answered: BTreeSet::new(),
            ask_again_at: Time::NEVER,
        }
    }
}
