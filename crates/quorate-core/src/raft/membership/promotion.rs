//! The leader's inputs to [`super::placement`], and the conditions for proposing its result.
//!
//! A change is proposed once its learners have links to the voters that stay, which
//! [`super::connectivity`] arranges. A swap takes the vote of a healthy voter, and so has more
//! conditions:
//!
//! - Some member has a zone or a voter priority. Earlier releases promised never to demote.
//! - Every member is known to have this release's rules, and none holds the upgrade. A demoted
//!   member of an unknown release does not count: it cannot lead, and may be absent for good.
//! - All voters and the learner have just answered, and none has a symptom.
//! - The same swap has been the best change for [`SWAP_TIMEOUTS`] election timeouts, so a peer
//!   that restarts or a link that flaps moves no vote. A late answer does not restart that time,
//!   or a busy machine would never swap.

use std::time::Duration;

use super::placement::{Absence, Candidate, Placement, Reason};
use super::rules::Approved;
use crate::{
    id::Member,
    membership::{Hold, MemberProfile},
    outbox::Outbox,
    raft::{
        Raft,
        assessment::{Contact, Duty},
    },
    time::Time,
    wire::{BlockedSwap, Capabilities, Row},
};

/// 2 s with the default profile.
const SWAP_TIMEOUTS: u32 = 4;

/// The longest wait of a removal for its replacement's links. A stopping peer waits for 2 s.
const REPLACEMENT_WAIT: Duration = Duration::from_secs(1);

