//! The entry point of the catalog's fuzz target, and the cheap signatures that it shares with the
//! property tests.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use quorate_core::PeerId;
use quorate_net::mesh::gossip::{Gossip, Input, Output};
use tokio::time::Instant;

use super::{
    Content,
    message::Message,
    record::{Keys, Stamp},
    replica::{Effect, Replica},
};

/// Signatures that are the first byte of the peer's id, repeated. A fuzzer can forge them, and so
/// reaches the code after the check.
pub(super) struct WeakKeys(pub(super) PeerId);

impl Keys for WeakKeys {
    fn sign(&self, _: &[u8]) -> [u8; 64] {
        [self.0.0[0]; 64]
    }

    fn verify(&self, peer: PeerId, _: &[u8], signature: &[u8; 64]) -> bool {
        signature[0] == peer.0[0]
    }
}

fn replica(peer: PeerId, content: Content, now: Instant) -> Replica<WeakKeys> {
    let stamp = Stamp {
        version: 1,
        instance: 1,
    };
    Replica::new(WeakKeys(peer), peer, stamp, Arc::new(content), now)
}

const ME: PeerId = PeerId([1; 32]);
const SENDER: PeerId = PeerId([2; 32]);

/// Passes `frames` to a catalog as the messages of one neighbor, a second apart, and returns the
/// number of other peers that the catalog then knows.
pub fn receive_catalog_frames<'a>(frames: impl IntoIterator<Item = &'a [u8]>) -> usize {
    let mut now = Instant::now();
    let (mut replica, mut gossip) = (replica(ME, Content::default(), now), Gossip::new(ME, 0));
    for frame in frames {
        match Message::decode(frame) {
            Some(Message::Gossip(bytes)) => {
                let input = Input::Message(SENDER, Bytes::copy_from_slice(bytes));
                for output in gossip.handle(input, now) {
                    if let Output::Received(payload) = output {
                        replica.on_broadcast(&payload, now);
                    }
                }
            }
            Some(message) => replica.on_message(SENDER, message, now),
            None => {}
        }
        now += Duration::from_secs(1);
        replica.expire(now);
        replica.wake(now);
        replica.take_effects();
    }
    for entry in replica.entries().values() {
        entry.record.content.parse_addresses();
    }
    replica.entries().len()
}

/// Returns the frames of a valid session, with every kind of message.
pub fn sample_catalog_frames() -> Vec<Bytes> {
    let now = Instant::now();
    let content = Content {
        name: Some("sensor".to_owned()),
        addresses: vec!["192.0.2.1:7000".to_owned()],
        tags: [("role".to_owned(), "source".to_owned())].into(),
        streams: ["readings".to_owned()].into(),
        ..Content::default()
    };
    let (mut sender, mut gossip) = (replica(SENDER, content, now), Gossip::new(SENDER, 0));
    sender.send_digest(ME);
    sender.on_message(ME, Message::Digest([0; 32]), now);
    sender.on_message(ME, Message::Summary(Vec::new()), now);
    sender.publish(now);
    sender.depart();
    let stamp = Stamp {
        version: 1,
        instance: 1,
    };
    let (peer, by) = (ME, SENDER);
    let mut frames = vec![Message::Suspect { peer, stamp, by }.encode()];
    let mut outputs = gossip.handle(Input::Join(ME), now);
    for output in Gossip::new(ME, 0).handle(Input::Join(SENDER), now) {
        if let Output::Send(_, join) = output {
            outputs.extend(gossip.handle(Input::Message(ME, join), now));
        }
    }
    for effect in sender.take_effects() {
        match effect {
            Effect::Send(_, frame) | Effect::SendToNeighbors(frame) => frames.push(frame),
            Effect::Broadcast(it) => outputs.extend(gossip.handle(Input::Broadcast(it), now)),
            Effect::Synced => {}
        }
    }
    for output in outputs {
        if let Output::Send(_, bytes) = output {
            frames.push(Message::Gossip(&bytes).encode());
        }
    }
    frames
}
