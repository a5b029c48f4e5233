//! Conversion of a group's outputs into effects.
//!
//! A call into a group leaves its outputs in [`crate::outbox::Outbox`]. They become effects at
//! once, in a fixed order of kinds. Small messages instead wait on their link until the peer
//! settles, so that the messages of all groups share frames.

use crate::{
    disk_op::DiskOp,
    effect::{Effect, Effects, Lane},
    event::Event,
    id::{GenesisId, GroupId, Member},
    limits::OUTLINE_BYTES,
    state_op::Part,
    wire::{
        Address, BulkChunk, Capabilities, Control, Encoder, Envelope, Extension, Message,
        Replication, encode_control_in, into_bulk_frame,
    },
};

use super::Peer;

impl Peer {
    /// Sends the small messages that wait on the links.
    pub(super) fn flush_control(&mut self, effects: &mut Effects) {
        if self.links.has_queued() {
            self.flush_outboxes(effects);
        }
        move_all(&mut self.extensions, effects, |(link, frame)| {
            Effect::Send {
                link,
                lane: Lane::Control,
                frame,
            }
        });
    }

    fn flush_outboxes(&mut self, effects: &mut Effects) {
        let mut room = self.scratch.take_bytes();
        self.links.empty_outboxes(|link, messages| {
            encode_control_in(&mut room, messages, |frame| {
                effects.push(Effect::Send {
                    link,
                    lane: Lane::Control,
                    frame,
                });
            });
        });
        self.scratch.give_bytes(room);
    }

    /// Turns the outputs of one group into effects.
    pub(super) fn flush(
        &mut self,
        group: GroupId,
        genesis: Option<GenesisId>,
        effects: &mut Effects,
    ) {
        let out = &mut self.out;
        move_all(&mut out.marks, effects, Effect::Mark);
        move_all(&mut out.disk, effects, |(id, write)| {
            self.writing.push_back((id, group));
            Effect::Disk(DiskOp { id, group, write })
        });
        move_all(&mut out.state, effects, |op| Effect::State { group, op });
        let has_extensions = !(out.member_messages.is_empty() && out.sync_messages.is_empty());
        let has_messages = has_extensions || !out.messages.is_empty();
        let has_frames = !(out.frames.is_empty() && out.relayed.is_empty());
        if has_messages || has_frames || !out.chunks.is_empty() {
            self.flush_tunnels(group, effects);
            self.address_all(group, genesis, effects);
        }
        if !self.out.padding.is_empty() {
            self.send_padding(group, genesis, effects);
        }
        let out = &mut self.out;
        move_all(&mut out.replies, effects, |(request, reply)| {
            Effect::Reply { request, reply }
        });
        move_all(&mut out.events, effects, |event| {
            Effect::Event(Event::Group { group, event })
        });
    }

    /// Sends padding whole, because a receiver would be spared the fragments that it knows.
    fn send_padding(&mut self, group: GroupId, genesis: Option<GenesisId>, effects: &mut Effects) {
        for (to, padding) in self.out.padding.drain(..) {
            let understands = |link: &_| self.links.has(*link, Capabilities::TAKEOVER);
            let link = self.links.to(to, group).filter(understands);
            if let Some((link, genesis)) = link.zip(genesis) {
                let to = to.incarnation;
                let frame = padding.encode(&Address { group, genesis, to });
                let lane = Lane::Entries(group);
                effects.push(Effect::Send { link, lane, frame });
            }
        }
    }

    /// Addresses a group's messages, frames and chunks, and puts them on their links.
    fn address_all(&mut self, group: GroupId, genesis: Option<GenesisId>, effects: &mut Effects) {
        let out = &mut self.out;
        let none = GenesisId([0; 16]);
        let address = |to: Member, genesis: Option<GenesisId>| Address {
            group,
            genesis: genesis.unwrap_or(none),
            to: to.incarnation,
        };
        for (to, history, mut message) in out.messages.drain(..) {
            if let Message::Fetch {
                part: Part::Outline { .. },
                max_bytes,
                ..
            } = &mut message
                && let Some(link) = self.links.to(to, group).and_then(|it| self.links.get(it))
                && !link.capabilities.contains(Capabilities::SKETCH)
            {
                // `SKETCH_BYTES` would ask for a sketch, which this provider does not know.
                *max_bytes = OUTLINE_BYTES;
            }
            self.links.say(to, group, || {
                let address = address(to, history.or(genesis));
                Control::Group(Envelope { address, message })
            });
        }
        let members = out.member_messages.drain(..);
        let members = members.map(|(to, it)| (to, Extension::Member(address(to, genesis), it)));
        let syncs = out.sync_messages.drain(..);
        let syncs = syncs.map(|(to, it)| (to, Extension::Sync(address(to, genesis), it)));
        for (to, message) in members.chain(syncs) {
            let understands = |link: &_| self.links.has(*link, message.requires());
            if let Some(link) = self.links.to(to, group).filter(understands) {
                self.extensions.push((link, message.encode()));
            }
        }
        if !(out.frames.is_empty() && out.relayed.is_empty()) {
            let mut encoder = Encoder::with_room(self.scratch.take_bytes());
            let lane = Lane::Entries(group);
            for (to, message) in out.frames.drain(..) {
                if let Some(link) = self.links.to(to, group) {
                    let address = address(to, genesis);
                    let is_bulk = matches!(message, Replication::Replayed(_))
                        && self.links.has(link, Capabilities::REPLAY);
                    let lane = if is_bulk { Lane::Bulk } else { lane };
                    let frame = encoder.encode(&address, message);
                    self.fragments.send(link, lane, address, frame, effects);
                }
            }
            for (to, append) in out.relayed.drain(..) {
                if let Some(link) = self.links.to(to, group) {
                    let address = address(to, genesis);
                    let frame = encoder.relayed(&address, append);
                    self.fragments.send(link, lane, address, frame, effects);
                }
            }
            self.scratch.give_bytes(encoder.into_room());
        }
        for chunk in out.chunks.drain(..) {
            if let Some(link) = self.links.to(chunk.to, group) {
                let address = address(chunk.to, genesis);
                let frame = into_bulk_frame(BulkChunk {
                    address,
                    session: chunk.session,
                    fetch: chunk.fetch,
                    anchor: chunk.anchor,
                    chunk: chunk.chunk,
                });
                self.fragments
                    .send(link, Lane::Bulk, address, frame, effects);
            }
        }
    }
}

/// Moves outputs to `effects`. Most lists are empty after most calls.
#[inline]
fn move_all<T>(pending: &mut Vec<T>, effects: &mut Effects, effect: impl FnMut(T) -> Effect) {
    if !pending.is_empty() {
        effects.extend(pending.drain(..).map(effect));
    }
}