impl Raft {
    /// Returns what this leader knows about the members that vote or could.
    pub(super) fn placement(&self, now: Time) -> Placement<'_> {
        let candidates = |members: &[Member]| {
            members
                .iter()
                .map(|member| self.candidate(now, *member))
                .collect()
        };
        let voters = &self.configurations.latest().1.voters;
        Placement {
            voters: candidates(voters),
            ready: candidates(&self.ready_learners(now)),
            gone: self.gone_voters(now),
            state_bytes: self.local_state.state_bytes().unwrap_or(0),
            asked: self.asked_voters(now),
            expected: self.peers.directory().expected,
            unreachable: self.unreachable_pairs(now),
            target: self.voter_limit(),
            may_swap: self.uses_placement() && self.swap_blocker(now).is_none(),
            planted: self.planted,
        }
    }

    /// Returns the next automatic change of the voters, if it is ready.
    pub(super) fn next_voter_change(&self, now: Time, out: &mut Outbox) -> Option<Approved> {
        let leader = self.role.leader()?;
        let (change, since) = leader.membership.connectivity.change.as_ref()?;
        // A member may have failed since the last heartbeat.
        let placement = self.placement(now);
        if placement.next_change().as_ref() != Some(change) || !self.has_links(change) {
            return None;
        }
        let approved = placement.approve(change.clone()).ok()?;
        if change.reason == Reason::Swap {
            let wait = self.profile.election_max.saturating_mul(SWAP_TIMEOUTS);
            let mut members = self
                .configurations
                .latest()
                .1
                .voters
                .iter()
                .chain(&change.new);
            let are_fit = members.all(|member| self.assess(now, *member).can(Duty::Vote));
            if now.since(*since) < wait || !are_fit {
                return None;
            }
            out.mark("placement.swap");
        } else if change.reason == Reason::Shrink {
            out.mark("placement.shrink");
        }
        Some(approved)
    }

    /// Returns the largest number of voters that a trusted member has asked for. The request of an
    /// absent voter does not count, or it would keep that voter for ever.
    fn asked_voters(&self, now: Time) -> usize {
        let configuration = self.configurations.latest().1;
        let mut members = configuration.members();
        members.retain(|member| {
            self.peers.is_trusted(member.peer)
                && (configuration.is_learner(*member)
                    || self.absence(now, *member) == Absence::None)
        });
        let profiles = members.iter().filter_map(|member| self.profile_of(*member));
        let asked = profiles.map(|profile| profile.reports.asked_voters);
        asked.max().unwrap_or(0)
    }

    /// Returns the voters that this leader does not reach.
    pub(super) fn missing_voters(&self, now: Time) -> Vec<Member> {
        let mut missing = self.configurations.latest().1.voters.clone();
        missing.retain(|voter| self.assess(now, *voter).contact < Contact::Answering);
        missing
    }

    /// Returns true if `learner` is to get a vote by a swap, and still has its link.
    pub(super) fn keeps_planned_swap(&self, learner: Member) -> bool {
        let leader = self.role.leader();
        let planned = leader.and_then(|leader| leader.membership.connectivity.change.as_ref());
        planned.is_some_and(|(change, _)| change.reason == Reason::Swap && change.new == [learner])
            && self.peers.is_linked(learner)
    }

    /// Returns the learners that will take the votes of the unreachable voters, unless those
    /// return.
    pub(super) fn successors(&self, now: Time) -> Vec<Member> {
        let missing = self.missing_voters(now);
        if missing.is_empty() {
            return missing;
        }
        let mut placement = self.placement(now);
        placement.gone = missing;
        placement.successors()
    }

    /// Returns true if a removal that was requested at `since` may still wait for a replacement.
    pub(super) fn may_await_replacement(&self, now: Time, since: Time) -> bool {
        now.since(since) < self.profile.election_max.min(REPLACEMENT_WAIT)
    }

    /// Returns true if some member has a zone or a voter priority.
    pub(super) fn uses_placement(&self) -> bool {
        let uses = |profile: &MemberProfile| profile.zone.is_some() || profile.voter_priority > 0;
        let members = self.configurations.latest().1.members();
        (members.iter()).any(|member| self.profile_of(*member).is_some_and(uses))
    }

    /// Returns true if every member is known to have the rules of placement, and none holds a
    /// release that may lack them.
    pub(super) fn supports_placement(&self) -> bool {
        let members = self.configurations.latest().1.members();
        members.iter().all(|member| self.knows_placement(*member))
    }

    /// Returns the swap that would be the next change, if a member did not prevent it.
    pub(super) fn blocked_swap(&self, now: Time) -> Option<BlockedSwap> {
        let blocker = self.swap_blocker(now)?;
        let mut placement = self.placement(now);
        placement.may_swap = self.uses_placement();
        let swap = placement
            .next_change()
            .filter(|change| change.reason == Reason::Swap)?;
        Some(BlockedSwap {
            learner: Row::key_of(*swap.new.first()?),
            blocker: Row::key_of(blocker),
        })
    }

    /// Returns a member whose release or health prevents all swaps.
    fn swap_blocker(&self, now: Time) -> Option<Member> {
        let is_exempt = |member: Member| {
            self.hold(member.peer) == Some(Hold::Demoted) && self.profile_of(member).is_none()
        };
        let configuration = self.configurations.latest().1;
        configuration.members().into_iter().find(|member| {
            let is_supported = self.knows_placement(*member) || is_exempt(*member);
            let votes = configuration.voters.contains(member);
            !is_supported || (votes && !self.assess(now, *member).can(Duty::Feed))
        })
    }

    fn knows_placement(&self, member: Member) -> bool {
        // Only the versions of the collections identify a release. Placement came with the version
        // after that of the second tree format.
        let tree_2_version = self.peers.directory().own.tree_2_version;
        let has_placement = |held: u32| tree_2_version.is_some_and(|version| held > version);
        let allows = |profile: &MemberProfile| profile.held_version.is_none_or(has_placement);
        (member == self.me || self.peers.has(member.peer, Capabilities::PLACEMENT))
            && self.profile_of(member).is_some_and(allows)
    }

    /// Returns the profile that `member` has last announced.
    pub(in crate::raft) fn profile_of(&self, member: Member) -> Option<&MemberProfile> {
        match self.peers.directory().others.get(&member.peer) {
            _ if member.peer == self.me.peer => Some(&self.peers.directory().own),
            contact => contact.map(|contact| &contact.profile),
        }
    }

    pub(super) fn candidate(&self, now: Time, member: Member) -> Candidate<'_> {
        let profile = self.profile_of(member);
        // A new link resets the profile to the default, until an announcement precedes an ack.
        let has_acked = (self.role.progress(member))
            .is_none_or(|progress| progress.versions().is_some() && self.peers.has_path(member));
        let known = profile.filter(|profile| has_acked || **profile != MemberProfile::default());
        let holds = self.configurations.holds();
        Candidate {
            member,
            assessment: self.assess(now, member),
            absence: self.absence(now, member),
            is_known: known.is_some(),
            is_durable: !known.map_or(holds.is_in_memory(member.peer), |it| it.is_in_memory),
            capacity: profile
                .and_then(|profile| profile.max_state_bytes)
                .or_else(|| {
                    self.peers
                        .directory()
                        .others
                        .get(&member.peer)?
                        .expired_limit
                })
                .unwrap_or(u64::MAX),
            is_pinned: holds.is_pinned(member.peer),
            zone: profile.and_then(|profile| profile.zone.as_deref()),
            priority: profile.map_or(0, |profile| profile.voter_priority),
            leadership: (
                profile.map_or(0, |profile| profile.leader_priority),
                member == self.me,
            ),
        }
    }
}
