//! Election backoff, and the exchange of round-trip times between peers that support it.
#![allow(clippy::unwrap_used)] // All of it is tests.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::{
    Bootstrap, Effect, Input, Lane, LinkId, PeerInput,
    wire::{Capabilities, Control, Message, decode_control, encode_control},
};

use crate::common::{Wire, assert_committed};

const LINK: LinkId = LinkId(1);

fn highest_term(wire: &Wire) -> u64 {
    let views = wire
        .nodes
        .iter()
        .filter_map(|node| node.peer.view(wire.group));
    views.map(|view| view.ballot.term.0).max().unwrap()
}

/// Runs until the highest term has grown; returns how long that took.
fn next_term(wire: &mut Wire) -> Duration {
    let (began, term) = (wire.now.time, highest_term(wire));
    assert!(wire.run(Duration::from_secs(60), |wire| highest_term(wire) > term));
    wire.now.time.since(began)
}

#[test]
fn failed_elections_back_off_until_a_term_commits() {
    let mut wire = Wire::new(5, Bootstrap::Expect(5));
    assert!(wire.run(Duration::from_secs(2), |wire| wire.leader().is_some()));
    let first = wire.leader().unwrap();
    assert_committed(&wire.write(first, "before"), "before");
    wire.lost_control = |message| matches!(message, Message::Voted { .. });
    wire.kill(first);
    let (min, max) = (wire.profile.election_min, wire.profile.election_max);
    let waits: Vec<Duration> = (0..8).map(|_| next_term(&mut wire)).collect();
    assert!(waits[..3].iter().all(|wait| *wait <= max), "{waits:?}");
    let capped = min * 8..=max * 8;
    assert!(waits[5..].iter().all(|it| capped.contains(it)), "{waits:?}");

    wire.lost_control = |_| false;
    assert!(wire.run(max * 16, |wire| wire.leader().is_some()));
    let second = wire.leader().unwrap();
    assert_committed(&wire.write(second, "after"), "after");
    let later = wire.now.time.after(min);
    wire.run(min, |wire| wire.now.time >= later);
    wire.kill(second);
    assert!(next_term(&mut wire) <= max);
}

/// Gives a peer one input; returns the frames that it sends.
fn step(wire: &mut Wire, number: usize, input: impl Into<PeerInput>) -> Vec<Bytes> {
    frames(wire.nodes[number].handle(wire.now, input))
}

fn frames(effects: Vec<Effect>) -> Vec<Bytes> {
    let sent = effects.into_iter().filter_map(|effect| match effect {
        Effect::Send { frame, .. } => Some(frame),
        Effect::Close { code, .. } => panic!("the link is closed: {code:?}"),
        _ => None,
    });
    sent.collect()
}

fn control(bytes: Bytes) -> Input {
    let (link, lane) = (LINK, Lane::Control);
    Input::Frame { link, lane, bytes }
}

/// Returns two peers of which the first has authenticated the second. If `released`, the second
/// greets as release 0.1.0 does.
pub(crate) fn linked(released: bool) -> Wire {
    let mut wire = Wire::new(2, Bootstrap::Join);
    let mut hello = Vec::new();
    for number in 0..2 {
        let open = wire.nodes[number].inbox.pop_front().unwrap();
        step(&mut wire, number, open);
        let up = Input::LinkUp {
            link: LINK,
            peer: wire.nodes[1 - number].peer.me().peer,
            dialed: number == 0,
            invited: true,
            exporter: [7; 32],
        };
        hello = decode_control(&step(&mut wire, number, up)[0]).unwrap();
    }
    if let (Control::Hello(hello), true) = (&mut hello[0], released) {
        hello.proofs.truncate(1);
    }
    encode_control(&hello, |bytes| drop(step(&mut wire, 0, control(bytes))));
    wire
}

#[test]
fn an_extension_is_sent_only_to_a_peer_that_announced_it() {
    for (released, shared, sent) in [
        (true, Capabilities::NONE, 0),
        (false, Capabilities::SUPPORTED, 1),
    ] {
        let mut wire = linked(released);
        let other = wire.nodes[1].peer.me().peer;
        assert_eq!(wire.nodes[0].peer.capabilities(other), Some(shared));
        let (link, sample) = (LINK, Duration::from_millis(600));
        let report = |_| step(&mut wire, 0, PeerInput::RoundTrip { link, sample });
        assert_eq!((0..3).flat_map(report).count(), sent);
    }
}

#[test]
fn an_unknown_extension_leaves_the_link_open() {
    let mut wire = linked(false);
    let unknown = Bytes::from_static(&[0x40, 250, 1, 2, 3]);
    assert!(step(&mut wire, 0, control(unknown)).is_empty());
    let other = wire.nodes[1].peer.me().peer;
    assert!(wire.nodes[0].peer.capabilities(other).is_some());
}

#[test]
fn bulk_data_from_the_leader_postpones_an_election_for_a_limited_time() {
    let mut wire = Wire::new(3, Bootstrap::Expect(3));
    assert!(wire.run(Duration::from_secs(2), |wire| wire.leader().is_some()));
    let leader = wire.leader().unwrap();
    assert_committed(&wire.write(leader, "first"), "first");
    // The leader's group says nothing more, while its links stay busy.
    wire.nodes[leader].up = false;
    let (began, term, step) = (wire.now.time, highest_term(&wire), wire.profile.heartbeat);
    let max = wire.profile.election_max;
    while highest_term(&wire) == term {
        assert!(wire.now.time.since(began) < max * 6, "no election");
        for (link, (a, b)) in wire.links.clone() {
            for end in [a, b] {
                let at = wire.now.time;
                wire.nodes[end].handle(wire.now, PeerInput::BulkTraffic { link, at });
            }
        }
        wire.now.time = wire.now.time.after(step);
        for node in &mut wire.nodes {
            node.inbox.push_back(Input::Wake);
        }
        wire.quiet();
    }
    assert!(wire.now.time.since(began) >= max * 4);
}
