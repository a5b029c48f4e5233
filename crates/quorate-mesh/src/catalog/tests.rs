//! Tests of the running catalog, within the process on a paused clock and over loopback QUIC.

use std::time::Duration;

use futures::FutureExt as _;
use quorate_env::unstable::Locked as _;
use quorate_net::mesh::{
    ConnectError, Protocol,
    gossip::{Gossip, Input, Output},
};
use tokio::time::{Instant, timeout};

use super::{
    message::Message,
    record::{Header, PeerKeys, Record, Stamp},
    *,
};
use crate::{
    Mesh,
    fixture::{Fixture, SECRET, network, within},
    limits::{RECORD_LIFETIME, RECORD_OFFERS, SESSION_MESSAGE_BYTES, SUSPICION_TIME, TAGS},
};

/// Waits until the entry of `peer` in the catalog of `mesh` meets `condition`.
async fn sees(mesh: &Mesh, peer: PeerId, condition: impl Fn(&PeerInfo) -> bool) {
    let catalog = mesh.catalog();
    let found = catalog.wait_for(|it| it.get(peer).filter(|info| condition(info)).map(drop));
    within(found).await.expect("the mesh is open");
}

async fn next(events: &mut CatalogEvents) -> CatalogEvent {
    within(events.recv()).await.expect("the mesh is open")
}

#[tokio::test(start_paused = true)]
async fn tags_and_offers_reach_the_other_peers_and_are_withdrawn() {
    let fixture = Fixture::memory(3).await;
    let (mesh, other) = (fixture.mesh(0), fixture.mesh(2));
    mesh.catalog().set_tag("role", "worker").unwrap();
    assert_eq!(mesh.catalog().snapshot().me().tag("role"), Some("worker"));
    let offer = || mesh.offer(OfferKind::Function, "resize").unwrap();
    let (first, second) = (offer(), offer());
    sees(other, mesh.peer(), |it| it.functions().contains("resize")).await;

    drop(first);
    assert!(mesh.catalog().remove_tag("role"));
    sees(other, mesh.peer(), |it| {
        it.tags().is_empty() && it.functions().len() == 1
    })
    .await;
    drop(second);
    sees(other, mesh.peer(), |it| it.functions().is_empty()).await;
}

#[tokio::test(start_paused = true)]
async fn an_invalid_change_is_refused_and_leaves_the_record_as_it_was() {
    let fixture = Fixture::memory(1).await;
    let (mesh, catalog) = (fixture.mesh(0), fixture.mesh(0).catalog());
    for key in ["", "a b", "a=b", "a\n", &"k".repeat(129)] {
        assert_eq!(catalog.set_tag(key, ""), Err(RecordError::TagKey));
    }
    let error = catalog.set_tag("motd", "\x1b[2J").unwrap_err();
    assert!(matches!(error, RecordError::TagValue { .. }));
    assert_eq!(
        mesh.offer(OfferKind::Stream, "").unwrap_err(),
        RecordError::Name
    );
    assert!(catalog.snapshot().me().tags().is_empty());

    let set = |value: &str| (0..).find_map(|n| catalog.set_tag(format!("t{n}"), value).err());
    assert_eq!(set(""), Some(RecordError::TooManyTags));
    assert_eq!(catalog.snapshot().me().tags().len(), TAGS);
    let offers = (0..).map_while(|n| mesh.offer(OfferKind::Stream, &format!("s{n}")).ok());
    assert_eq!(offers.collect::<Vec<_>>().len(), RECORD_OFFERS);
    assert!(matches!(
        set(&"v".repeat(256)),
        Some(RecordError::TooLarge { .. })
    ));
}

#[tokio::test(start_paused = true)]
async fn events_tell_a_departure_from_a_crash() {
    let mut fixture = Fixture::memory(2).await;
    let mut events = fixture.mesh(0).catalog().events();
    let second = fixture.mesh(1).peer();
    assert!(matches!(next(&mut events).await, CatalogEvent::Joined(it) if it.id() == second));
    fixture.add().await;
    assert!(matches!(next(&mut events).await, CatalogEvent::Joined(_)));
    fixture.converged().await;
    fixture.mesh(1).catalog().set_tag("zone", "a").unwrap();
    assert!(matches!(next(&mut events).await, CatalogEvent::Updated(it) if it.id() == second));

    let start = Instant::now();
    fixture.stop(1).await;
    let event = next(&mut events).await;
    assert!(matches!(event, CatalogEvent::Departed(it) if it.tag("zone") == Some("a")));
    assert!(start.elapsed() < SUSPICION_TIME);
    fixture.kill(2);
    assert!(matches!(next(&mut events).await, CatalogEvent::Expired(_)));
    assert!(start.elapsed() < RECORD_LIFETIME / 2);
    fixture.stop(0).await;
    assert!(events.recv().await.is_none());
}

