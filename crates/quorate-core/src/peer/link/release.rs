//! The end of links that neither side needs.
//!
//! A peer that has not needed a link for [`LINGER`] sends `Release`. The receiver closes the link
//! unless it needs it, and otherwise sends its own `Release` later. A peer of an earlier release
//! keeps all its links.

use std::time::Duration;

use crate::{
    effect::{CloseCode, Effect, Effects},
    group::links::Need,
    id::{GroupId, LinkId},
    peer::Peer,
    time::{Now, Time},
    wire::{Capabilities, Extension},
};

/// How long an unneeded link stays, so that an election or a short catch-up costs no handshake.
const LINGER: Duration = Duration::from_secs(5);

impl Peer {
    /// Passes the groups' needs to the links, after a change of either.
    pub(in crate::peer) fn apply_needs(&mut self, now: Time) {
        let groups = &self.groups;
        for id in self.links.routes.values() {
            let Some(link) = self.links.links.get_mut(id) else {
                continue;
            };
            let needs = |id: &GroupId| groups.get(id).map(|it| it.need(link.peer));
            let is_needed = !link.capabilities.contains(Capabilities::PLACEMENT)
                || link.proven.iter().any(|id| needs(id) != Some(Need::None));
            let release_at = link.release_at.unwrap_or(now.after(LINGER));
            link.release_at = (!is_needed).then_some(release_at);
        }
        let highest = |peer| {
            let mut highest = Need::None;
            for group in groups.values() {
                highest = highest.max(group.need(peer));
                if highest == Need::Now {
                    break;
                }
            }
            highest
        };
        self.links.set_needs(now, highest, &mut self.random);
    }

    /// Sends `Release` on the links that have been unneeded for long enough.
    pub(in crate::peer) fn release_links(&mut self, now: Time) {
        for (id, link) in &mut self.links.links {
            if link.release_at.is_some_and(|at| at <= now) {
                link.release_at = Some(Time::NEVER);
                self.extensions.push((*id, Extension::Release.encode()));
            }
        }
        self.links.refresh();
    }

    /// Closes a link that the other side has released, unless this peer needs it.
    pub(in crate::peer) fn on_release(&mut self, now: Now, link: LinkId, effects: &mut Effects) {
        if (self.links.get(link)).is_some_and(|it| it.release_at.is_some()) {
            let code = CloseCode::Idle;
            effects.extend([Effect::Mark("links.released"), Effect::Close { link, code }]);
            self.link_down(now, link, Some(code), effects);
        }
    }
}
