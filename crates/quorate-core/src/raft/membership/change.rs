//! Changes of the configuration (Raft, section 6, joint consensus).
//!
//! One change is in flight at a time, and none before the leader has committed an entry of its own
//! term (<https://groups.google.com/g/raft-dev/c/t4xj6dJTP6E/m/d2D9LrWRza8J>). Learners come and go
//! by one entry; voters change by a joint configuration and then the one it leads to. Who is
//! reachable never decides who counts; it only decides whom the leader proposes.
//!
//! What the leader proposes, in this order: whoever wants to go goes ([`super::leave`]); a joiner
//! becomes a learner; a voter's new life takes the place of its old one; a voter gone for long is
//! replaced by a healthy learner and asks to join when it is back; the number of voters grows to
//! the next odd one, two at a time, up to the wanted number. Never fewer voters, unless one wants
//! to go. A *reader* is a learner that says in every ack that it never wants to vote: it is its own
//! wish, local like a timeout, so it is stated to each leader anew and stands in no configuration;
//! and since a learner is promoted only after acks, no leader can miss it.
//! Learners that are gone for very long are let go with the next change of learners.
//!
//! A leader that is not in the half being entered hands over to one that is, and completes the
//! change itself if that does not succeed ([`super::leave`]). Nothing is proposed while the lead is
//! being handed over.

use std::{collections::BTreeMap, time::Duration};

use crate::{
    canary::Canary,
    configuration::Configuration,
    entry::{Body, Entry},
    id::Member,
    limits,
    outbox::Outbox,
    profile::GroupProfile,
    raft::{
        Raft,
        replication::progress::{Mode, Progress},
        role::RoleState,
        status::LearnerReason,
    },
    time::Time,
    wire::Message,
};

/// What the leader knows of the members' health.
pub(in crate::raft) struct Health<'a> {
    /// Learners that are caught up, stable and heard from just now, the steadiest first.
    pub(in crate::raft) ready: &'a [Member],
    /// Voters that have been gone for longer than the profile allows.
    pub(in crate::raft) gone: &'a [Member],
}

impl Raft {
    /// Takes the wish of a peer to become a learner: its own, or one that a member vouches for.
    ///
    /// A peer that does not lead passes a wish on, but only at first hand: among peers that take
    /// each other for the leader it would travel for ever.
    pub(in crate::raft) fn on_join(&mut self, from: Member, member: Member, out: &mut Outbox) {
        let first_hand = from == member;
        if self.is_leader() {
            let vouched = first_hand || self.configurations.latest().1.contains(from);
            let stays = !self.leaves.contains_key(&member.peer);
            let room = self.joins.len() < limits::LEARNERS
                || has_a_seat(self.configurations.latest().1, member);
            if vouched && stays && room {
                let before = self.joins.insert(member.peer, member);
                if let RoleState::Leader(leader) = &mut self.role {
                    leader.asked_to_join |= before != Some(member);
                }
            }
        } else if let Some(leader) = self.leader.filter(|leader| first_hand && *leader != from) {
            out.send(leader, Message::Join { member });
        }
    }

    /// Proposes the next change of the configuration, if one is due and none is in flight.
    pub(in crate::raft) fn tick_membership(&mut self, now: Time, out: &mut Outbox) {
        self.judge_learners(now, out);
        if self.is_transferring() {
            out.mark("membership.change_waits_for_handover");
        }
        let (index, configuration) = self.configurations.latest();
        let early = self.planted.has(Canary::RaftSingleServer2015) && self.is_leader();
        let may = self.is_established_leader() || early;
        if !may || self.is_transferring() || index > self.commit {
            return;
        }
        let next = if !configuration.is_joint() {
            if !self.is_leaving() && !self.cannot_serve() {
                self.transfer_since = None;
            }
            self.next_change(now, out)
        } else if configuration.voters.contains(&self.me) {
            Some(leave_joint(configuration))
        } else if self.has_tried_to_step_aside(now) {
            out.mark("raft.leader_completes_its_removal");
            Some(leave_joint(configuration))
        } else {
            self.transfer_before_leave(now, out);
            return;
        };
        let admitted = self.configurations.latest().1.clone();
        self.joins.retain(|_, member| !admitted.contains(*member));
        let next = match next {
            Some(next) if self.planted.has(Canary::RaftSingleServer2015) => {
                Some(self.single_change(&next))
            }
            next => next,
        };
        if let Some(next) = next.filter(Configuration::is_valid) {
            out.mark(self.kind_of_change(&next));
            let body = Body::Configuration(Box::new(next));
            let term = self.ballot.term;
            self.append_own(vec![Entry { term, body }], out);
            self.refresh_followers(now);
        }
    }

