//! Who may read a peer's log, and which entries are served.
#![allow(clippy::unwrap_used)] // All of it is tests.

use std::time::Duration;

use quorate_core::{
    Bootstrap, GenesisId, GroupId, Index, LinkId, limits,
    peer::LogFetchLimiter,
    wire::{LogReply, LogRequest},
};

use crate::{
    common::{Wire, assert_committed},
    timeouts::linked,
};

#[test]
fn only_a_capable_peer_that_proved_the_key_is_asked_or_served() {
    for released in [true, false] {
        let wire = linked(released);
        let (peer, other) = (&wire.nodes[0].peer, wire.nodes[1].peer.me().peer);
        for (group, allowed) in [(wire.group, !released), (GroupId([9; 16]), false)] {
            assert_eq!(peer.log_fetch_link(other, group).is_some(), allowed);
            let request = LogRequest::new(group, GenesisId([0; 16]), Index(0), Index(1));
            let limiter = &mut LogFetchLimiter::default();
            let reply = peer.serve_log(wire.now.time, LinkId(1), &request, limiter, || 0);
            assert_eq!(reply.is_some(), allowed);
        }
    }
}

#[test]
fn only_committed_entries_are_served_and_a_backlog_is_refused() {
    let mut wire = Wire::new(3, Bootstrap::Expect(3));
    assert!(wire.run(Duration::from_secs(2), |wire| wire.leader().is_some()));
    let leader = wire.leader().unwrap();
    assert_committed(&wire.write(leader, "first"), "first");
    let follower = wire.nodes[(leader + 1) % 3].peer.me().peer;
    for other in [1, 2] {
        wire.nodes[(leader + other) % 3].up = false;
    }
    wire.write(leader, "uncommitted");

    let peer = &wire.nodes[leader].peer;
    let view = peer.view(wire.group).unwrap();
    assert!(view.last.index > view.commit);
    let mut request = LogRequest::new(wire.group, view.genesis.unwrap(), Index(0), Index(u64::MAX));
    let LogReply::Entries { previous, entries } = peer.read_log(&request) else {
        panic!("the log starts at index 1");
    };
    assert_eq!(entries.len() as u64, view.commit.0);
    request.hash_only = true;
    assert_eq!(peer.read_log(&request), LogReply::Behind);
    request.last = view.commit;
    let hash = LogReply::Hash(LogReply::hash_of(previous, &entries));
    let link = peer.log_fetch_link(follower, wire.group).unwrap();
    for (queued, expected) in [(0, hash), (limits::LOG_FETCH_QUEUE + 1, LogReply::Busy)] {
        let limiter = &mut LogFetchLimiter::default();
        let reply = peer.serve_log(wire.now.time, link, &request, limiter, || queued);
        assert_eq!(reply, Some(expected));
    }
    request.after = Index(u64::MAX);
    assert_eq!(peer.read_log(&request), LogReply::Behind);
    request.genesis = GenesisId([0; 16]);
    assert_eq!(peer.read_log(&request), LogReply::OtherHistory);
}
