//! Requests to join as a learner, which wait on the leader for its next change of the members.

use std::collections::BTreeMap;

use crate::{
    configuration::{Configuration, holds::is_reserved},
    id::{Member, PeerId},
    limits,
    outbox::Outbox,
    raft::Raft,
    time::Time,
    wire::{Message, PlacementMessage},
};

/// The peers that have asked this leader to become learners.
#[derive(Clone, Hash, Debug, Default)]
pub(super) struct Joiners {
    waiting: BTreeMap<PeerId, Member>,
    /// Whether a request has arrived since the last settle.
    has_news: bool,
    /// The earliest time at which a joiner is admitted without waiting for a heartbeat.
    admits_at: Time,
}

impl Joiners {
    pub(super) fn iter(&self) -> impl Iterator<Item = Member> {
        self.waiting.values().copied()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(super) fn retain(&mut self, stays: impl Fn(Member) -> bool) {
        self.waiting.retain(|_, member| stays(*member));
    }
}

impl Raft {
    /// Handles a request to join as a learner, from the peer itself or forwarded by a member.
    ///
    /// A follower forwards only a direct request. A request could otherwise circle between peers
    /// that take each other for the leader.
    pub(in crate::raft) fn on_join(&mut self, from: Member, member: Member, out: &mut Outbox) {
        let is_direct = from == member;
        let stays = !self.has_asked_to_leave(member.peer);
        let Some(leader) = self.role.leader_mut() else {
            if let Some(leader) = self.leader().filter(|leader| is_direct && *leader != from) {
                out.send(leader, Message::Join { member });
            }
            return;
        };
        let joiners = &mut leader.membership.joiners;
        let configuration = self.configurations.latest().1;
        let is_vouched = is_direct || configuration.contains(from);
        let taken = configuration.learners.len() + self.configurations.holds().len();
        let is_full = taken >= limits::LEARNERS && configuration.life_of(member.peer).is_none();
        let may_wait =
            joiners.waiting.len() < limits::LEARNERS || has_old_incarnation(configuration, member);
        if is_full {
            out.place(member, PlacementMessage::Full);
        } else if is_vouched && stays && may_wait && !is_reserved(&member) {
            let before = joiners.waiting.insert(member.peer, member);
            joiners.has_news |= before != Some(member);
        }
    }

    /// Drops the waiting join requests of the peers that `may_join` rejects. Returns true if there
    /// were any.
    pub(crate) fn retain_joins(&mut self, may_join: impl Fn(PeerId) -> bool) -> bool {
        let Some(leader) = self.role.leader_mut() else {
            return false;
        };
        let joiners = &mut leader.membership.joiners;
        let before = joiners.waiting.len();
        joiners.retain(|member| may_join(member.peer));
        joiners.waiting.len() < before
    }

    /// Admits the first joiner at once. Joiners that follow within a heartbeat are admitted
    /// together, at the next one.
    pub(in crate::raft) fn admit_first_joiner(&mut self, now: Time, out: &mut Outbox) {
        let Some(leader) = self.role.leader_mut() else {
            return;
        };
        let joiners = &mut leader.membership.joiners;
        if std::mem::take(&mut joiners.has_news) && now >= joiners.admits_at {
            joiners.admits_at = now.after(self.profile.heartbeat);
            self.tick_membership(now, out);
        }
    }
}

/// Returns true if another incarnation of the same peer is a voter.
fn has_old_incarnation(configuration: &Configuration, member: Member) -> bool {
    let voters = &configuration.voters;
    voters.iter().any(|voter| voter.peer == member.peer)
}

/// Adds the new members in `joins` as learners, each in place of its older learner incarnation.
///
/// A voter's new incarnation is admitted first. At the learner limit it replaces another learner,
/// because the voter could otherwise never return.
pub(super) fn admit(
    configuration: &Configuration,
    joins: impl Iterator<Item = Member>,
    room: usize,
) -> Option<Configuration> {
    let mut next = configuration.clone();
    let new = joins.filter(|member| !configuration.contains(*member));
    let (first, others): (Vec<_>, Vec<_>) =
        new.partition(|joiner| has_old_incarnation(configuration, *joiner));
    for (member, replaces_member) in first
        .into_iter()
        .map(|member| (member, true))
        .chain(others.into_iter().map(|member| (member, false)))
    {
        next.learners.retain(|learner| learner.peer != member.peer);
        if next.learners.len() >= room {
            let without = |learner: &Member| !has_old_incarnation(configuration, *learner);
            let place = next.learners.iter().rposition(without);
            let Some(place) = place.filter(|_| replaces_member) else {
                continue;
            };
            next.learners.remove(place);
        }
        next.learners.push(member);
    }
    next.learners.sort_unstable();
    (next != *configuration).then_some(next)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::{Incarnation, PeerId};

    fn member(peer: usize, incarnation: u64) -> Member {
        let mut id = [0; 32];
        id[..8].copy_from_slice(&(peer as u64).to_le_bytes());
        Member {
            peer: PeerId(id),
            incarnation: Incarnation(incarnation),
        }
    }

    #[test]
    fn a_new_incarnation_of_a_voter_finds_a_place_among_the_learners() {
        let mut full = Configuration {
            voters: (0..3).map(|peer| member(peer, 1)).collect(),
            outgoing: Vec::new(),
            learners: (10..10 + limits::LEARNERS)
                .map(|peer| member(peer, 1))
                .collect(),
        };
        full.learners.sort_unstable();
        let (restarted, new) = (member(2, 2), member(5, 1));
        assert_eq!(admit(&full, [new].into_iter(), limits::LEARNERS), None);
        let next = admit(&full, [new, restarted].into_iter(), limits::LEARNERS).unwrap();
        assert_eq!(next.learners.len(), limits::LEARNERS);
        assert!(next.learners.contains(&restarted) && !next.learners.contains(&new));
    }
}
