//! Exchanges the [roster](crate::data_dir::Roster) on each new link, in one frame.
//!
//! The frame is [`ROSTER_FRAME`] and as many of the roster's lines as fit. The addresses of the
//! absent peers that the receiver may need follow as an introduction.

use std::collections::BTreeSet;

use quorate_core::{
    Lane, LinkId, PeerId,
    limits::CONTROL_FRAME,
    unstable::{ROSTER_FRAME, newer_voters},
    wire::Capabilities,
};

use super::Driver;
use crate::{base::clock::Clock, data_dir::Roster};

impl Driver {
    /// Sends the roster to the links that lack it. Must follow the core's settle, which sends the
    /// proofs without which the receiver would ignore the frame.
    pub(super) fn share_roster(&mut self) {
        let links = self.discovery.peer_exchange.take_links_without_roster();
        if links.is_empty() {
            return;
        }
        let now = Clock::date(self.now);
        let (mut voters, mut absent) = (BTreeSet::new(), BTreeSet::new());
        for view in self.hosts.keys().filter_map(|group| self.peer.view(*group)) {
            let newest = newer_voters(&view).unwrap_or(view.configuration);
            let peers = Vec::from_iter(newest.all_voters().iter().map(|voter| voter.peer));
            absent.extend(peers.iter().filter(|_| view.leader.is_none()));
            voters.extend(peers);
        }
        let exchange = &mut self.discovery.peer_exchange;
        exchange.roster_mut().make_room(&voters, now);
        absent.extend(exchange.roster().expected(now));
        let addresses = exchange.absent_addresses(absent);
        let own = (exchange.leaves()).then(|| Roster::leaver_line(self.peer.me().peer, now));
        let frame = frame_of(own.into_iter().chain(exchange.roster().lines(&voters, now)));
        for (link, peer) in links {
            if !addresses.is_empty() {
                self.transport.introduce(link, &addresses);
            }
            if frame.len() > ROSTER_FRAME.len() && self.takes_extensions(peer) {
                // A link that refuses a frame is going down, which arrives as an event.
                let sent = self
                    .transport
                    .send(link, Lane::Control, frame.clone().into());
                sent.unwrap_or_default();
            }
        }
    }

    /// Handles a frame for which [`is_frame`] is true. Ignores it unless the link is authenticated.
    pub(super) fn on_roster_frame(&mut self, link: LinkId, frame: &[u8]) {
        let exchange = &mut self.discovery.peer_exchange;
        let lines = frame.strip_prefix(&ROSTER_FRAME).map(str::from_utf8);
        if let Some(Ok(lines)) = lines.filter(|_| exchange.proven_peer(link).is_some()) {
            let (me, now) = (self.peer.me().peer, Clock::date(self.now));
            exchange.roster_mut().merge(lines, me, now);
        }
    }

    /// Returns false for a peer of release 0.1.0, which would close the link.
    pub(super) fn takes_extensions(&self, peer: PeerId) -> bool {
        let capabilities = self.peer.capabilities(peer);
        capabilities.is_some_and(|shared| shared.contains(Capabilities::MEMBERSHIP))
    }
}

/// Returns true if a frame holds a roster. The core refuses a larger one.
pub(super) fn is_frame(lane: Lane, frame: &[u8]) -> bool {
    lane == Lane::Control && frame.starts_with(&ROSTER_FRAME) && frame.len() <= CONTROL_FRAME
}

fn frame_of(lines: impl Iterator<Item = String>) -> Vec<u8> {
    let mut frame = ROSTER_FRAME.to_vec();
    for line in lines {
        if frame.len() + line.len() > CONTROL_FRAME {
            break;
        }
        frame.extend_from_slice(line.as_bytes());
    }
    frame
}