    /// Names the change from the latest configuration to `next`, for simulations.
    fn kind_of_change(&self, next: &Configuration) -> &'static str {
        let (index, now) = self.configurations.latest();
        let older = |one: &Member| {
            let same = |other: &Member| other.peer == one.peer && other != one;
            now.voters.iter().any(same)
        };
        let (before, after) = (now.voters.len(), next.voters.len());
        if now.is_joint() && self.log.term_at(index) != Some(self.ballot.term) {
            "membership.successor_completes_joint"
        } else if now.is_joint() {
            "membership.joint_completed"
        } else if !next.is_joint() && next.learners.len() < now.learners.len() {
            "membership.learners_let_go"
        } else if !next.is_joint() {
            "membership.learners_admitted"
        } else if after == before + 2 {
            "membership.grows_by_two"
        } else if after > before {
            "membership.grows_by_one"
        } else if after < before {
            "membership.shrinks"
        } else if next.voters.iter().any(older) {
            "membership.new_life_takes_its_seat"
        } else {
            "membership.voter_replaced"
        }
    }

    /// Returns the configuration to go to from one that is not joint.
    fn next_change(&mut self, now: Time, out: &mut Outbox) -> Option<Configuration> {
        if let Some(next) = self.next_removal(now, out) {
            return Some(next);
        }
        let configuration = self.configurations.latest().1;
        let forgotten = self.forget_learners(now);
        let joins = self.joins.values().copied();
        admit(forgotten.as_ref().unwrap_or(configuration), joins)
            .or(forgotten)
            .or_else(|| {
                change_voters(
                    configuration,
                    &self.profile,
                    &Health {
                        ready: &self.ready_learners(now),
                        gone: &self.gone_voters(now),
                    },
                )
            })
    }

    /// Returns the configuration without the learners that have been gone for very long, if there
    /// are any: every peer that dies without a word would hold a place among them for ever.
    fn forget_learners(&self, now: Time) -> Option<Configuration> {
        let RoleState::Leader(leader) = &self.role else {
            return None;
        };
        let patience = self.voter_timeout().saturating_mul(FORGET_AFTER);
        let mut next = self.configurations.latest().1.clone();
        next.learners.retain(|learner| {
            let progress = leader.followers.get(learner);
            progress.is_none_or(|learner| now.since(learner.last_contact) < patience)
        });
        (next != *self.configurations.latest().1).then_some(next)
    }

    /// Tells whether a learner has what its leader has, but for what is on its way.
    fn is_caught_up(&self, learner: &Progress) -> bool {
        learner.mode == Mode::Replicate && self.log.last().index.since(learner.matched) <= CAUGHT_UP
    }

    /// Tells whether a learner is heard just now, and has been for a while.
    ///
    /// Without a link it has died a moment ago, or its next life has linked: a vote for it could
    /// leave the group without a majority. Two heartbeats, as the answer to the last one may still
    /// be on its way.
    fn is_steady(&self, now: Time, member: Member, learner: &Progress) -> bool {
        self.linked.contains(&member)
            && now.since(learner.last_contact) <= self.profile.heartbeat * 2
            && now.since(learner.stable_since) >= self.profile.heartbeat * STEADY_BEATS
    }

    /// Returns the learners that may vote, the steadiest first.
    pub(in crate::raft) fn ready_learners(&self, now: Time) -> Vec<Member> {
        let RoleState::Leader(leader) = &self.role else {
            return Vec::new();
        };
        let mut ready: Vec<(Time, Member)> = leader
            .followers
            .iter()
            .filter(|(member, progress)| {
                self.configurations.latest().1.is_learner(**member)
                    && !self.leaves.contains_key(&member.peer)
                    && !self.untrusted.contains(&member.peer)
                    && !progress.reader
                    && !progress.stateless
                    && self.runs_what_is_in_effect(progress)
                    && self.is_caught_up(progress)
                    && self.is_steady(now, **member, progress)
            })
            .map(|(member, progress)| (progress.stable_since, *member))
            .collect();
        ready.sort_unstable();
        ready.into_iter().map(|(_, member)| member).collect()
    }

    /// Notes for people why each learner does not vote.
    fn judge_learners(&mut self, now: Time, out: &mut Outbox) {
        let RoleState::Leader(leader) = &self.role else {
            return;
        };
        let configuration = self.configurations.latest().1;
        let step = growth(configuration.voters.len());
        let wanted = self.profile.voters.min(limits::VOTERS);
        let enough = configuration.voters.len() + step > wanted;
        let company = self.ready_learners(now).len() >= step;
        let why = |learner: &Member| {
            let progress = leader.followers.get(learner)?;
            let why = if self.leaves.contains_key(&learner.peer) {
                LearnerReason::Leaving
            } else if progress.reader {
                LearnerReason::Reader
            } else if self.untrusted.contains(&learner.peer) {
                LearnerReason::Stranger
            } else if progress.versions.is_some() && !self.runs_what_is_in_effect(progress) {
                LearnerReason::OtherVersion
            } else if !self.is_caught_up(progress) {
                LearnerReason::NotCaughtUp
            } else if !self.is_steady(now, *learner, progress) {
                LearnerReason::NotSteady
            } else if enough {
                LearnerReason::Enough
            } else if company {
                LearnerReason::Next
            } else {
                LearnerReason::Odd
            };
            Some((*learner, why))
        };
        let learners: BTreeMap<Member, LearnerReason> =
            configuration.learners.iter().filter_map(why).collect();
        let was_next =
            |learner: &Member| leader.learners.get(learner) == Some(&LearnerReason::Next);
        for (learner, why) in &learners {
            if was_next(learner) && *why == LearnerReason::NotCaughtUp {
                out.mark("membership.next_voter_starts_to_lag");
            }
        }
        if let RoleState::Leader(leader) = &mut self.role {
            leader.learners = learners;
        }
    }

    /// Returns how long a voter must be silent to be gone. Between two heartbeats everybody is
    /// silent, however little patience is asked for.
    fn voter_timeout(&self) -> Duration {
        self.profile.replace_after.max(self.profile.election_max)
    }

    fn gone_voters(&self, now: Time) -> Vec<Member> {
        let RoleState::Leader(leader) = &self.role else {
            return Vec::new();
        };
        let gone_for = |member: &Member| -> Option<Duration> {
            let progress = leader.followers.get(member)?;
            Some(now.since(progress.last_contact))
        };
        let patience = self.voter_timeout();
        let voters = &self.configurations.latest().1.voters;
        voters
            .iter()
            .filter(|voter| gone_for(voter).is_some_and(|gone| gone >= patience))
            .copied()
            .collect()
    }
}

