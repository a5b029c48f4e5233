//! Decoding of received frames, and their routing to groups.
//!
//! A malformed frame or a protocol violation closes its link and changes nothing else. A message
//! for an earlier incarnation, or for a group that is not proven on the link, is ignored, because a
//! correct peer may send one.

use bytes::Bytes;

use super::Peer;
use crate::{
    canary::Canary,
    effect::{CloseCode, Effects, Lane},
    id::{LinkId, Member},
    limits,
    time::Now,
    wire::{
        Address, Control, EntriesFrame, Envelope, Extension, MemberMessage, PlacementMessage,
        decode_bulk, decode_control_into, decode_entries_frame, is_replayed,
    },
};

impl Peer {
    /// Handles a received frame.
    pub(super) fn on_frame(
        &mut self,
        now: Now,
        link: LinkId,
        lane: Lane,
        bytes: Bytes,
        effects: &mut Effects,
    ) {
        if self.links.get(link).is_none() {
            return;
        }
        self.crash_hints.note_frame(now.time, link);
        let bytes = match self.reassemble(link, lane, bytes) {
            Ok(Some(frame)) => frame,
            Ok(None) => return,
            Err(_) => return self.refuse(now, link, CloseCode::BadFrame, effects),
        };
        let read = match lane {
            Lane::Control
                if Extension::is_frame(&bytes) && bytes.len() <= limits::CONTROL_FRAME =>
            {
                Extension::decode(&bytes).map(|message| {
                    if let Some(message) = message {
                        self.on_extension(now, link, message, effects);
                    }
                    Ok(())
                })
            }
            Lane::Control => {
                let mut messages = std::mem::take(&mut self.scratch.messages);
                let read = decode_control_into(&mut messages, &bytes)
                    .map(|()| self.on_control(now, link, bytes.len(), &mut messages, effects));
                messages.clear();
                self.scratch.messages = messages;
                read
            }
            Lane::Entries(group) => decode_entries_frame(bytes).map(|(address, frame)| {
                if address.group == group {
                    self.on_entries_frame(now, link, address, frame, effects);
                }
                Ok(())
            }),
            Lane::Bulk if is_replayed(&bytes) => {
                decode_entries_frame(bytes).map(|(address, frame)| {
                    self.on_entries_frame(now, link, address, frame, effects);
                    Ok(())
                })
            }
            Lane::Bulk => decode_bulk(bytes).map(|chunk| {
                if let Some(from) = self.sender(link, chunk.address) {
                    let id = chunk.address.group;
                    self.with_group(now, id, effects, |group, out| {
                        group.on_chunk(now, from, chunk, out);
                    });
                }
                Ok(())
            }),
        };
        match read {
            Ok(Ok(())) => {}
            Ok(Err(code)) => self.refuse(now, link, code, effects),
            Err(_) => self.refuse(now, link, CloseCode::BadFrame, effects),
        }
    }

    fn on_extension(&mut self, now: Now, link: LinkId, message: Extension, effects: &mut Effects) {
        match message {
            Extension::RoundTrip(time) => self.on_round_trip(now, link, time, effects),
            Extension::Resume(hashes) => self.on_resume(link, hashes),
            Extension::Release => self.on_release(now, link, effects),
            Extension::Ping if self.links.authenticated_mut(link).is_some() => {
                self.send_extension(link, Extension::Pong, effects);
            }
            Extension::Ping => {}
            Extension::Pong => self.on_pong(link, effects),
            Extension::Member(address, _) | Extension::Sync(address, _) => {
                if let Some(from) = self.sender(link, address) {
                    self.on_group_extension(now, from, message, effects);
                }
            }
            Extension::Tunnel(address, it) => {
                self.on_tunneled(now, (link, Lane::Control), address, it, effects);
            }
            Extension::Quiescence(it) => self.on_quiescence_message(now, link, it, effects),
            Extension::Access(it) => self.on_access_state(now, link, it, effects),
        }
    }

