//! Simulated unauthenticated peers, which lack the group key and replay recorded key proofs.
//!
//! Anybody who can reach a peer can open a link. The peer must only send its `Hello`, wait briefly
//! for a proof, and close the link. A proof from one TLS session must be worthless in another. Each
//! `Hello` of a hostile peer is therefore replayed on another link, to a throwaway clone of the
//! receiver.

use std::time::Duration;

use quorate_core::{
    Effect, Input, Lane, LinkId, Now, Peer, PeerId, PeerInput, PeerOutput,
    wire::{Control, decode_control},
};

use crate::{
    util::text::{bytes, text},
    world::World,
};

/// The unauthenticated link, whose id no real link reaches.
const LINK: LinkId = LinkId(u64::MAX);

/// Longer than the handshake timeout.
const PATIENCE: Duration = Duration::from_secs(6);

impl World {
    /// Replays a `Hello` to its receiver, from an unauthenticated peer.
    pub(crate) fn eavesdrop(&mut self, link: u64, side: usize, frame: &[u8]) {
        let greets = |message: &Control| matches!(message, Control::Hello(_));
        if !decode_control(frame).is_ok_and(|messages| messages.iter().any(greets)) {
            return;
        }
        let Some(end) = self.network.end(link, 1 - side) else {
            return;
        };
        let at = self.at;
        let Some(living) = self.nodes[end.node].living(end.process) else {
            return;
        };
        if living.peer.has_ended() {
            // The incarnation has just ended, and its process closes all links.
            return;
        }
        let (now, peer) = (living.clock.now(at), living.peer.clone());
        let trust = trust(peer, now, frame);
        self.mark("hostile: a stranger is turned away");
        if let Some(detail) = trust {
            self.found_at(end.node, "strangers-learn-nothing", detail);
        }
    }
}

/// Describes the violation if a peer trusts the replayed `Hello`.
fn trust(mut peer: Peer, now: Now, greeting: &[u8]) -> Option<String> {
    let mut output = PeerOutput::default();
    let up = Input::LinkUp {
        link: LINK,
        peer: PeerId([0xee; 32]),
        dialed: false,
        invited: false,
        exporter: [0xee; 32],
    };
    peer.handle(now, up, &mut output);
    let frame = Input::Frame {
        link: LINK,
        lane: Lane::Control,
        bytes: greeting.to_vec().into(),
    };
    peer.handle(now, frame, &mut output);
    peer.handle(now, PeerInput::Settle, &mut output);
    let later = Now {
        time: now.time.after(PATIENCE),
        ..now
    };
    peer.handle(later, Input::Wake, &mut output);
    peer.handle(later, PeerInput::Settle, &mut output);
    let mut closed = false;
    for effect in &output.effects {
        match effect {
            Effect::Authenticated(LINK) => {
                return Some("a replayed key proof is accepted".to_owned());
            }
            Effect::Send {
                link: LINK,
                lane,
                frame,
            } if *lane != Lane::Control || !is_greeting(frame) => {
                return Some(format!(
                    "an unauthenticated peer is sent more than a hello: {}",
                    bytes(frame)
                ));
            }
            Effect::Close { link: LINK, .. } => closed = true,
            _ => {}
        }
    }
    (!closed).then(|| {
        text!(
            "the link to an unauthenticated peer is still open after {}",
            PATIENCE
        )
    })
}

fn is_greeting(frame: &[u8]) -> bool {
    let greets = |message: &Control| matches!(message, Control::Hello(_) | Control::Prove(_));
    decode_control(frame).is_ok_and(|messages| messages.iter().all(greets))
}