/// How many entries a learner may lack and still count as caught up: what is on its way.
const CAUGHT_UP: u64 = 1_024;

/// For how many heartbeats a learner must have been heard without a pause.
const STEADY_BEATS: u32 = 4;

/// A learner that is silent this many times as long as a voter that is replaced is let go; when it
/// is back it asks to join.
const FORGET_AFTER: u32 = 4;

/// Returns the configuration that a joint one leads to.
fn leave_joint(configuration: &Configuration) -> Configuration {
    Configuration {
        outgoing: Vec::new(),
        ..configuration.clone()
    }
}

/// Tells whether another life of a peer is a voter, whose seat this one is to take.
fn has_a_seat(configuration: &Configuration, member: Member) -> bool {
    let voters = &configuration.voters;
    voters.iter().any(|voter| voter.peer == member.peer)
}

/// Adds those of `joins` that are not members yet; an older learner life of each goes.
///
/// Who has a seat to take comes first, and if there are too many learners in the place of one that
/// has none: a voter that can come back as itself only in this way would else be lost for good.
fn admit(
    configuration: &Configuration,
    joins: impl Iterator<Item = Member>,
) -> Option<Configuration> {
    let mut next = configuration.clone();
    let new = joins.filter(|member| !configuration.contains(*member));
    let (first, others): (Vec<_>, Vec<_>) = new.partition(|it| has_a_seat(configuration, *it));
    for (member, has_seat) in first
        .into_iter()
        .map(|member| (member, true))
        .chain(others.into_iter().map(|member| (member, false)))
    {
        next.learners.retain(|learner| learner.peer != member.peer);
        if next.learners.len() >= limits::LEARNERS {
            let without = |learner: &Member| !has_a_seat(configuration, *learner);
            let place = next.learners.iter().rposition(without);
            let Some(place) = place.filter(|_| has_seat) else {
                continue;
            };
            next.learners.remove(place);
        }
        next.learners.push(member);
    }
    next.learners.sort_unstable();
    (next != *configuration).then_some(next)
}

