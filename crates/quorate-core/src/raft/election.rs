//! Leader election: RequestVote (Raft, section 5.2) with pre-vote (dissertation, section 9.6).
//!
//! Any peer may grant a vote, judging only by the term and the last cursor. The candidate counts
//! votes by the latest configuration in its own log, in both halves if that is joint. A vote is
//! sent only after the hard state that records it is durable.
//!
//! The election timer starts only then. Otherwise, on disks whose fsync takes as long as an
//! election timeout, candidates would abandon their terms before any vote was sent.
//!
//! The slow disk may also be a voter's. A new term would only make that voter write again, so a
//! candidate that nobody has refused keeps its term, and a peer whose hard state is being written
//! answers no pre-vote. An election thus takes two writes, however long those take.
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

mod early;
mod timer;

use std::{collections::BTreeSet, ops::Range};

use super::{Raft, role::Cause};
use crate::{
    canary::{Bug, Canary, PartBug},
    cursor::{Cursor, Term},
    disk_op::DiskId,
    entry::Genesis,
    event::{GroupEvent, Role},
    id::Member,
    invariant::{Checked, ensure},
    limits,
    outbox::Outbox,
    time::Time,
    wire::Message,
};

/// The elections that a candidate loses before it waits longer than one timeout after a refusal.
const QUICK_ELECTIONS: u32 = 3;

/// The leader that this peer knows, and the timer that replaces a silent one.
#[derive(Clone, Hash, Debug)]
pub(super) struct Election {
    /// The leader of the current term, which may be this peer. A timeout forgets it.
    leader: Option<Member>,
    leader_contact: Time,
    /// When the election timer expires.
    deadline: Time,
    /// The randomized election timeout.
    timeout_nanos: u64,
    /// Until when the rules of an [early election](early) apply.
    early_until: Time,
    /// Whether a candidate counts this peer as a voter, and only this peer can lead; until a leader
    /// is heard from.
    is_counted: bool,
    /// The elections that this peer has lost since it last had a leader.
    lost: u32,
    /// A random number of this start, if elections skip terms that another leader could repeat.
    skip: Option<u64>,
}

/// The state of a pre-vote or an election in progress.
#[derive(Clone, Hash, Debug)]
pub(crate) struct Campaign {
    /// The term that this peer campaigns for.
    term: Term,
    /// The peers that granted their vote. A candidate adds itself once its hard state is durable.
    granted: BTreeSet<Member>,
    /// The peers that have answered.
    answered: BTreeSet<Member>,
    /// When to resend the request to the voters that have not answered.
    ask_again_at: Time,
    /// When a candidate submitted the write of its own vote.
    since: Time,
    /// Whether a leadership transfer has started the election.
    is_transfer: bool,
}

impl Election {
    pub(super) fn new(skip: Option<u64>) -> Self {
        Self {
            leader: None,
            leader_contact: Time(0),
            deadline: Time::NEVER,
            timeout_nanos: 0,
            early_until: Time(0),
            is_counted: false,
            lost: 0,
            skip,
        }
    }

    pub(super) fn leader_contact(&self) -> Time {
        self.leader_contact
    }

    /// Forgets the leader without an event, because this peer has stopped.
    pub(super) fn stop(&mut self) {
        self.leader = None;
    }
}

impl Raft {
    /// Starts a pre-vote at the election timeout, and resends requests during a campaign.
    pub(super) fn tick_campaign(&mut self, now: Time, out: &mut Outbox) {
        if !self.may_campaign() {
            if self.role.campaign().is_some() {
                self.change_role(Cause::NotVoter, out);
            }
            // A learner never campaigns. It only forgets its silent leader, which makes it ask to
            // join again: it may have been removed while it was unreachable.
            if self.election.leader.is_some() && !self.is_leader() && now >= self.election.deadline
            {
                self.reset_election(now);
                self.set_leader(None, out);
            }
            return;
        }
        if now >= self.election.deadline {
            if self.hard_state.is_writing() {
                out.mark("raft.election_waits_for_a_ballot");
                self.put_off_election(now);
            } else if self.awaits_votes(now) {
                out.mark("raft.candidate_keeps_its_term");
                self.put_off_election(now);
            } else {
                self.pre_campaign(now, out);
            }
            return;
        }
        if let Some(campaign) = self.role.campaign()
            && now >= campaign.ask_again_at
        {
            self.ask(now, out);
        }
    }

