//! Faults that make a peer send corrupt frames and wrong chunks.
//!
//! Voters are trusted not to lie about the log, but no bytes may crash, block or corrupt a peer. A
//! hostile peer therefore sends undecodable frames, wrong snapshot chunks and wrong delegated
//! entries. If a corrupted frame still decodes as another message, it is delivered only to a
//! throwaway clone of the receiver. That clone must keep running within its limits, with its groups
//! and its other links.
//!
//! A peer may close a link or set a provider aside only if the other side was hostile.

use bytes::Bytes;
use quorate_core::{
    Body, CloseCode, Effect, Event, GroupEvent, Input, Lane, LinkId, Now, Peer, PeerInput,
    PeerOutput, Refusal,
    unstable::decode_relayed,
    wire::{
        BulkChunk, Replication, decode_bulk, decode_control, decode_replication, encode_bulk,
        encode_replication,
    },
};

use crate::{
    check::bounds,
    env::network::{Sent, is_said_once},
    util::{rng::Rng, text::text},
    world::{World, turn::IDLE_TURNS},
};

/// The maximum number of random bytes in a corrupted frame.
const NONSENSE: u64 = 2_048;

/// How a hostile peer corrupts what it sends.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Hostile {
    /// The rate of corrupted frames, in parts per million.
    pub(crate) garbles: u32,
    /// The rate of wrong chunks and wrong delegated entries, in parts per million.
    pub(crate) lies: u32,
    /// Whether the peer has ever been hostile.
    pub(crate) was: bool,
}

impl Hostile {
    /// Starts to corrupt frames, at a rate of `chance` parts per million.
    pub(crate) fn garble(&mut self, chance: u32) {
        (self.garbles, self.was) = (chance, true);
    }

    /// Starts to send wrong chunks and entries, at a rate of `chance` parts per million.
    pub(crate) fn lie(&mut self, chance: u32) {
        (self.lies, self.was) = (chance, true);
    }

    /// Ends the fault. Frames in flight still arrive.
    pub(crate) fn end(&mut self) {
        (self.garbles, self.lies) = (0, 0);
    }

    /// Corrupts an outgoing frame at the configured rates.
    fn alter(self, lane: Lane, frame: Bytes, rng: &mut Rng) -> Altered {
        if lane != Lane::Control
            && let Some(lie) = other_entries(&frame, self.lies, rng)
        {
            return Altered::Goes(lie);
        }
        if lane == Lane::Bulk && rng.chance(self.lies) {
            return Altered::Goes(lie(&frame, rng).unwrap_or(frame));
        }
        if !rng.chance(self.garbles) {
            return Altered::Goes(frame);
        }
        let garbled = garble(&frame, rng);
        let readable = match lane {
            Lane::Control => decode_control(&garbled).is_ok(),
            Lane::Entries(_) => decode_relayed(garbled.clone()).is_ok(),
            // Any chunk may arrive, because the receiver verifies it.
            Lane::Bulk => false,
        };
        match readable {
            true => Altered::Readable(garbled),
            false => Altered::Goes(garbled),
        }
    }
}

/// The result of corrupting a frame.
#[derive(Clone, PartialEq, Eq, Debug)]
enum Altered {
    /// A frame that is sent.
    Goes(Bytes),
    /// A frame that decodes as another message, and must not be delivered.
    Readable(Bytes),
}

/// Corrupts a frame in a random way.
fn garble(frame: &[u8], rng: &mut Rng) -> Bytes {
    let mut bytes = frame.to_vec();
    match rng.below(8) {
        0 => bytes.truncate(rng.index(bytes.len().max(1))),
        1 => bytes.extend(nonsense(rng)),
        2 => bytes = nonsense(rng).collect(),
        3 => bytes.clear(),
        // A huge length prefix.
        4 => {
            let at = rng.index(bytes.len().max(1));
            let most = [0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x7f];
            bytes.splice(at..at, most);
        }
        5 => flip(&mut bytes, rng),
        _ => exaggerate(&mut bytes, rng),
    }
    bytes.into()
}

