//! The closing of links that neither side needs.
//!
//! A peer that has not needed a link for [`LINGER`] sends the message `Release`. If the receiver
//! does not need the link either, it closes the link. Otherwise the link stays open until the
//! receiver sends its own `Release`.
//!
//! An older peer without [`Capabilities::PLACEMENT`] does not know the message, so a link to such a
//! peer always counts as needed.

use std::time::Duration;

use crate::{
    effect::{CloseCode, Effect, Effects},
    group::{Group, links::Need},
    id::{GroupId, LinkId},
    peer::Peer,
    time::{Now, Time},
    wire::{Capabilities, Extension},
};

/// How long an unneeded link stays, so that an election or a short catch-up costs no handshake.
const LINGER: Duration = Duration::from_secs(5);

/// Whether this peer needs a link.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) enum LinkUse {
    Needed,
    /// No group needs the link, but the other side does not know that yet.
    Lingering {
        until: Time,
    },
    /// No group needs the link, and `Release` has been sent.
    Released,
}

impl LinkUse {
    /// Returns the time at which `Release` must be sent, if any.
    pub(super) fn deadline(self) -> Option<Time> {
        match self {
            Self::Lingering { until } => Some(until),
            Self::Needed | Self::Released => None,
        }
    }
}

impl Peer {
    /// Passes the groups' needs to the links, after a change of either.
    pub(in crate::peer) fn apply_needs(&mut self, now: Time) {
        let groups = &self.groups;
        for id in self.links.routes.values() {
            let Some(link) = self.links.links.get_mut(id) else {
                continue;
            };
            let need_of = |id: &GroupId| groups.get(id).map(|group| group.need(link.peer));
            let is_needed = !link.capabilities.contains(Capabilities::PLACEMENT)
                || link.proven.iter().any(|id| need_of(id) != Some(Need::None));
            if is_needed {
                link.usage = LinkUse::Needed;
            } else if link.usage == LinkUse::Needed {
                let until = now.after(LINGER);
                link.usage = LinkUse::Lingering { until };
            }
        }
        let highest_need = |peer| {
            let mut highest = Need::None;
            for group in groups.values() {
                highest = highest.max(group.need(peer));
                if highest == Need::Now {
                    break;
                }
            }
            highest
        };
        self.links.has_leaders = groups.values().all(|group| group.leader().is_some());
        if self.links.links.is_empty() && groups.values().any(Group::seeks_history) {
            self.links.skip_dial_delay(now);
        }
        self.links.set_needs(now, highest_need, &mut self.random);
    }

    /// Sends `Release` on the links that have been unneeded for long enough.
    pub(in crate::peer) fn release_links(&mut self, now: Time) {
        for (id, link) in &mut self.links.links {
            if link.usage.deadline().is_some_and(|due| due <= now) {
                link.usage = LinkUse::Released;
                self.extensions.push((*id, Extension::Release.encode()));
            }
        }
        self.links.refresh();
    }

    /// Closes a link that the other side has released, unless this peer needs it.
    pub(in crate::peer) fn on_release(&mut self, now: Now, link: LinkId, effects: &mut Effects) {
        let usage = self.links.get(link).map(|link| link.usage);
        if matches!(usage, Some(LinkUse::Lingering { .. } | LinkUse::Released)) {
            let code = CloseCode::Idle;
            effects.extend([Effect::Mark("links.released"), Effect::Close { link, code }]);
            self.link_down(now, link, Some(code), effects);
        }
    }
}
