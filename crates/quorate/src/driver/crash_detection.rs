//! Keeps a [TCP connection](CrashDetector) from each voter to its leader, and tells the status
//! whether enough voters have one.
//!
//! A peer announces its ports on each new link, and again on all links when its connections change.
//! Every member can thus see which voters would notice a crash of the leader:
//!
//! ```text
//! CRASH_DETECTION_FRAME  IPv4 port:2  IPv6 port:2  resets:1  IP:16  each connected peer:8...
//! ```
//!
//! The IP is the only one on which the peer listens, mapped to IPv6, or else all zeros. `resets`
//! is 1 if its kernel resets the connections of a dead process. A peer is named by its [`Prefix`].

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv6Addr},
};

use bytes::Bytes;
use quorate_core::{
    GroupView, Lane, LinkId, Member, PeerId,
    limits::CONTROL_FRAME,
    unstable::{CRASH_DETECTION_FRAME, route},
};
use quorate_net::unstable::{CrashDetector, CrashPorts};

use super::Driver;

/// The start of a peer's id. Only the status relies on it.
type Prefix = [u8; 8];

/// The driver's part of crash detection.
#[derive(Debug, Default)]
pub(super) struct CrashDetection {
    /// `None` if the feature is off, or the peer has no sockets.
    detector: Option<CrashDetector>,
    /// The authenticated links.
    links: BTreeMap<LinkId, PeerId>,
    /// The links that have a TCP connection.
    connected: BTreeMap<LinkId, Prefix>,
    /// The links that lack this peer's latest announcement.
    outdated: BTreeSet<LinkId>,
    announcements: BTreeMap<PeerId, Announcement>,
}

/// The latest announcement of another peer.
#[derive(Debug)]
struct Announcement {
    link: LinkId,
    ports: CrashPorts,
    connected: Vec<Prefix>,
    /// Whether the peer has led a group in which this one votes.
    is_watched: bool,
}

impl CrashDetection {
    pub(super) fn new(detector: Option<CrashDetector>) -> Self {
        Self {
            detector,
            ..Self::default()
        }
    }

    pub(super) fn on_authenticated(&mut self, link: LinkId, peer: PeerId) {
        self.links.insert(link, peer);
        if let Some(detector) = &mut self.detector {
            detector.add_link(link);
            self.outdated.insert(link);
        }
    }

    pub(super) fn on_link_down(&mut self, link: LinkId) {
        self.on_connection(link, false);
        self.links.remove(&link);
        self.outdated.remove(&link);
        self.announcements.retain(|_, known| known.link != link);
        if let Some(detector) = &mut self.detector {
            detector.remove_link(link);
        }
    }

    pub(super) fn on_connection(&mut self, link: LinkId, is_connected: bool) {
        let has_changed = match self.links.get(&link).filter(|_| is_connected) {
            Some(peer) => self.connected.insert(link, prefix(*peer)).is_none(),
            None => self.connected.remove(&link).is_some(),
        };
        if has_changed {
            self.outdated.extend(self.links.keys());
        }
    }

    /// Handles a frame for which [`is_frame`] is true.
    fn on_frame(&mut self, link: LinkId, peer: PeerId, frame: &[u8]) {
        let [_, _, a, b, c, d, resets, ref rest @ ..] = *frame else {
            return;
        };
        let Some((ip, connected)) = rest.split_first_chunk::<16>() else {
            return;
        };
        let ip = IpAddr::from(*ip).to_canonical();
        let announcement = Announcement {
            link,
            ports: CrashPorts {
                v4: u16::from_le_bytes([a, b]),
                v6: u16::from_le_bytes([c, d]),
                fixed_ip: (!ip.is_unspecified()).then_some(ip),
                resets_at_exit: resets != 0,
            },
            connected: connected.as_chunks().0.to_vec(),
            is_watched: false,
        };
        self.announcements.insert(peer, announcement);
    }

    /// Watches the leader of a group in which this peer votes. Returns whether the voters that
    /// would notice that leader's crash are a quorum, if the group can outlive its leader.
    pub(super) fn follow(&mut self, view: &GroupView<'_>) -> Option<bool> {
        let (leader, configuration) = (view.leader?, view.configuration);
        let announcement = self.announcements.get_mut(&leader.peer);
        if let (Some(known), Some(detector)) = (announcement, &self.detector)
            && !known.is_watched
            && configuration.is_voter(view.me)
        {
            known.is_watched = true;
            detector.watch(known.link, known.ports);
        }
        // A leader of release 0.1.2 or earlier reports no tolerance, so the voters are counted too.
        let has_no_spare = matches!(view.fault_tolerance(), Some((0, _)));
        if has_no_spare || !configuration.quorum(|voter| voter != leader) {
            return None;
        }
        let me = view.me.peer;
        let notices = |voter: Member| self.has_connection(me, leader.peer, voter.peer);
        let is_linked = || self.links.values().any(|peer| *peer == leader.peer);
        let is_known =
            leader == view.me || self.announcements.contains_key(&leader.peer) || is_linked();
        is_known.then(|| configuration.quorum(notices))
    }