/// Replaces a number with an extreme one.
fn exaggerate(bytes: &mut Vec<u8>, rng: &mut Rng) {
    let from = rng.index(bytes.len().max(1));
    let length = bytes.iter().skip(from).position(|byte| *byte < 0x80);
    let to = length.map_or(bytes.len(), |length| from + length + 1);
    // Messages encode numbers as varints.
    let mut most = [0xff; 10];
    (most[0], most[9]) = (0xff - rng.below(4) as u8, 1);
    bytes.splice(from..to, most);
}

/// Returns the frame with a wrong chunk, or `None` if it is not a chunk.
fn lie(frame: &Bytes, rng: &mut Rng) -> Option<Bytes> {
    let sent = decode_bulk(frame.clone()).ok()?;
    let mut chunk = sent.chunk.to_vec();
    match rng.below(4) {
        0 => chunk.truncate(rng.index(chunk.len().max(1))),
        1 => chunk.extend(nonsense(rng)),
        2 => chunk = nonsense(rng).collect(),
        _ => flip(&mut chunk, rng),
    }
    let chunk = chunk.into();
    Some(encode_bulk(&BulkChunk { chunk, ..sent }))
}

/// Corrupts delegated entries with probability `chance`. Returns `None` for other frames.
fn other_entries(frame: &Bytes, chance: u32, rng: &mut Rng) -> Option<Bytes> {
    let Ok((address, Replication::Replayed(mut sent))) = decode_replication(frame.clone()) else {
        return None;
    };
    if sent.entries.is_empty() || !rng.chance(chance) {
        return None;
    }
    let mut entries = sent.entries.to_vec();
    let at = rng.index(entries.len());
    match rng.coin() {
        true => entries[at].body = Body::Command(nonsense(rng).collect()),
        false => drop(entries.remove(at)),
    }
    sent.entries = entries.into();
    Some(encode_replication(&address, &Replication::Replayed(sent)))
}

fn nonsense(rng: &mut Rng) -> impl Iterator<Item = u8> + '_ {
    let length = rng.scaled(1, NONSENSE);
    (0..length).map(|_| rng.below(256) as u8)
}

/// Flips one bit.
fn flip(bytes: &mut [u8], rng: &mut Rng) {
    let at = rng.index(bytes.len().max(1));
    if let Some(byte) = bytes.get_mut(at) {
        *byte ^= 1 << rng.below(8);
    }
}

/// Returns the violation, if any, that a frame on `link` has caused between `before` and `after`.
fn harm(
    before: &Peer,
    link: LinkId,
    now: Now,
    mut after: Peer,
    effects: &[Effect],
    is_anothers: impl Fn(LinkId) -> bool,
) -> Option<(&'static str, String)> {
    for effect in effects {
        match effect {
            // A leader that states another hash of its entries lies about the log. The learner
            // cannot tell that from a wrong log of its own, and must stop.
            Effect::Mark("tree.check_failed") => return None,
            Effect::Close { link: other, code } if is_anothers(*other) && code.blames() => {
                let detail = text!(
                    "a frame on {} makes the peer close {}: {}",
                    link,
                    other,
                    code
                );
                return Some(("blames-the-guilty", detail));
            }
            Effect::Event(Event::Group {
                event: GroupEvent::Poisoned { .. },
                ..
            }) => {
                let detail = text!("a frame on {} poisons a group", link);
                return Some(("bytes-poison-nothing", detail));
            }
            _ => {}
        }
    }
    for group in before.groups() {
        let held = before.view(group).map_or(0, |view| view.uncommitted_bytes);
        let found = after.view(group).map(|view| bounds::judge(&view, held));
        if let Some(Err(found)) = found {
            return Some(found.parts());
        }
    }
    // The frame must not leave the peer with a timer that fires without end.
    for _ in 0..=IDLE_TURNS {
        after.deadline().filter(|due| *due <= now.time)?;
        let mut done = PeerOutput::default();
        after.handle(now, Input::Wake, &mut done);
        after.handle(now, PeerInput::Settle, &mut done);
        if !done.effects.is_empty() {
            return None;
        }
    }
    let detail = text!(
        "after a frame on {}, the peer's timer fires without end",
        link
    );
    Some(("a-wake-is-used", detail))
}

