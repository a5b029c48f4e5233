//! The frames of tunnels: wrapping them, passing them on and unwrapping them.
//!
//! [`crate::group::tunnel`] decides who may use a tunnel. A voter passes a frame on without reading
//! it and without waking its group. An inner frame that cannot be decoded is dropped, because the
//! voter's link must not close for another peer's bytes.

use bytes::Bytes;

use super::Peer;
use crate::{
    access::Progress,
    effect::{Effects, Lane},
    id::{GenesisId, GroupId, LinkId, Member, PeerId},
    limits,
    time::Now,
    wire::{
        Address, Capabilities, Control, Envelope, Extension, Origin, Tunneled, decode_control,
        decode_replication, encode_control, encode_replication, encode_tunneled,
    },
};

impl Peer {
    /// Takes a group's outputs for the other ends of its tunnels, and sends them to the voters.
    pub(super) fn flush_tunnels(&mut self, id: GroupId, effects: &mut Effects) {
        let Some(group) = self.groups.get(&id).filter(|it| !it.tunnels.is_empty()) else {
            return;
        };
        let (out, mut frames) = (&mut self.out, Vec::new());
        let is_far = |to: Member| group.tunnels.via(to).is_some();
        let address = |to: Member, history: Option<GenesisId>| Address {
            group: id,
            genesis: history.or(group.genesis()).unwrap_or(GenesisId([0; 16])),
            to: to.incarnation,
        };
        for (to, history, message) in out.messages.extract_if(.., |it| is_far(it.0)) {
            let address = address(to, history);
            let message = Control::Group(Envelope { address, message });
            encode_control(&[message], |it| frames.push((to, Lane::Control, it)));
        }
        for (to, message) in out.member_messages.extract_if(.., |it| is_far(it.0)) {
            let frame = Extension::Member(address(to, None), message).encode();
            frames.push((to, Lane::Control, frame));
        }
        for (to, message) in out.sync_messages.extract_if(.., |it| is_far(it.0)) {
            let frame = Extension::Sync(address(to, None), message).encode();
            frames.push((to, Lane::Control, frame));
        }
        for (to, message) in out.frames.extract_if(.., |it| is_far(it.0)) {
            let frame = encode_replication(&address(to, None), &message);
            frames.push((to, Lane::Entries(id), frame));
        }
        let routed = |it: (Member, Lane, Bytes)| Some((group.tunnels.via(it.0)?, it));
        for (via, (remote, lane, frame)) in Vec::from_iter(frames.into_iter().filter_map(routed)) {
            if self.admits_tunnel(id, remote.peer) {
                let origin = None;
                let tunneled = Tunneled {
                    remote,
                    origin,
                    frame,
                };
                self.send_tunneled(id, via, lane, tunneled, effects);
            }
        }
    }

    fn send_tunneled(
        &mut self,
        group: GroupId,
        to: Member,
        lane: Lane,
        tunneled: Tunneled,
        effects: &mut Effects,
    ) {
        let shared = self.capabilities(to.peer).unwrap_or_default();
        let link = self.links.to(to, group);
        let Some(link) = link.filter(|_| shared.contains(Capabilities::REPLICATION_TREE)) else {
            return;
        };
        let address = Address {
            group,
            genesis: GenesisId([0; 16]),
            to: to.incarnation,
        };
        if lane == Lane::Control {
            let frame = Extension::Tunnel(address, tunneled).encode();
            let fits = frame.len() <= limits::CONTROL_FRAME;
            self.extensions.extend(fits.then_some((link, frame)));
        } else {
            let frame = encode_tunneled(&address, &tunneled);
            if frame.len() <= limits::ENTRIES_FRAME {
                self.fragments.send(link, lane, address, frame, effects);
            }
        }
    }

    /// Handles a frame of a tunnel that has arrived on `lane`.
    pub(super) fn on_tunneled(
        &mut self,
        now: Now,
        (link, lane): (LinkId, Lane),
        address: Address,
        tunneled: Tunneled,
        effects: &mut Effects,
    ) {
        let (id, remote) = (address.group, tunneled.remote);
        let Some(sender) = self.sender(link, address) else {
            return;
        };
        let Some(origin) = tunneled.origin else {
            let group = self.groups.get(&id);
            let Some(is_trusted) = group.and_then(|it| it.passes_on(sender, remote)) else {
                return;
            };
            let capabilities = self.capabilities(sender.peer).unwrap_or_default();
            let round_trip = self.links.get(link).map(|it| it.round_trip.get());
            let known = self.keys.admissions.get(&id).map(|it| &it.others);
            let admission = known.and_then(|it| it.get(&sender.peer).copied());
            let tunneled = Tunneled {
                remote: sender,
                origin: Some(Origin {
                    capabilities,
                    is_trusted,
                    admission: admission.unwrap_or_default(),
                    round_trip: round_trip.unwrap_or_default(),
                }),
                frame: tunneled.frame,
            };
            return self.send_tunneled(id, remote, lane, tunneled, effects);
        };
        let mut is_accepted = false;
        if self.admits_tunnel(id, remote.peer) {
            self.with_group(now, id, effects, |group, out| {
                is_accepted = group.accepts_tunneled(now.time, (remote, sender), origin, out);
            });
        }
        if is_accepted {
            if origin.admission != Progress::default() {
                self.note_progress(now, id, remote.peer, origin.admission, effects);
            }
            self.on_inner_frame(now, (id, remote), lane, tunneled.frame, effects);
        }
    }

    fn on_inner_frame(
        &mut self,
        now: Now,
        (id, from): (GroupId, Member),
        lane: Lane,
        frame: Bytes,
        effects: &mut Effects,
    ) {
        let me = self.me.incarnation;
        let is_mine = |address: Address| (address.group, address.to) == (id, me);
        if lane != Lane::Control {
            if let Some((address, it)) = decode_replication(frame).ok().filter(|it| is_mine(it.0)) {
                self.with_group(now, id, effects, |group, out| {
                    group.on_replication(now, from, address, it, out);
                });
            }
        } else if Extension::is_frame(&frame) {
            if let Ok(Some(it @ (Extension::Member(address, _) | Extension::Sync(address, _)))) =
                Extension::decode(&frame)
                && is_mine(address)
            {
                self.on_group_extension(now, from, it, effects);
            }
        } else if let Some(Control::Group(Envelope { address, message })) =
            decode_control(&frame).ok().and_then(|mut it| it.pop())
            && is_mine(address)
            && !self.is_unlisted_join(id, &message)
        {
            self.with_group(now, id, effects, |group, out| {
                group.on_message(now, from, address, message, out);
            });
        }
    }

    /// Returns true if the group's admission allows a tunnel to `peer`. The voter's own check is
    /// not enough, because it may not have applied a revocation yet. A learner's policy may be too
    /// old to list its leader, so a learner refuses only a revoked one.
    fn admits_tunnel(&self, id: GroupId, peer: PeerId) -> bool {
        let raft = self.groups.get(&id).and_then(|it| it.raft.as_ref());
        let leads = raft.is_some_and(|it| it.is_leader());
        self.keys.admissions.get(&id).is_none_or(|it| match leads {
            true => it.is_listed(peer),
            false => !it.admission.policy.revoked.contains_key(&peer),
        })
    }
}