#[tokio::test(start_paused = true)]
async fn an_idle_network_keeps_its_catalog_without_a_full_mesh() {
    let fixture = Fixture::memory(16).await;
    let mut events = fixture.mesh(0).catalog().events();
    for _ in 1..16 {
        next(&mut events).await;
    }
    let event = timeout(RECORD_LIFETIME + SUSPICION_TIME, events.recv()).await;
    assert!(event.is_err(), "{event:?}");
    let open = |i| fixture.mesh(i).catalog().0.transport.connections().len();
    let ends: usize = (0..16).map(open).sum();
    assert!(ends <= 16 * 8, "{ends} ends of connections");
}

#[tokio::test(start_paused = true)]
async fn a_filter_matches_tags_and_has_the_rtt_of_any_peer_measured() {
    let fixture = Fixture::memory(10).await;
    for i in 1..10 {
        let zone = if i < 8 { "a" } else { "b" };
        fixture.mesh(i).catalog().set_tag("zone", zone).unwrap();
    }
    let near = PeerFilter::any().max_rtt(Duration::from_millis(1));
    for (filter, count) in [
        (PeerFilter::any().has_tag("zone").and(near), 9),
        (PeerFilter::any().tag("zone", "b"), 2),
        (PeerFilter::any().custom(|it| it.tags().is_empty()), 1),
    ] {
        let catalog = fixture.mesh(0).catalog();
        let found = catalog.wait_for(|it| (it.matching(&filter).count() == count).then_some(()));
        within(found).await.unwrap();
    }
}

