//! The enforcement of a group's admission on a peer's links, and the exchange of its secrets.
//!
//! A peer sends its secrets as soon as a link is up, ahead of any entry. A returning member
//! therefore holds each secret before it applies the policy that requires it, and keeps its link to
//! a leader that it has not listed yet.

mod state;

use std::collections::BTreeMap;

pub(super) use self::state::AdmissionState;
use super::Peer;
use crate::{
    access::{Admission, Progress},
    canary::Bug,
    effect::{Effect, Effects},
    id::{GroupId, LinkId, PeerId},
    limits,
    time::Now,
    wire::{AccessState, Extension, Message},
};

impl Peer {
    /// Returns a group's admission and the progress that other peers have reported, if the group
    /// uses access control. The method has no stable API.
    #[doc(hidden)]
    pub fn admission(&self, group: GroupId) -> Option<(&Admission, &BTreeMap<PeerId, Progress>)> {
        let state = self.keys.admissions.get(&group)?;
        Some((&state.admission, &state.others))
    }

    /// Handles [`crate::PeerInput::Admission`].
    pub(super) fn merge_admission(
        &mut self,
        now: Now,
        group: GroupId,
        (admission, is_current): (Admission, bool),
        effects: &mut Effects,
    ) {
        let state = self.keys.admissions.entry(group).or_default();
        state.planted = self.planted;
        if state.admission.merge(admission, is_current) {
            self.changed_admissions.push(group);
            self.review_links(now, group, effects);
            self.announce_admission(group);
        }
    }

    /// Handles [`crate::PeerInput::AdmissionSaved`].
    pub(super) fn on_admission_saved(&mut self, group: GroupId, saved: Progress) {
        let state = self.keys.admissions.get_mut(&group);
        if let Some(state) = state.filter(|it| it.saved != saved) {
            state.saved = saved;
            self.announce_admission(group);
        }
    }

    /// Takes another peer's progress and secrets.
    pub(super) fn on_access_state(
        &mut self,
        now: Now,
        link: LinkId,
        message: AccessState,
        effects: &mut Effects,
    ) {
        let group = message.group;
        let from = self.links.get(link);
        let from = from.filter(|it| it.proven.contains(&group) && !it.is_barred());
        let Some(peer) = from.map(|it| it.peer) else {
            return;
        };
        // Each new route repeats the report, so a late one on a superseded link may be outdated.
        if self.links.route_of(peer) == Some(link) {
            self.note_progress(now, group, peer, message.saved, effects);
        }
        let secrets = Admission::new(None, Default::default(), message.secrets);
        self.merge_admission(now, group, (secrets, false), effects);
    }

    /// Records the part of a group's admission that `peer` has stored.
    pub(super) fn note_progress(
        &mut self,
        now: Now,
        group: GroupId,
        peer: PeerId,
        saved: Progress,
        effects: &mut Effects,
    ) {
        let others = &mut self.keys.admissions.entry(group).or_default().others;
        if others.len() >= limits::PEERS {
            others.retain(|peer, _| self.links.route_of(*peer).is_some());
        }
        if others.insert(peer, saved) != Some(saved) {
            self.changed_admissions.push(group);
            // The leader of a large group passes the progress on at its next heartbeat.
            self.with_group(now, group, effects, |group, _| {
                group.note_admission(peer, saved);
            });
        }
    }

    /// Takes the progress of the members to which only the leader has a link.
    pub(super) fn take_relayed_progress(&mut self, id: GroupId) {
        let Some(group) = self.groups.get(&id) else {
            return;
        };
        let mut has_changed = false;
        for (peer, contact) in group.relayed_contacts() {
            if contact.admission != Progress::default() {
                let others = &mut self.keys.admissions.entry(id).or_default().others;
                let has_room = others.len() < limits::PEERS || others.contains_key(&peer);
                has_changed |=
                    has_room && others.insert(peer, contact.admission) != Some(contact.admission);
            }
        }
        self.changed_admissions.extend(has_changed.then_some(id));
    }

    /// Notes the group's voters, and closes every link whose verdict has changed. A peer that is
    /// admitted now dials again, so that both sides start the group on the link together.
    pub(super) fn review_links(&mut self, now: Now, group: GroupId, effects: &mut Effects) {
        let Some(state) = self.keys.admissions.get_mut(&group) else {
            return;
        };
        if let Some(group) = self.groups.get_mut(&group) {
            group.set_uses_access(state.admission.policy.revision > 0);
            // Every revocation brings a new secret, which arrives ahead of its entry.
            let named = state.admission.named_secrets().count();
            group.set_stale_policy(named < state.admission.secrets.len());
        }
        if let Some(raft) = self.groups.get_mut(&group).and_then(|it| it.raft.as_mut()) {
            let (index, configuration) = raft.configuration();
            let voters = configuration.voters.iter().chain(&configuration.outgoing);
            state.voters = (index, voters.map(|it| it.peer).collect());
            if raft.retain_joins(|peer| state.is_listed(peer)) {
                effects.push(Effect::Mark("membership.unlisted_join_dropped"));
            }
        }
        if !self.planted.has_bug(Bug::RevokedLinkKept) {
            for (link, code) in self.links.outdated(group, &self.keys) {
                self.refuse(now, link, code, effects);
            }
        }
    }

    /// Returns true for a request to make an unlisted peer a member.
    pub(super) fn is_unlisted_join(&self, group: GroupId, message: &Message) -> bool {
        let Message::Join { member } = message else {
            return false;
        };
        let state = self.keys.admissions.get(&group);
        let is_unlisted = state.is_some_and(|it| !it.is_listed(member.peer));
        is_unlisted && !self.planted.has_bug(Bug::UnlistedJoins)
    }

    fn announce_admission(&mut self, group: GroupId) {
        for link in self.links.proven(group) {
            self.send_access_state(link, group);
        }
    }

    /// Sends this peer's progress on a link on which `group` is proven.
    pub(super) fn send_access_state(&mut self, id: LinkId, group: GroupId) {
        let (Some(state), Some(link)) = (self.keys.admissions.get(&group), self.links.get(id))
        else {
            return;
        };
        let secrets = state.admission.named_secrets();
        // Being a voter is not enough. A joiner has the newest secret and no revoked keys while it
        // replays configurations in which a revoked peer still votes.
        let is_listed = state.admission.policy.admits(link.peer, &[]);
        let message = Extension::Access(AccessState {
            group,
            saved: state.saved,
            secrets: secrets.filter(|_| is_listed).collect(),
        });
        if link.capabilities.contains(message.requires()) {
            self.extensions.push((id, message.encode()));
        }
    }
}