    /// Returns true if this candidate should wait for the linked voters that have not answered.
    ///
    /// After a refusal, a new term may win that vote. The refusal may also be permanent, so the
    /// wait then doubles with each lost election.
    fn awaits_votes(&self, now: Time) -> bool {
        let campaign = self.role.campaign();
        let Some(campaign) = campaign.filter(|_| self.role() == Role::Candidate) else {
            return false;
        };
        let may_win = self.configurations.latest().1.quorum(|voter| {
            campaign.granted.contains(&voter)
                || (self.peers.is_linked(voter) && !campaign.answered.contains(&voter))
        });
        let doublings = self.election.lost.checked_sub(QUICK_ELECTIONS);
        let timeouts = doublings.map_or(0, |doublings| 2_u32.saturating_pow(doublings));
        let is_patient =
            now.since(campaign.since) < self.profile.election_max.saturating_mul(timeouts);
        may_win && (campaign.answered == campaign.granted || is_patient)
    }

    /// Starts a pre-vote, which tests whether this peer could win without raising any term.
    fn pre_campaign(&mut self, now: Time, out: &mut Outbox) {
        if self.planted.has(Canary::Openraft1220) {
            self.change_role(Cause::ElectionTimeout, out);
            return self.campaign(now, Cause::PreVotes, out);
        }
        self.reset_election(now);
        if !self.planted.has_part_bug(PartBug::CampaignKeepsLeader) {
            self.set_leader(None, out);
        }
        if self.role() == Role::Candidate {
            out.mark("raft.election_without_a_winner");
            self.election.lost = self.election.lost.saturating_add(1);
        }
        self.change_role(Cause::ElectionTimeout, out);
        if self.won() {
            self.campaign(now, Cause::PreVotes, out);
        } else {
            self.ask(now, out);
        }
    }

    /// Returns the term of this peer's next campaign. Raft allows any later term.
    ///
    /// Only the votes of other peers keep a term from being used twice. Nobody remembers the terms
    /// of an earlier history, or those that a lone voter has used since its data directory was
    /// copied. Different entries would get equal cursors, so both kinds of election skip terms.
    pub(super) fn next_term(&self) -> Term {
        let term = self.hard_state.term();
        let Some(skip) = self.election.skip else {
            return term.next();
        };
        if term.max(self.log.last().term) <= Genesis::CURSOR.term {
            let [a, b, c, d, ..] = self.genesis.0;
            let Range { start, end } = limits::FIRST_TERMS;
            return Term(start + u64::from(u32::from_le_bytes([a, b, c, d])) % (end - start));
        }
        let is_alone = (self.configurations.latest().1).quorum(|voter| voter == self.me);
        let skipped = if is_alone {
            skip % term_choices(term)
        } else {
            0
        };
        Term(term.next().0.saturating_add(skipped))
    }

    /// Starts an election in the next term. This peer's own vote counts once it is durable.
    pub(super) fn campaign(&mut self, now: Time, cause: Cause, out: &mut Outbox) {
        let term = self.next_term();
        self.hard_state.vote_for_self(term, self.me, out);
        self.reset_election(now);
        self.set_leader(None, out);
        self.change_role(cause, out);
        if let Some(campaign) = self.role.campaign_mut() {
            campaign.since = now;
        }
    }

    /// Handles TimeoutNow: campaigns at once, because the leader is transferring leadership.
    pub(super) fn on_timeout_now(&mut self, now: Time, from: Member, term: Term, out: &mut Outbox) {
        if term == self.hard_state.term()
            && self.election.leader == Some(from)
            && self.may_campaign()
        {
            out.mark("raft.told_to_campaign");
            self.campaign(now, Cause::TimeoutNow, out);
        }
    }

