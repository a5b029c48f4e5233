//! Tests of the inputs that discovery gives the core, without sockets.

use quorate_core::NetworkId;
use quorate_net::MemoryNetwork;

use super::*;
use crate::{
    data_dir::{DiscoveryOptions, Roster},
    limits::{FORGET_DIALS, RETURN_DAYS},
};

const LINK: LinkId = LinkId(1);
const GIVEN: PeerId = PeerId([1; 32]);
const FORWARDED: PeerId = PeerId([2; 32]);

fn at(peer: PeerId) -> PeerAddrs {
    let socket = std::net::SocketAddr::from(([192, 0, 2, peer.0[0]], 7000));
    (peer, vec![socket.into()])
}

/// Returns a discovery with a link to the peer `GIVEN`, which has not proven a key yet.
fn linked() -> Discovery {
    let network = NetworkId::from_name("test");
    let (transport, _) = MemoryNetwork::new().attach(network, &[9; 32]).unwrap();
    let transport = AnyTransport::from(transport);
    let sources = Sources::start(
        &transport,
        network,
        &DiscoveryOptions::default(),
        Vec::new(),
    );
    let parts = DiscoveryParts {
        local: None,
        sources: sources.unwrap(),
        known: vec![at(GIVEN)],
        book: AddressBook::default(),
        data_dir: None,
    };
    let mut discovery = Discovery::new(transport, parts, DateTime::UNIX_EPOCH);
    assert_eq!(inputs(&mut discovery), [(GIVEN, true)]);
    discovery.on_link_up(LINK, GIVEN);
    discovery
}

/// Returns each peer that was found (true) or lost (false).
fn inputs(discovery: &mut Discovery) -> Vec<(PeerId, bool)> {
    let change = |input| match input {
        Input::Found(peer) => (peer, true),
        Input::Lost(peer) => (peer, false),
        other => panic!("{other:?}"),
    };
    discovery.take_inputs().map(change).collect()
}

#[tokio::test]
async fn only_an_authenticated_peer_can_introduce_others() {
    let mut discovery = linked();
    discovery.on_introduction(LINK, vec![at(FORWARDED)]);
    assert_eq!(inputs(&mut discovery), []);
    discovery.on_authenticated(LINK);
    discovery.on_introduction(LINK, vec![at(FORWARDED)]);
    assert_eq!(inputs(&mut discovery), [(FORWARDED, true)]);
    assert_eq!(discovery.addresses.to_dial(FORWARDED), at(FORWARDED).1);
}

#[tokio::test]
async fn a_peer_that_leaves_at_its_stop_outlasts_failed_dials_while_it_is_expected() {
    let mut discovery = linked();
    discovery.on_authenticated(LINK);
    discovery.on_introduction(LINK, vec![at(FORWARDED)]);
    let (line, start) = (
        Roster::leaver_line(FORWARDED, discovery.date),
        discovery.date,
    );
    (discovery.peer_exchange.roster_mut()).merge(&line, GIVEN, start);
    inputs(&mut discovery);
    for (days, expected) in [
        (RETURN_DAYS, &[][..]),
        (RETURN_DAYS + 1, &[(FORWARDED, false)]),
    ] {
        discovery.set_date(start + chrono::Days::new(days));
        (0..FORGET_DIALS).for_each(|_| discovery.on_dial_failed(FORWARDED, false));
        assert_eq!(inputs(&mut discovery), expected);
    }
}

#[tokio::test]
async fn failed_dials_lose_a_forwarded_peer_unless_it_is_a_member() {
    let mut discovery = linked();
    discovery.on_authenticated(LINK);
    discovery.on_introduction(LINK, vec![at(FORWARDED)]);
    inputs(&mut discovery);
    for (is_member, expected) in [(true, &[][..]), (false, &[(FORWARDED, false)])] {
        for _ in 0..FORGET_DIALS {
            discovery.on_dial_failed(GIVEN, is_member);
            discovery.on_dial_failed(FORWARDED, is_member);
        }
        assert_eq!(inputs(&mut discovery), expected);
    }
}