impl World {
    /// Returns a frame after any corruption by its sender, or `None` if the frame is dropped.
    pub(crate) fn as_sent(
        &mut self,
        number: usize,
        link: u64,
        side: usize,
        lane: Lane,
        frame: Bytes,
    ) -> Option<Sent> {
        let node = &mut self.nodes[number];
        let hostile = node.hostile;
        if hostile.garbles == 0 && hostile.lies == 0 {
            let garbled = false;
            return Some(Sent { frame, garbled });
        }
        if lane == Lane::Control {
            self.eavesdrop(link, side, &frame);
        }
        let node = &mut self.nodes[number];
        let sent = match hostile.alter(lane, frame.clone(), &mut node.rng.hostile) {
            Altered::Goes(sent) => sent,
            Altered::Readable(other) => {
                self.try_out(link, side, lane, other);
                // Dropping the frame is a loss, which QUIC rules out on an open link. A frame that
                // is never resent is therefore delivered intact.
                if !is_said_once(lane, &frame) {
                    return None;
                }
                frame.clone()
            }
        };
        let garbled = sent != frame;
        match lane {
            _ if !garbled => {}
            Lane::Bulk => self.mark("hostile: a chunk is another"),
            _ => self.mark("hostile: a frame is garbled"),
        }
        let frame = sent;
        Some(Sent { frame, garbled })
    }

    /// Delivers a frame to a clone of the peer at the other end of a link.
    fn try_out(&mut self, link: u64, side: usize, lane: Lane, bytes: Bytes) {
        let Some(end) = self.network.end(link, 1 - side) else {
            return;
        };
        let at = self.at;
        let from = self.network.far_end(link, 1 - side);
        let (Some(link), Some(living)) = (end.id, self.nodes[end.node].living(end.process)) else {
            return;
        };
        let now = living.clock.now(at);
        let mut peer = living.peer.clone();
        let mut output = PeerOutput::default();
        peer.handle(now, Input::Frame { link, lane, bytes }, &mut output);
        peer.handle(now, PeerInput::Settle, &mut output);
        // The sender may have two links to the peer, and may lose both.
        let (links, network) = (&living.links, &self.network);
        let is_anothers = |other: LinkId| {
            let end = links.get(&other).copied();
            end.and_then(|(link, side)| network.far_end(link, side)) != from
        };
        let harm = harm(&living.peer, link, now, peer, &output.effects, is_anothers);
        self.mark("hostile: another message is survived");
        if let Some((invariant, detail)) = harm {
            self.found_at(end.node, invariant, detail);
        }
    }

    /// Checks that a peer closes a link only for a good reason.
    pub(crate) fn judge_close(&mut self, number: usize, link: LinkId, code: CloseCode) {
        let process = self.nodes[number].process.as_ref();
        let end = process.and_then(|process| process.links.get(&link).copied());
        let far = end.and_then(|(link, side)| self.network.far_end(link, side));
        let (true, Some(far)) = (code.blames(), far) else {
            return;
        };
        self.mark("hostile: a link is closed for it");
        // A lost or duplicated `Hello` is blamed on its sender too, because QUIC causes neither.
        let weather = code == CloseCode::Misbehaved && self.network.was_foul();
        if !self.nodes[far].hostile.was && !weather {
            let detail = text!("the link to the correct peer {far} is closed: {}", code);
            self.found_at(number, "blames-the-guilty", detail);
        }
    }