/// Returns the joint configuration that changes the voters, if a change is due.
pub(in crate::raft) fn change_voters(
    configuration: &Configuration,
    profile: &GroupProfile,
    health: &Health<'_>,
) -> Option<Configuration> {
    let voters = &configuration.voters;
    // A new life takes the place of its old one.
    let reborn = health.ready.iter().find_map(|new| {
        let old = voters.iter().find(|voter| voter.peer == new.peer)?;
        Some((*old, *new))
    });
    if let Some((old, new)) = reborn {
        return Some(joint(configuration, &[old], &[new]));
    }
    let fresh: Vec<Member> = health
        .ready
        .iter()
        .filter(|learner| voters.iter().all(|voter| voter.peer != learner.peer))
        .copied()
        .collect();
    if let (Some(old), Some(new)) = (health.gone.first(), fresh.first()) {
        return Some(joint(configuration, &[*old], &[*new]));
    }
    let wanted = profile.voters.min(limits::VOTERS);
    let step = growth(voters.len());
    if voters.len() + step <= wanted && fresh.len() >= step {
        return Some(joint(configuration, &[], &fresh[..step]));
    }
    None
}

/// Returns by how many `voters` grow to the next odd number.
fn growth(voters: usize) -> usize {
    if voters.is_multiple_of(2) { 1 } else { 2 }
}

/// Builds the joint configuration that lets `leave` go and `enter` in.
///
/// Who leaves is no member any more once the change is through; when it is back it asks to join.
pub(in crate::raft) fn joint(
    configuration: &Configuration,
    leave: &[Member],
    enter: &[Member],
) -> Configuration {
    let mut voters: Vec<Member> = configuration
        .voters
        .iter()
        .filter(|voter| !leave.contains(voter))
        .chain(enter)
        .copied()
        .collect();
    voters.sort_unstable();
    let mut learners: Vec<Member> = configuration
        .learners
        .iter()
        .filter(|learner| !enter.contains(learner))
        .copied()
        .collect();
    learners.sort_unstable();
    Configuration {
        voters,
        outgoing: configuration.voters.clone(),
        learners,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::{Incarnation, PeerId};

    fn member(peer: usize, life: u64) -> Member {
        let mut id = [0; 32];
        id[..8].copy_from_slice(&(peer as u64).to_le_bytes());
        Member {
            peer: PeerId(id),
            incarnation: Incarnation(life),
        }
    }

    #[test]
    fn a_new_life_of_a_voter_finds_a_place_among_the_learners() {
        let mut full = Configuration {
            voters: (0..3).map(|peer| member(peer, 1)).collect(),
            outgoing: Vec::new(),
            learners: (10..10 + limits::LEARNERS)
                .map(|peer| member(peer, 1))
                .collect(),
        };
        full.learners.sort_unstable();
        let (reborn, new) = (member(2, 2), member(5, 1));
        assert_eq!(admit(&full, [new].into_iter()), None);
        let next = admit(&full, [new, reborn].into_iter()).unwrap();
        assert_eq!(next.learners.len(), limits::LEARNERS);
        assert!(next.learners.contains(&reborn) && !next.learners.contains(&new));
    }
}