    /// Passes an extension message of one group to that group.
    pub(super) fn on_group_extension(
        &mut self,
        now: Now,
        from: Member,
        message: Extension,
        effects: &mut Effects,
    ) {
        match message {
            Extension::Member(address, message) => {
                let is_directory = matches!(
                    message,
                    MemberMessage::Placement(PlacementMessage::Directory(_))
                );
                self.with_group(now, address.group, effects, |group, out| {
                    group.on_member_message(now, from, address, message, out);
                });
                if is_directory {
                    self.take_relayed_progress(address.group);
                }
            }
            Extension::Sync(address, message) => {
                self.with_group(now, address.group, effects, |group, out| {
                    group.on_sync_extension(now, from, address, message, out);
                });
            }
            _ => {}
        }
    }

    fn on_entries_frame(
        &mut self,
        now: Now,
        link: LinkId,
        address: Address,
        frame: EntriesFrame,
        effects: &mut Effects,
    ) {
        let (id, Some(from)) = (address.group, self.sender(link, address)) else {
            return;
        };
        match frame {
            EntriesFrame::Released(message) => self.with_group(now, id, effects, |group, out| {
                group.on_replication(now, from, address, message, out);
            }),
            EntriesFrame::Relayed(append) => self.with_group(now, id, effects, |group, out| {
                group.on_relayed(now, from, address, append, out);
            }),
            EntriesFrame::Padding(padding) => self.with_group(now, id, effects, |group, out| {
                if group.genesis() == Some(address.genesis)
                    && let Some(raft) = &mut group.raft
                {
                    raft.on_padding(now.time, from, padding, out);
                }
            }),
            EntriesFrame::Tunneled(it) => {
                self.on_tunneled(now, (link, Lane::Entries(id)), address, it, effects);
            }
        }
    }

    /// Returns the sender of a message, if the message is for this incarnation and its group is
    /// proven on the link.
    pub(super) fn sender(&self, link: LinkId, address: Address) -> Option<Member> {
        let from = self.links.get(link)?;
        let mine = address.to == self.me.incarnation || self.planted.has(Canary::KeyIsIdentity);
        let reads = mine && !from.is_barred() && from.proven.contains(&address.group);
        let peer = from.peer;
        from.incarnation
            .filter(|_| reads)
            .map(|incarnation| Member { peer, incarnation })
    }

    fn on_control(
        &mut self,
        now: Now,
        link: LinkId,
        size: usize,
        messages: &mut Vec<Control>,
        effects: &mut Effects,
    ) -> Result<(), CloseCode> {
        for message in messages.drain(..) {
            let Some(from) = self.links.get(link) else {
                return Ok(());
            };
            let greeted = from.incarnation.is_some();
            match message {
                Control::Hello(hello) => {
                    if size > limits::CONTROL_FRAME {
                        return Err(CloseCode::TooLarge);
                    }
                    let greeting = self.links.on_hello(link, hello, &self.keys)?;
                    self.greeted(now, link, &greeting, effects);
                    self.look_around(now, effects);
                }
                Control::Disowned(known) => {
                    self.on_disowned(now, link, known, effects)?;
                    if self.boots.ended {
                        return Ok(());
                    }
                }
                Control::Taken => self.on_taken(link)?,
                Control::Prove(proof) => {
                    let greeting = self.links.on_prove(link, proof, &self.keys)?;
                    self.greeted(now, link, &greeting, effects);
                }
                Control::Group(Envelope { address, message }) => {
                    if !greeted {
                        return Err(CloseCode::Misbehaved);
                    }
                    if let Some(from) = self.sender(link, address)
                        && !self.is_unlisted_join(address.group, &message)
                    {
                        self.boots.is_talked_to(from);
                        self.take_boot(now, address.group, from, effects);
                        if self.absorb_ack(now.time, from, address, &message) {
                            continue;
                        }
                        self.with_group(now, address.group, effects, |group, out| {
                            group.on_message(now, from, address, message, out);
                        });
                    }
                }
            }
        }
        Ok(())
    }
}