async fn partition_heals(mut fixture: Fixture, left: &[usize], right: &[usize]) {
    fixture.partition(&[left, right]);
    fixture.converged().await;
    let changed = fixture.mesh(left[0]).clone();
    changed.catalog().set_tag("side", "left").unwrap();
    fixture.heal();
    fixture.converged().await;
    for i in right {
        sees(fixture.mesh(*i), changed.peer(), |it| {
            it.tag("side").is_some()
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_partition_heals_in_process() {
    let (left, right) = ([0, 1, 2, 3, 4, 5], [6, 7, 8, 9, 10, 11]);
    partition_heals(Fixture::memory(12).await, &left, &right).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_partition_heals_over_quic() {
    partition_heals(Fixture::quic(4).await, &[0, 1], &[2, 3]).await;
}

#[tokio::test(start_paused = true)]
async fn a_partition_heals_without_any_seed() {
    let fixture = Fixture::memory(4).await;
    for i in 0..4 {
        fixture.mesh(i).catalog().0.seeds.locked().clear();
    }
    partition_heals(fixture, &[0, 1], &[2, 3]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_peer_replaces_its_record_over_quic() {
    let mut fixture = Fixture::quic(3).await;
    let peer = fixture.mesh(1).peer();
    fixture.mesh(1).catalog().set_tag("start", "1").unwrap();
    sees(fixture.mesh(0), peer, |it| it.tag("start").is_some()).await;
    fixture.restart(1).await;
    fixture.converged().await;
    let addresses = fixture.peer(1).transport.addresses();
    let is_new = |it: &PeerInfo| it.tags().is_empty() && it.addresses() == addresses;
    sees(fixture.mesh(0), peer, is_new).await;
    sees(fixture.mesh(0), peer, |it| it.rtt() > Some(Duration::ZERO)).await;
    fixture.stop(1).await;
    fixture.converged().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_seed_leads_to_the_whole_catalog_over_quic() {
    let fixture = Fixture::quic(3).await;
    let late = fixture.start_apart(9, &SECRET).await;
    late.discover(fixture.peer(0));
    within(late.mesh.catalog().synced()).await.unwrap();
    assert!(late.mesh.catalog().snapshot().len() > 1);
    sees(&late.mesh, fixture.mesh(2).peer(), |_| true).await;
    sees(fixture.mesh(2), late.mesh.peer(), |_| true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_peer_with_another_secret_gets_no_connection() {
    for fixture in [Fixture::memory(1).await, Fixture::quic(1).await] {
        let (member, other) = (fixture.peer(0), fixture.start_apart(9, &[8; 32]).await);
        other.discover(member);
        member.discover(&other);
        for protocol in [Protocol::Catalog, Protocol::Streams, Protocol::Functions] {
            for (from, to) in [(member, &other), (&other, member)] {
                let refused = within(from.mesh.connect(to.mesh.peer(), protocol)).await;
                assert_eq!(refused.unwrap_err(), ConnectError::WrongSecret);
            }
        }
        for peer in [member, &other] {
            assert_eq!(peer.mesh.catalog().snapshot().len(), 1);
            assert!(peer.mesh.catalog().synced().now_or_never().is_none());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn invalid_records_cost_neither_the_session_nor_the_valid_record_after_them() {
    let fixture = Fixture::memory(2).await;
    let (mesh, named) = (fixture.mesh(0), fixture.mesh(1).peer());
    let sender = fixture.start_apart(9, &SECRET).await;
    sender.discover(fixture.peer(0));
    sees(mesh, sender.mesh.peer(), |_| true).await;
    let record = |peer, network, version, name: &str| {
        let transport = Arc::clone(&sender.mesh.catalog().0.transport);
        let header = Header {
            peer,
            stamp: Stamp {
                version,
                instance: 1,
            },
            lifetime_s: 60,
        };
        let content = Content {
            name: Some(name.to_owned()),
            ..Content::default()
        };
        let record = Record::sign(&PeerKeys { transport, network }, header, Arc::new(content));
        Message::Record {
            bytes: &record.bytes,
            ttl_ms: 60_000,
        }
        .encode()
    };
    let (own, elsewhere) = (sender.mesh.peer(), NetworkId::from_name("elsewhere"));
    let connection = sender.mesh.connect(mesh.peer(), Protocol::Catalog).await;
    let (mut send, _recv) = connection.unwrap().open_bi().await.unwrap();
    for frame in [
        record(named, network(), u64::MAX, "signed with another key"),
        record(own, elsewhere, u64::MAX, "signed for another network"),
        record(own, network(), u64::MAX, "\x1b[2J"),
        Message::Gossip(&[0xff; 40]).encode(),
        vec![0xff; 40].into(),
        record(own, network(), u64::MAX / 2, "valid"),
    ] {
        send.write_frame(frame).await.unwrap();
    }
    sees(mesh, own, |it| it.name() == Some("valid")).await;
    assert_eq!(mesh.catalog().get(named).unwrap().name(), None);
}

#[tokio::test(start_paused = true)]
async fn a_peer_that_restarts_before_its_session_has_failed_is_a_neighbor_at_once() {
    let fixture = Fixture::memory(1).await;
    let (survivor, peer) = (
        fixture.mesh(0).peer(),
        fixture.start_apart(9, &SECRET).await,
    );
    let addresses = fixture.peer(0).transport.addresses();
    let mut sessions = Vec::new();
    for start in 0..3 {
        let transport = &peer.mesh.catalog().0.transport;
        let dial = transport.dial(survivor, addresses.clone(), Protocol::Catalog);
        let (mut send, mut recv) = dial.await.unwrap().open_bi().await.unwrap();
        let mut gossip = Gossip::new(peer.mesh.peer(), start);
        for output in gossip.handle(Input::Join(survivor), Instant::now()) {
            if let Output::Send(_, join) = output {
                let frame = Message::Gossip(&join).encode();
                send.write_frame(frame).await.unwrap();
            }
        }
        let mut outputs = Vec::new();
        while !outputs.iter().any(|it| matches!(it, Output::NeighborUp(_))) {
            let frame = timeout(
                Duration::from_secs(1),
                recv.read_frame(SESSION_MESSAGE_BYTES),
            );
            let frame = frame.await.expect("the join is answered").unwrap().unwrap();
            if let Some(Message::Gossip(bytes)) = Message::decode(&frame) {
                let input = Input::Message(survivor, bytes.to_vec().into());
                outputs = gossip.handle(input, Instant::now());
            }
        }
        sessions.push((send, recv));
    }
}