    /// Sends the PreVote or RequestVote request to the voters that have not answered.
    fn ask(&mut self, now: Time, out: &mut Outbox) {
        let last = self.log.last();
        let voters = self.configurations.latest().1.all_voters();
        let again = now.after(self.profile.heartbeat * 2);
        let is_pre_vote = self.role() == Role::PreCandidate;
        let Some(campaign) = self.role.campaign_mut() else {
            return;
        };
        campaign.ask_again_at = again;
        let term = campaign.term;
        for voter in voters {
            if voter != self.me && !campaign.answered.contains(&voter) {
                let message = if is_pre_vote {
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
            || (self.election.leader.is_some_and(|leader| leader != from)
                && now.since(self.last_leader_contact()) < self.profile.election_min);
        let up_to_date = self.is_up_to_date(last, out) || self.planted.has(Canary::VoteByTermAlone);
        // On a full disk the real vote could not be written. The candidate would wait for it in
        // vain and keep raising its term.
        let writes = !self.disk.is_full();
        let outranks = self.outranks(now, from, last);
        let granted = term > self.hard_state.term()
            && up_to_date
            && !outranks
            && !leader_active
            && writes
            && self.just_deposed(now) != Some(from.peer);
        if granted && self.hard_state.is_writing() {
            // The sender asks again.
            return out.mark("raft.pre_vote_waits_for_a_ballot");
        }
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
                term: self.hard_state.term(),
                granted,
            },
        );
        if granted {
            self.give_up_turn(now, out);
        } else if outranks {
            out.mark("raft.rival_asked_again");
            self.ask(now, out);
        }
    }

    /// Lets a non-voter campaign after it has refused a candidate with a shorter log. The candidate
    /// counts this peer as a voter, so this peer may be the only one that can win.
    fn note_counted_as_voter(&mut self, now: Time, out: &mut Outbox) {
        if !self.configurations.votes() && !self.election.is_counted {
            out.mark("raft.counted_as_a_voter");
            self.election.is_counted = !self.planted.has(Canary::RemovedIsSilent);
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
        if term > self.hard_state.term() {
            out.mark("raft.term_learned_from_a_refusal");
            self.become_follower(now, Cause::HigherTerm, term, None, out);
            return;
        }
        let from = self.answer_of(from);
        let retry_at = self.early_retry(now);
        let Some(campaign) = self.role.pre_candidate_mut() else {
            return;
        };
        if campaign.term != asked {
            return;
        }
        if !granted && let Some(retry_at) = retry_at {
            out.mark("raft.early_refusal");
            campaign.ask_again_at = campaign.ask_again_at.min(retry_at);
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
        if term > self.hard_state.term() {
            self.become_follower(now, Cause::HigherTerm, term, None, out);
        }
        let free = self
            .hard_state
            .voted_for()
            .is_none_or(|voted| voted == from)
            || self.planted.has(Canary::SecondVote);
        let granted = term == self.hard_state.term()
            && free
            && matches!(self.role(), Role::Follower | Role::PreCandidate)
            && (unread || self.is_up_to_date(last, out));
        if !granted {
            if term == self.hard_state.term() && !free {
                out.mark("raft.vote_was_given_away");
            } else if term == self.hard_state.term() && last < self.log.last() {
                out.mark("raft.vote_refused_to_a_shorter_log");
                if self.just_deposed(now).is_some() {
                    // The slow leader has sent this peer more, so this peer completes the takeover.
                    self.campaign_at(now.after(self.profile.heartbeat));
                }
            }
            out.send(
                from,
                Message::Voted {
                    term: self.hard_state.term(),
                    granted: false,
                },
            );
            return;
        }
        if !self.configurations.latest().1.is_voter(self.me) {
            out.mark("raft.vote_of_a_non_voter");
        }
        self.change_role(Cause::VoteGiven, out);
        if self.hard_state.voted_for() != Some(from) {
            self.reset_election(now);
        }
        self.hard_state.grant_vote(from, out);
    }

    /// Handles a completed hard state write. A candidate now counts its own vote and requests the
    /// others.
    pub(super) fn on_hard_state_durable(&mut self, now: Time, id: DiskId, out: &mut Outbox) {
        let Some(hard_state) = self.hard_state.on_written(id) else {
            return;
        };
        // The vote can be sent only now, so give the candidate a full timeout from here. A new term
        // without a vote does not restart the timer. Otherwise a candidate that cannot win could
        // keep the one that can from ever campaigning.
        let voted = hard_state.voted_for.is_some();
        if voted && !self.hard_state.is_writing() && !self.is_leader() {
            self.put_off_election(now);
        }
        let me = self.me;
        if let Some(campaign) = self.role.candidate_mut()
            && campaign.term == hard_state.term
            && hard_state.voted_for == Some(me)
            && campaign.granted.insert(me)
        {
            campaign.answered.insert(me);
            let took = now.since(campaign.since);
            if self.won() {
                self.lead(now, out);
            } else {
                // The voters' writes may take as long as the local one, and so may their replies.
                self.election.deadline = self.election.deadline.max(now.after(took * 2));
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
        if term > self.hard_state.term() {
            self.become_follower(now, Cause::HigherTerm, term, None, out);
            return;
        }
        let from = self.answer_of(from);
        let Some(campaign) = self.role.candidate_mut() else {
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
        let Some(campaign) = self.role.campaign() else {
            return false;
        };
        let counted = self.counted();
        campaign.granted.contains(&self.me)
            && counted.quorum(|voter| campaign.granted.contains(&voter))
    }

    /// Becomes the leader and appends a no-op, whose commit also commits all earlier entries.
    fn lead(&mut self, now: Time, out: &mut Outbox) {
        let term = self.hard_state.term();
        self.election.deadline = Time::NEVER;
        self.election.lost = 0;
        if self.configurations.latest().1.is_joint() {
            out.mark("raft.elected_while_joint");
        }
        self.change_role(Cause::Votes, out);
        self.count_uncommitted();
        self.stop_staging();
        self.election.leader = Some(self.me);
        self.reads.ask_again();
        out.event(GroupEvent::LeaderChanged {
            term,
            leader: self.election.leader,
        });
        self.append_noop(out);
        self.refresh_followers(now);
    }

    /// Returns true if this peer may request votes.
    pub(super) fn may_campaign(&self) -> bool {
        !self.has_left()
            && self.disk.lets_campaign()
            && !self.log.is_empty()
            && self.can_be_needed()
    }

    /// Returns true if this peer is a voter by its own log, or may be the only peer that can win.
    pub(super) fn can_be_needed(&self) -> bool {
        let may_not_be = self.configurations.latest().0 > self.commit.index()
            && !self.planted.has(Canary::RemovedIsSilent);
        self.configurations.votes()
            || self.election.is_counted
            || (may_not_be && self.configurations.voted())
    }

    pub(super) fn check_election(&self) -> Checked {
        self.hard_state.check_invariants()?;
        let names_itself = self.election.leader == Some(self.me);
        ensure(
            names_itself == self.is_leader(),
            "exactly a leader takes itself for the leader",
        )?;
        if matches!(self.role(), Role::Candidate | Role::Leader) {
            let vote = self.hard_state.voted_for();
            ensure(
                vote == Some(self.me),
                "a candidate or a leader has its own vote",
            )?;
        }
        let Some(campaign) = self.role.campaign() else {
            return Ok(());
        };
        ensure(
            self.election.leader.is_none(),
            "a peer that campaigns has no leader",
        )?;
        let term = self.hard_state.term();
        if self.role() == Role::Candidate {
            ensure(campaign.term == term, "an election is for the current term")
        } else {
            ensure(campaign.term > term, "a pre-vote is for a later term")
        }
    }
}

/// Returns the number of terms after `term` from which a lone voter chooses.
///
/// No number of restarts may skip to a term that changes a behaviour. A joiner refuses a term above
/// [`limits::TERM_JUMP`], and a history of release 0.1.1 or earlier is recognized by a term below
/// [`limits::FIRST_TERMS`]. A skip therefore takes at most 1 % of the way to half of that bound.
fn term_choices(term: Term) -> u64 {
    let bound = if term.0 < limits::FIRST_TERMS.start {
        limits::FIRST_TERMS.start
    } else {
        limits::TERM_JUMP
    };
    ((bound / 2).saturating_sub(term.0) / 100).clamp(1, limits::SKIPPED_TERMS)
}

impl Campaign {
    /// Starts a pre-vote for `term`, with this peer's own pre-vote granted.
    pub(super) fn asking(term: Term, me: Member) -> Self {
        Self {
            term,
            granted: BTreeSet::from([me]),
            answered: BTreeSet::from([me]),
            ask_again_at: Time::NEVER,
            since: Time::NEVER,
            is_transfer: false,
        }
    }

    /// Starts an election in `term`. Requests are sent once this peer's own vote is durable.
    pub(super) fn for_votes(term: Term, cause: Cause) -> Self {
        Self {
            term,
            granted: BTreeSet::new(),
            answered: BTreeSet::new(),
            ask_again_at: Time::NEVER,
            since: Time::NEVER,
            is_transfer: cause == Cause::TimeoutNow,
        }
    }

    pub(super) fn is_transfer(&self) -> bool {
        self.is_transfer
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_million_restarts_skip_past_no_bound() {
        let after_restarts = |first: u64, restarts: u64| {
            (0..restarts).fold(first, |term, _| term + term_choices(Term(term)))
        };
        assert_eq!(
            term_choices(Term(limits::FIRST_TERMS.end)),
            limits::SKIPPED_TERMS
        );
        assert!(after_restarts(limits::FIRST_TERMS.end, 1_000_000) < limits::TERM_JUMP);
        assert!(term_choices(Term(2)) > 100);
        assert!(after_restarts(2, 50_000) < limits::FIRST_TERMS.start);
    }
}
