//! Streams share an endpoint with a group, and do not disturb it.

use bytes::Bytes;
use quorate::{
    Cbor,
    mesh::{SendError, SlowConsumer, Topic},
    testing::Cluster,
};
use serde_json::{Value, json};

use crate::common::{assert_equal, fill, soon};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_stalled_consumer_causes_no_election_in_a_group_under_load() {
    // Timers that a loaded test machine cannot miss, but a blocked or closed link would.
    let builder = Cluster::builder(3).profile(quorate::GroupProfile::wan());
    let cluster = soon(builder.mesh().start()).await.unwrap();
    let (leader, _) = soon(cluster.leader()).await.unwrap();
    let terms = || [0, 1, 2].map(|i| cluster.peer(i).group.status().term);
    let map = cluster.peer(leader).group.map::<u64, u64>("load");
    fill(&map, 0..100).await;
    assert_equal(&cluster).await;
    let before = terms();

    let followers = (0..3).filter(|i| *i != leader);
    let stalled: Vec<_> = followers
        .flat_map(|i| ["blocking", "dropping"].map(|name| cluster.mesh(i).consume::<Bytes>(name)))
        .map(Result::unwrap)
        .collect();
    let blocking = cluster.mesh(leader).produce("blocking").unwrap();
    let dropping = cluster.mesh(leader).producer("dropping");
    let dropping = dropping
        .slow_consumer(SlowConsumer::DropOldest)
        .open()
        .unwrap();
    soon(blocking.wait_for_consumers(2)).await.unwrap();
    soon(dropping.wait_for_consumers(2)).await.unwrap();

    // Each small item is acknowledged before the next, so that it is a packet of its own. Thousands
    // of unread packets would fail a QUIC connection.
    let small_items = async {
        for _ in 0..2_500 {
            soon(blocking.send(Bytes::from_static(b"x"))).await.unwrap();
            soon(blocking.delivered()).await.unwrap();
        }
    };
    tokio::join!(small_items, fill(&map, 100..2_000));
    let large = Bytes::from(vec![7; 64 << 10]);
    let flood = async {
        let mut last = Ok(());
        for _ in 0..1_000 {
            soon(dropping.send(large.clone())).await.unwrap();
            last = blocking.try_send("", &large);
        }
        assert_eq!(last, Err(SendError::WouldBlock));
    };
    tokio::join!(flood, fill(&map, 2_000..4_000));

    assert_equal(&cluster).await;
    assert_eq!(terms(), before);
    for consumer in &stalled {
        let stats = consumer.stats();
        assert_eq!((stats.producers, stats.reconnects), (1, 0));
        assert!(stats.queued_bytes < 2 << 20, "{stats:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn json_values_cross_an_in_process_cluster_as_cbor() {
    const EVENTS: Topic<Cbor<Value>> = Topic::new("events");
    let cluster = soon(Cluster::builder(2).memory().mesh().start())
        .await
        .unwrap();
    let mut consumer = cluster.mesh(1).consume(EVENTS).unwrap();
    let event = json!({ "kind": "login", "tries": [1, 2] });

    let plain = cluster.mesh(0).produce::<Value>(EVENTS.name()).unwrap();
    let refused = plain.send(event.clone()).await.unwrap_err();
    assert!(refused.to_string().contains("Cbor"), "{refused}");

    let producer = cluster.mesh(0).produce(EVENTS).unwrap();
    producer.send(Cbor(event.clone())).await.unwrap();
    let message = soon(consumer.recv()).await.unwrap().unwrap();
    assert_eq!((message.value.0, message.producer), (event, producer.id()));
}