    /// Checks that a peer sets only a hostile provider aside.
    pub(crate) fn judge_blame(&mut self, number: usize, event: &Event) {
        if let Event::Group {
            event:
                GroupEvent::ProviderSetAside {
                    peer,
                    reason: Refusal::WrongChunk,
                },
            ..
        } = event
            && let Some(far) = self.numbers.get(peer).copied()
        {
            self.mark("hostile: a provider is set aside for it");
            if !self.nodes[far].hostile.was {
                let detail = format!("provider {far} is blamed, but sent no wrong chunk");
                self.found_at(number, "blames-the-guilty", detail);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::{
        Bootstrap, Cursor, GenesisId, GroupId, Incarnation, Lineage, NetworkId, PeerConfig, PeerId,
        Planted, Recovered, SessionId, Time, Wall,
        wire::{Address, Control, Malformed, Proof, encode_control},
    };

    use super::*;
    use crate::{Keep, Scenario, Storage, util::rng::MILLION};

    fn chunk() -> Bytes {
        encode_bulk(&BulkChunk {
            address: Address {
                group: GroupId([1; 16]),
                genesis: GenesisId([2; 16]),
                to: Incarnation(3),
            },
            session: SessionId(4),
            fetch: 5,
            anchor: Cursor::ZERO,
            chunk: vec![6; 300].into(),
        })
    }

    #[test]
    fn a_lie_is_a_chunk_of_the_same_fetch_with_other_bytes() -> Result<(), Malformed> {
        let mut rng = Rng::new(1, "hostile", 0);
        let honest = decode_bulk(chunk())?;
        for _ in 0..200 {
            let lie = decode_bulk(lie(&chunk(), &mut rng).unwrap())?;
            assert_eq!((lie.session, lie.fetch), (honest.session, honest.fetch));
            assert_ne!(lie.chunk, honest.chunk);
        }
        Ok(())
    }

    #[test]
    fn a_garbled_control_frame_is_sent_only_if_it_does_not_decode() {
        let mut rng = Rng::new(1, "hostile", 0);
        let all = Hostile {
            garbles: MILLION,
            ..Hostile::default()
        };
        let mut arrived = 0;
        for _ in 0..500 {
            let sent = all.alter(Lane::Control, Bytes::from_static(b"\x01\x02"), &mut rng);
            if let Altered::Goes(sent) = sent {
                assert!(decode_control(&sent).is_err());
                arrived += 1;
            }
        }
        assert!(arrived > 300, "{arrived}");
        let none = Hostile::default();
        let same = none.alter(Lane::Bulk, chunk(), &mut rng);
        assert_eq!(same, Altered::Goes(chunk()));
    }

    /// A proof is sent once per link. If it were dropped while the link stays open, the two peers
    /// would never share the group.
    #[test]
    fn a_proof_whose_garbled_form_decodes_is_delivered_intact() {
        let scenario = Scenario::calm(1, Storage::Memory, &[Bootstrap::Alone]);
        let mut world = World::new(scenario, Keep::Nothing);
        world.nodes[0].hostile.garble(MILLION);
        let proof = Control::Prove(Proof {
            label: [1; 8],
            proof: [2; 32],
        });
        let mut frame = Bytes::new();
        encode_control(&[proof], |encoded| frame = encoded);
        let mut intact = 0;
        for _ in 0..200 {
            let sent = world.as_sent(0, 0, 0, Lane::Control, frame.clone());
            let sent = sent.expect("a proof is never dropped");
            if decode_control(&sent.frame).is_ok() {
                assert_eq!(sent.frame, frame);
                intact += 1;
            }
        }
        assert!(intact > 0, "no garbled form decoded");
    }

    #[test]
    fn harm_to_other_links_and_to_groups_is_seen() {
        let config = PeerConfig {
            peer: PeerId([1; 32]),
            network: NetworkId::from_name("test"),
            seed: 1,
            planted: Planted::default(),
        };
        let recovered = Recovered {
            incarnation: Incarnation(1),
            lineage: Lineage::from_parts(1, vec![1], false).unwrap(),
            restarted: false,
            remembered: Vec::new(),
            succeeds: false,
            groups: Vec::new(),
        };
        let peer = Peer::new(config, recovered);
        let now = Now {
            time: Time(1),
            wall: Wall(1),
        };
        let closes = |link, code| Effect::Close { link, code };
        let poisons = Effect::Event(Event::Group {
            group: GroupId([1; 16]),
            event: GroupEvent::Poisoned { reason: "bytes" },
        });
        let found = |effect| {
            let harm = harm(&peer, LinkId(1), now, peer.clone(), &[effect], |link| {
                link != LinkId(1)
            });
            harm.map(|(invariant, _)| invariant)
        };
        let (own, other) = (LinkId(1), LinkId(2));
        assert_eq!(found(closes(own, CloseCode::BadFrame)), None);
        assert_eq!(found(closes(other, CloseCode::Duplicate)), None);
        assert_eq!(
            found(closes(other, CloseCode::BadFrame)),
            Some("blames-the-guilty")
        );
        assert_eq!(found(poisons), Some("bytes-poison-nothing"));
    }
}
