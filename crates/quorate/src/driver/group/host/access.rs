//! Publishes a group's access records, and whether they can be trusted to be recent.

use std::collections::BTreeMap;

use quorate_core::{
    GroupView, MemberView, PeerId, Time,
    access::{Admission, Policy, Progress},
    unstable::{leader_commit, tunnel},
};
use tokio::time::Instant;

use super::{Host, last_known::heard};
use crate::{
    limits::{CONFIRMATION_STEP, TOKEN_CONTACT},
    model::access::{Confirmation, Contact},
};

impl Host {
    /// Readiness is part of the version, because equal revisions of two histories differ.
    fn access_version(&self) -> (u64, bool) {
        let revision = self.replica().records().revision();
        (revision, self.readiness.is_ready())
    }

    pub(in crate::driver) fn has_access_change(&self) -> bool {
        self.access_seen != Some(self.access_version())
    }

    /// Returns the state's policy, and whether the state has caught up.
    pub(in crate::driver) fn take_access_change(&mut self) -> (Policy, bool) {
        self.access_seen = Some(self.access_version());
        (self.replica().records().policy(), self.readiness.is_ready())
    }

    pub(in crate::driver) fn publish_access(
        &self,
        known: Option<(&Admission, &BTreeMap<PeerId, Progress>)>,
    ) {
        self.access.send_modify(|view| {
            // The core has not seen the policy of changed records yet.
            if !self.has_access_change() {
                let (records, is_ready) = (self.replica().records(), self.readiness.is_ready());
                // A state that is being rebuilt passes through tokens that are revoked by now.
                if is_ready || records.revision() > view.records.revision() {
                    view.records = records.clone();
                }
                view.is_known |= is_ready;
            }
            if let Some((admission, others)) = known {
                (view.admission, view.others) = (admission.clone(), others.clone());
            }
        });
    }

    /// Ends the contact after a pause, in which the group may have gone on without this peer.
    pub(in crate::driver) fn note_pause(&mut self, now: Time) {
        if !self.access.borrow().is_sole_voter {
            (self.contact, self.resumed_at) = (Contact::Never, now);
            self.access
                .send_modify(|view| view.contact = Contact::Never);
        }
    }

    /// Notes at the end of a turn whether this peer would learn of a revocation.
    pub(super) fn observe_contact(
        &mut self,
        view: &GroupView<'_>,
        members: &[MemberView],
        now: Time,
    ) {
        let (commit, applied) = (leader_commit(view), view.applied.index);
        let heard_at = heard(view, members, now);
        let at = self.confirmations.observe(heard_at, commit, applied);
        // The leader's heartbeats reach a learner also while its parent sends nothing.
        let is_stale = heard_at.since(at) >= TOKEN_CONTACT && !view.configuration.is_voter(view.me);
        let is_linked = |leader| {
            let is_direct = members.iter().any(|it| it.member == leader && it.linked);
            is_direct || tunnel(view, leader).is_some()
        };
        let follows = view.leader.is_some_and(|it| it == view.me || is_linked(it))
            && !is_stale
            && self.readiness.is_ready()
            && self.state.read_refusal().is_none()
            && view.session().is_none()
            && view.divergence().is_none()
            && !view.has_left()
            && !view.lacks_space();
        let is_sole_voter = view.configuration.quorum(|it| it == view.me);
        // Such a group has no further turn until something changes.
        let stays_current = is_sole_voter || (view.is_quiescent() && applied >= commit);
        self.confirmations.stays_current = stays_current;
        self.access.send_if_modified(|view| {
            view.is_sole_voter = is_sole_voter;
            view.confirmation = match view.confirmation {
                _ if stays_current => None,
                Some(known) if at.since(known.at) < CONFIRMATION_STEP => Some(known),
                _ => Some(Confirmation::new(at, now)),
            };
            false
        });
        let is_current = || {
            let has_heard = heard(view, members, Time::NEVER) >= self.resumed_at;
            has_heard && view.is_log_caught_up() && view.applied.index >= view.commit
        };
        let contact = match self.contact {
            Contact::Now if !follows => Contact::LostAt(Instant::now()),
            Contact::Now => return,
            _ if follows && is_current() => Contact::Now,
            _ => return,
        };
        self.contact = contact;
        self.access.send_modify(|view| {
            view.contact = contact;
            // Readiness may have begun in this turn, and the view may hold another history.
            if follows {
                view.records = self.replica().records().clone();
            }
        });
    }
}
