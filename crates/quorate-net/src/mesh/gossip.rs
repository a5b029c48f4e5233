//! iroh-gossip's sans-IO state machine (HyParView and Plumtree), with messages as bytes.
//!
//! The library's own network actor is not used. That actor dials without a proof of the secret,
//! needs an endpoint, and lets one slow neighbor block all others. The caller carries these
//! messages over mesh connections instead, and resolves addresses itself.

use bytes::Bytes;
use iroh_gossip::proto::{
    Command, Config, Event, Scope,
    topic::{self, InEvent, Message, OutEvent, State},
};
use quorate_core::PeerId;
use rand::{SeedableRng as _, rngs::StdRng};
use tokio::time::{Duration, Instant};

use crate::limits::{GOSSIP_HOPS, GOSSIP_MESSAGE};

/// One peer's view of the overlay and of the broadcast tree.
#[derive(Debug)]
pub struct Gossip(State<PeerId, StdRng>);

/// A timer to pass back in [`Input::Timer`].
#[derive(Debug)]
pub struct Timer(topic::Timer<PeerId>);

/// An input of [`Gossip::handle`].
#[derive(Debug)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Input {
    /// Joins the overlay through this peer.
    Join(PeerId),
    /// Sends a payload to all peers. A repeated payload is dropped for 90 seconds.
    Broadcast(Bytes),
    /// A message has arrived from a peer.
    Message(PeerId, Bytes),
    /// The connection to a peer has failed, or could not be made.
    Disconnected(PeerId),
    /// A timer has expired.
    Timer(Timer),
}

/// An effect of [`Gossip::handle`].
#[derive(Debug)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Output {
    /// Send a message, and connect first if necessary.
    Send(PeerId, Bytes),
    /// Close the connection to a peer once its messages are sent.
    Disconnect(PeerId),
    /// Pass the timer back after this time.
    Schedule(Duration, Timer),
    /// A peer has become a neighbor.
    NeighborUp(PeerId),
    /// A peer is no longer a neighbor.
    NeighborDown(PeerId),
    /// A broadcast has arrived. Its author is not authenticated.
    Received(Bytes),
    /// A peer has sent an invalid message.
    Invalid(PeerId),
}

impl Gossip {
    /// Creates the state of peer `me`, which has no neighbors yet.
    pub fn new(me: PeerId, seed: u64) -> Self {
        let mut config = Config {
            max_message_size: GOSSIP_MESSAGE,
            ..Config::default()
        };
        // The default of 500 ms is too short for a dial across the world or through a relay.
        config.membership.neighbor_request_timeout = Duration::from_secs(3);
        // The reply to a shuffle opens a connection, which costs as much as a minute of an idle
        // member's other traffic. Joins and disconnects refresh the passive view too.
        config.membership.shuffle_interval = Duration::from_secs(900);
        let rng = StdRng::seed_from_u64(seed);
        Self(State::with_rng(me, None, config, rng))
    }

    /// Handles one input, and returns its effects in order.
    pub fn handle(&mut self, input: Input, now: Instant) -> Vec<Output> {
        let mut sender = None;
        let event = match input {
            Input::Join(peer) => InEvent::Command(Command::Join(vec![peer])),
            Input::Broadcast(bytes) => InEvent::Command(Command::Broadcast(bytes, Scope::Swarm)),
            Input::Message(peer, bytes) => match decode(&bytes) {
                Some(message) => InEvent::RecvMessage(*sender.insert(peer), message),
                None => return vec![Output::Invalid(peer)],
            },
            Input::Disconnected(peer) => InEvent::PeerDisconnected(peer),
            Input::Timer(timer) => InEvent::TimerExpired(timer.0),
        };
        let output = |event| match event {
            OutEvent::SendMessage(peer, message) => {
                let bytes = postcard::to_stdvec(&message).ok()?;
                Some(Output::Send(peer, bytes.into()))
            }
            OutEvent::DisconnectPeer(peer) => Some(Output::Disconnect(peer)),
            OutEvent::ScheduleTimer(after, timer) => Some(Output::Schedule(after, Timer(timer))),
            OutEvent::EmitEvent(Event::NeighborUp(peer)) => Some(Output::NeighborUp(peer)),
            OutEvent::EmitEvent(Event::NeighborDown(peer)) => Some(Output::NeighborDown(peer)),
            OutEvent::EmitEvent(Event::Received(event)) => Some(Output::Received(event.content)),
            // No peer of this protocol attaches data to its id.
            OutEvent::PeerData(..) => sender.map(Output::Invalid),
        };
        self.0.handle(event, now).filter_map(output).collect()
    }
}

fn decode(bytes: &[u8]) -> Option<Message<PeerId>> {
    if bytes.len() > GOSSIP_MESSAGE || hops(bytes).is_some_and(|hops| hops > GOSSIP_HOPS) {
        return None;
    }
    postcard::from_bytes(bytes).ok()
}

/// Returns the hop count of a broadcast. The library keeps it private, and increments it.
fn hops(bytes: &[u8]) -> Option<u16> {
    type Broadcast<'a> = (u32, u32, [u8; 32], &'a [u8], u32, u16);
    match postcard::from_bytes::<Broadcast<'_>>(bytes) {
        Ok((1, 0, _id, _content, 0, hops)) => Some(hops),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: PeerId = PeerId([1; 32]);
    const B: PeerId = PeerId([2; 32]);

    fn sent(outputs: Vec<Output>) -> Bytes {
        let message = outputs.into_iter().find_map(|output| match output {
            Output::Send(_, bytes) => Some(bytes),
            _ => None,
        });
        message.expect("a message is sent")
    }

    #[test]
    fn a_broadcast_arrives_unless_its_hop_count_is_too_high() {
        let (mut a, mut b, now) = (Gossip::new(A, 1), Gossip::new(B, 2), Instant::now());
        let join = sent(a.handle(Input::Join(B), now));
        b.handle(Input::Message(A, join), now);
        let broadcast = sent(b.handle(Input::Broadcast("news".into()), now));
        assert_eq!(hops(&broadcast), Some(0));

        let endless = [&broadcast[..broadcast.len() - 1], &[0xff, 0xff, 3]].concat();
        assert_eq!(hops(&endless), Some(u16::MAX));
        let outputs = a.handle(Input::Message(B, endless.into()), now);
        assert!(matches!(outputs[..], [Output::Invalid(B)]));

        let outputs = a.handle(Input::Message(B, broadcast), now);
        assert!(matches!(outputs.last(), Some(Output::Received(it)) if it == "news"));
    }
}