    /// Returns true if the leader has a connection with the voter, and the voter does not deny it.
    /// Behind a firewall, one end of a connection can outlive the other.
    fn has_connection(&self, me: PeerId, leader: PeerId, voter: PeerId) -> bool {
        let holds = |peer: PeerId, other: PeerId| {
            if peer == me {
                return Some(self.connected.values().any(|it| *it == prefix(other)));
            }
            let known = self.announcements.get(&peer)?;
            Some(known.connected.contains(&prefix(other)))
        };
        holds(leader, voter) == Some(true) && holds(voter, leader) != Some(false)
    }

    pub(super) async fn close(&mut self) {
        if let Some(detector) = &mut self.detector {
            detector.close().await;
        }
    }

    fn announcement(&self) -> Option<Bytes> {
        let ports = self.detector.as_ref()?.ports();
        let ip = match ports.fixed_ip {
            Some(IpAddr::V4(ip)) => ip.to_ipv6_mapped(),
            Some(IpAddr::V6(ip)) => ip,
            None => Ipv6Addr::UNSPECIFIED,
        };
        let mut frame = CRASH_DETECTION_FRAME.to_vec();
        frame.extend(ports.v4.to_le_bytes());
        frame.extend(ports.v6.to_le_bytes());
        frame.push(u8::from(ports.resets_at_exit));
        frame.extend(ip.octets());
        let room = (CONTROL_FRAME - frame.len()) / size_of::<Prefix>();
        frame.extend(self.connected.values().take(room).flatten());
        Some(frame.into())
    }
}

impl Driver {
    /// Sends the announcement to the links that lack it. Must follow the core's settle, which sends
    /// the proofs without which the receiver would ignore the frame.
    pub(super) fn announce_crash_detection(&mut self) {
        if self.crash_detection.outdated.is_empty() {
            return;
        }
        let Some(frame) = self.crash_detection.announcement() else {
            return;
        };
        for link in std::mem::take(&mut self.crash_detection.outdated) {
            let peer = self.crash_detection.links.get(&link);
            if peer.is_some_and(|peer| self.takes_extensions(*peer)) {
                // A link that refuses a frame is going down, which arrives as an event.
                let sent = self.transport.send(link, Lane::Control, frame.clone());
                sent.unwrap_or_default();
            }
        }
    }

    /// Handles a frame for which [`is_frame`] is true. Ignores it unless its link is the route to
    /// an authenticated peer.
    pub(super) fn on_crash_detection_frame(&mut self, link: LinkId, frame: &[u8]) {
        if let Some(&peer) = self.crash_detection.links.get(&link)
            && route(&self.peer, peer) == Some(link)
        {
            self.crash_detection.on_frame(link, peer, frame);
            self.hosts.activate_all();
        }
    }
}

/// Returns true if a frame holds an announcement. The core refuses a larger one.
pub(super) fn is_frame(lane: Lane, frame: &[u8]) -> bool {
    lane == Lane::Control
        && frame.starts_with(&CRASH_DETECTION_FRAME)
        && frame.len() <= CONTROL_FRAME
}

fn prefix(peer: PeerId) -> Prefix {
    std::array::from_fn(|at| peer.0[at])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_counts_only_while_neither_end_denies_it() {
        let [leader, voter, third] = [1, 2, 3].map(|number| PeerId([number; 32]));
        for me in [leader, voter, third] {
            for (at_leader, at_voter) in [(true, true), (true, false), (false, true)] {
                let mut detection = CrashDetection::default();
                let ends = [(leader, voter, at_leader), (voter, leader, at_voter)];
                for (number, (peer, other, is_connected)) in (0..).zip(ends) {
                    let link = LinkId(number);
                    if peer == me {
                        detection.on_authenticated(link, other);
                        detection.on_connection(link, is_connected);
                    } else {
                        let mut frame = vec![0; 23];
                        frame.extend(is_connected.then(|| prefix(other)).into_iter().flatten());
                        detection.on_frame(link, peer, &frame);
                    }
                }
                let is_claimed = detection.has_connection(me, leader, voter);
                assert_eq!(is_claimed, at_leader && at_voter, "{me}");
            }
        }
    }
}
