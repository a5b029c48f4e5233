use std::{collections::BTreeMap, ops::Range, time::Duration};

use bytes::Bytes;
use futures::{SinkExt as _, StreamExt as _, stream};

use super::*;
use crate::{
    PayloadError, PeerFilter,
    fixture::{Fixture, within},
    limits::{STREAM_BATCH, STREAM_CONNECT_GRACE, STREAM_ITEM},
};

const NUMBERS: Topic<u64> = Topic::new("numbers");

async fn next<T: serde::de::DeserializeOwned>(consumer: &mut Consumer<T>) -> Message<T> {
    within(consumer.recv()).await.unwrap().unwrap()
}

async fn send(producer: &Producer<u64>, numbers: Range<u64>) {
    for number in numbers {
        within(producer.send(number)).await.unwrap();
    }
}

async fn expect(consumer: &mut Consumer<u64>, numbers: Range<u64>) {
    for number in numbers {
        assert_eq!(next(consumer).await.value, number);
    }
}

/// Reads until items and notices account for exactly `0..end`, and returns the notices.
async fn account_for(consumer: &mut Consumer<u64>, end: u64) -> Vec<RecvError> {
    let (mut expected, mut notices) = (0, Vec::new());
    while expected < end {
        match within(consumer.recv()).await.unwrap() {
            Ok(message) => {
                assert_eq!(message.value, expected);
                expected += 1;
            }
            Err(notice) => {
                expected += notice.lost_items();
                notices.push(notice);
            }
        }
    }
    assert_eq!(expected, end);
    notices
}

/// Returns a producer with a small buffer, connected to a consumer with a small queue.
async fn small_pair(f: &Fixture, policy: SlowConsumer) -> (Producer<u64>, Consumer<u64>) {
    let producer = f.mesh(0).producer(NUMBERS).slow_consumer(policy);
    let producer = producer.buffer_bytes(20_000).open().unwrap();
    let consumer = f.mesh(1).consumer(NUMBERS).queue_bytes(1_000);
    let consumer = consumer.open().unwrap();
    within(consumer.wait_for_producers(1)).await.unwrap();
    (producer, consumer)
}

#[tokio::test]
async fn every_consumer_gets_the_items_of_every_producer_in_order() {
    let f = Fixture::quic(2).await;
    let consumers = [0, 1, 1].map(|peer| f.mesh(peer).consume(NUMBERS).unwrap());
    let producers = [0, 0, 1].map(|peer| f.mesh(peer).produce(NUMBERS).unwrap());
    for producer in &producers {
        send(producer, 0..2_000).await;
    }
    for mut consumer in consumers {
        let mut counts = BTreeMap::new();
        for _ in 0..6_000 {
            let message = next(&mut consumer).await;
            let count = counts.entry(message.producer).or_insert(0);
            assert_eq!(message.value, std::mem::replace(count, *count + 1));
        }
        assert!(producers.iter().all(|it| counts[&it.id()] == 2_000));
        assert_eq!(consumer.stats().items, 6_000);
    }
}

#[tokio::test]
async fn a_sink_that_is_closed_at_once_delivers_in_batches() {
    let f = Fixture::memory(1).await;
    let consumer = f.mesh(0).consume(NUMBERS).unwrap();
    let mut producer = f.mesh(0).produce(NUMBERS).unwrap();
    let numbers = stream::iter(0..1_000).map(Ok);
    within(numbers.forward(&mut producer)).await.unwrap();
    assert!(producer.stats().batches < 100);
    assert_eq!(producer.feed(1).await, Err(SendError::Closed));

    within(consumer.close()).await;
    let received: Vec<_> = within(consumer.map(|it| it.unwrap().value).collect()).await;
    assert_eq!(received, Vec::from_iter(0..1_000));
    let catalog = f.mesh(0).catalog();
    let withdrawn = catalog.wait_for(|it| it.me().streams().is_empty().then_some(()));
    within(withdrawn).await.unwrap();
}

#[tokio::test]
async fn a_dropped_producer_still_delivers() {
    let f = Fixture::memory(1).await;
    let mut consumer = f.mesh(0).consume(NUMBERS).unwrap();
    let producer = f.mesh(0).produce(NUMBERS).unwrap();
    producer.try_send("", &7).unwrap();
    drop(producer);
    expect(&mut consumer, 7..8).await;
    within(consumer.wait_until(<[_]>::is_empty)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn only_a_replay_gets_earlier_items() {
    let f = Fixture::memory(1).await;
    let producer = f.mesh(0).produce(NUMBERS).unwrap();
    send(&producer, 0..3).await;
    tokio::time::advance(Duration::from_secs(1)).await;
    let mut live = f.mesh(0).consume(NUMBERS).unwrap();
    let mut replaying = f.mesh(0).consumer(NUMBERS).replay().open().unwrap();
    send(&producer, 3..5).await;
    expect(&mut live, 3..5).await;
    expect(&mut replaying, 0..5).await;
}

#[tokio::test]
async fn block_waits_for_a_stalled_consumer_and_loses_nothing() {
    let f = Fixture::quic(2).await;
    let (producer, mut consumer) = small_pair(&f, SlowConsumer::Block).await;
    let full = (0..).find(|n| producer.try_send("", n).is_err()).unwrap();
    assert_eq!(producer.try_send("", &full), Err(SendError::WouldBlock));
    assert!(producer.stats().buffered_bytes < 21_000);
    tokio::join!(
        send(&producer, full..5_000),
        expect(&mut consumer, 0..5_000)
    );

    // A consumer that is dropped stops blocking.
    drop(consumer);
    send(&producer, 0..5_000).await;
    assert_eq!(within(producer.close()).await, Ok(()));
}

#[tokio::test]
async fn drop_oldest_never_waits_and_counts_the_missed_items() {
    let f = Fixture::quic(2).await;
    let (producer, mut consumer) = small_pair(&f, SlowConsumer::DropOldest).await;
    send(&producer, 0..5_000).await;
    assert!(consumer.stats().queued_bytes < 3_000);
    let notices = account_for(&mut consumer, 5_000).await;
    let is_exact = |it: &RecvError| matches!(it, RecvError::Missed { exact: true, .. });
    assert!(!notices.is_empty() && notices.iter().all(is_exact));
    assert_eq!(consumer.stats().missed, producer.stats().missed);
}

#[tokio::test]
async fn a_disconnected_consumer_returns_when_it_reads_again() {
    let f = Fixture::quic(2).await;
    let (producer, mut consumer) = small_pair(&f, SlowConsumer::Disconnect).await;
    send(&producer, 0..5_000).await;
    assert!(producer.stats().slow_disconnects > 0);
    let notices = account_for(&mut consumer, 5_000).await;
    assert!(matches!(notices[0], RecvError::TooSlow { .. }));
    let reconnected = async {
        tokio::select! {
            item = consumer.recv() => panic!("{item:?}"),
            ready = producer.wait_for_consumers(1) => ready.unwrap(),
        }
    };
    within(reconnected).await;
    send(&producer, 0..3).await;
    expect(&mut consumer, 0..3).await;
}

#[tokio::test]
async fn the_producer_sends_only_the_selected_subjects() {
    let f = Fixture::memory(2).await;
    let builder = f.mesh(1).consumer(NUMBERS).subject("eu.*").subject("us.>");
    let mut consumer = builder.open().unwrap();
    let producer = f.mesh(0).produce(NUMBERS).unwrap();
    for subject in ["", "eu", "eu.paris", "eu.paris.north", "us.a.b"] {
        producer.send_to(subject, 0).await.unwrap();
    }
    assert_eq!(next(&mut consumer).await.subject, "eu.paris");
    assert_eq!(next(&mut consumer).await.subject, "us.a.b");
    assert_eq!(consumer.stats().items, 2);

    let refused = producer.send_to("eu.*", 0).await;
    assert_eq!(refused, Err(SubjectError::Wildcard.into()));
    assert!(f.mesh(1).consumer(NUMBERS).subject("eu*").open().is_err());
    assert!(f.mesh(1).consume::<u64>("").is_err());
}

/// Removes and restores the tag that one side requires of the peer `tagged`.
async fn follow_tag(f: &Fixture, tagged: usize, p: &Producer<u64>, c: &mut Consumer<u64>) {
    let catalog = f.mesh(tagged).catalog();
    catalog.set_tag("zone", "eu").unwrap();
    within(c.wait_for_producers(1)).await.unwrap();
    send(p, 0..2).await;
    expect(c, 0..2).await;

    catalog.set_tag("zone", "us").unwrap();
    within(p.wait_until(<[_]>::is_empty)).await.unwrap();
    within(c.wait_until(<[_]>::is_empty)).await.unwrap();
    send(p, 2..5).await;

    catalog.set_tag("zone", "eu").unwrap();
    let notice = within(c.recv()).await.unwrap().unwrap_err();
    assert_eq!(notice.lost_items(), 3);
    send(p, 5..6).await;
    expect(c, 5..6).await;
}

#[tokio::test]
async fn a_producer_checks_tags_again_when_they_change() {
    let f = Fixture::memory(2).await;
    let producer = f.mesh(0).producer(NUMBERS);
    let producer = producer.require(PeerFilter::any().tag("zone", "eu"));
    let mut consumer = f.mesh(1).consume(NUMBERS).unwrap();
    follow_tag(&f, 1, &producer.open().unwrap(), &mut consumer).await;
}

#[tokio::test]
async fn a_consumer_checks_tags_again_when_they_change() {
    let f = Fixture::memory(2).await;
    let producer = f.mesh(0).produce(NUMBERS).unwrap();
    let consumer = f.mesh(1).consumer(NUMBERS);
    let consumer = consumer.require(PeerFilter::any().tag("zone", "eu"));
    follow_tag(&f, 0, &producer, &mut consumer.open().unwrap()).await;
}

#[tokio::test(start_paused = true)]
async fn a_flush_waits_only_once_for_a_consumer_that_stays_away() {
    let f = Fixture::memory(1).await;
    let consumer = f.mesh(0).consumer(NUMBERS);
    let _consumer = consumer
        .require(PeerFilter::any().has_tag("gpu"))
        .open()
        .unwrap();
    let producer = f.mesh(0).produce(NUMBERS).unwrap();
    let start = tokio::time::Instant::now();
    for number in 0..3 {
        producer.send(number).await.unwrap();
        assert_eq!(producer.delivered().await, Ok(()));
    }
    assert_eq!(start.elapsed().as_secs(), STREAM_CONNECT_GRACE.as_secs());
    let absent = producer.wait_for_known_consumers().await;
    assert_eq!(absent, [f.mesh(0).peer()]);
}

#[tokio::test]
async fn sending_waits_for_the_minimum_number_of_consumers() {
    let f = Fixture::memory(2).await;
    let producer = f.mesh(0).producer(NUMBERS).min_consumers(2).open().unwrap();
    let mut first = f.mesh(1).consume(NUMBERS).unwrap();
    within(producer.wait_for_consumers(1)).await.unwrap();
    assert_eq!(producer.try_send("", &9), Err(SendError::WouldBlock));
    let second = f.mesh(1).consume(NUMBERS).unwrap();
    send(&producer, 0..1).await;
    expect(&mut first, 0..1).await;
    drop(second);
    within(producer.wait_until(|it| it.len() == 1))
        .await
        .unwrap();
    assert_eq!(producer.try_send("", &9), Err(SendError::WouldBlock));
}

#[tokio::test]
async fn an_oversized_or_undecodable_item_costs_only_itself() {
    let f = Fixture::quic(2).await;
    let mut consumer = f.mesh(1).consume::<String>("text").unwrap();
    let producer = f.mesh(0).produce::<Bytes>("text").unwrap();
    let refused = producer.send(vec![b'x'; STREAM_ITEM].into()).await;
    let is_too_large = matches!(refused, Err(SendError::Item(PayloadError::TooLarge { .. })));
    assert!(is_too_large, "{refused:?}");
    // The last item is the largest possible, and follows an almost full batch.
    let sizes = [STREAM_BATCH / 5 - 10; 5]
        .into_iter()
        .chain([STREAM_ITEM - 4]);
    producer.send(vec![0xff].into()).await.unwrap();
    for size in sizes.clone() {
        producer.send(vec![b'x'; size].into()).await.unwrap();
    }
    let error = within(consumer.recv()).await.unwrap().unwrap_err();
    assert!(matches!(error, RecvError::Undecodable { .. }), "{error}");
    for size in sizes {
        assert_eq!(next(&mut consumer).await.value.len(), size);
    }
    let stats = consumer.stats();
    assert_eq!((stats.undecodable, stats.reconnects), (1, 0));
}

#[tokio::test]
async fn a_killed_producer_is_replaced_by_its_restart() {
    let mut f = Fixture::quic(2).await;
    let mut consumer = f.mesh(1).consume(NUMBERS).unwrap();
    let producer = f.mesh(0).produce(NUMBERS).unwrap();
    send(&producer, 0..10).await;
    expect(&mut consumer, 0..10).await;
    f.kill(0);
    assert_eq!(
        within(producer.wait_until(|_| false)).await,
        Err(SendError::Closed)
    );

    f.restart(0).await;
    let restarted = f.mesh(0).produce(NUMBERS).unwrap();
    send(&restarted, 10..20).await;
    expect(&mut consumer, 10..20).await;
    assert_eq!(consumer.producers(), [restarted.id()]);
}

#[tokio::test]
async fn a_killed_consumer_is_reported_and_its_restart_can_replay() {
    let mut f = Fixture::quic(2).await;
    let producer = f.mesh(0).producer(NUMBERS);
    let producer = producer.reconnect_timeout(Duration::ZERO).open().unwrap();
    let mut consumer = f.mesh(1).consumer(NUMBERS).queue_bytes(1).open().unwrap();
    send(&producer, 0..1).await;
    within(producer.wait_until(|it| it.first().is_some_and(|it| it.lag == 0)))
        .await
        .unwrap();
    // The consumer's queue is full, so these stay unacknowledged.
    send(&producer, 1..10).await;
    f.kill(1);
    let lost = within(producer.delivered()).await;
    assert_eq!(lost, Err(SendError::Unacknowledged { items: 9 }));
    expect(&mut consumer, 0..1).await;
    assert_eq!(within(consumer.recv()).await, None);

    f.restart(1).await;
    let mut restarted = f.mesh(1).consumer(NUMBERS).replay().open().unwrap();
    expect(&mut restarted, 0..10).await;
    assert_eq!(within(producer.close()).await, Ok(()));
}

#[tokio::test]
#[ignore = "slow"]
async fn a_healed_partition_leaves_no_gap_and_no_duplicate() {
    let mut f = Fixture::quic(2).await;
    let mut consumer = f.mesh(1).consume(NUMBERS).unwrap();
    let producer = f.mesh(0).produce(NUMBERS).unwrap();
    within(consumer.wait_for_producers(1)).await.unwrap();
    send(&producer, 0..1_000).await;
    f.partition(&[&[0], &[1]]);
    send(&producer, 1_000..2_000).await;
    within(consumer.wait_until(<[_]>::is_empty)).await.unwrap();
    let peer = f.mesh(0).peer();
    let expired = f
        .mesh(1)
        .catalog()
        .wait_for(|it| it.get(peer).is_none().then_some(()));
    within(expired).await.unwrap();
    send(&producer, 2_000..3_000).await;
    f.heal();
    expect(&mut consumer, 0..3_000).await;
    send(&producer, 3_000..3_001).await;
    expect(&mut consumer, 3_000..3_001).await;
    assert!(consumer.stats().reconnects > 0);
}

#[tokio::test(start_paused = true)]
async fn a_closing_mesh_tells_a_stalled_consumer_how_many_items_it_missed() {
    let mut f = Fixture::memory(2).await;
    let (producer, mut consumer) = small_pair(&f, SlowConsumer::DropOldest).await;
    send(&producer, 0..5_000).await;
    f.stop(0).await;
    assert!(!account_for(&mut consumer, 5_000).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_closing_mesh_delivers_the_last_items_to_a_consumer_that_keeps_up() {
    let mut f = Fixture::memory(2).await;
    let (producer, mut consumer) = small_pair(&f, SlowConsumer::Block).await;
    send(&producer, 0..3).await;
    f.stop(0).await;
    expect(&mut consumer, 0..3).await;
}

#[tokio::test(start_paused = true)]
async fn a_closing_mesh_unsubscribes_its_consumers() {
    let mut f = Fixture::memory(2).await;
    let (producer, _consumer) = small_pair(&f, SlowConsumer::Block).await;
    f.stop(1).await;
    send(&producer, 0..5_000).await;
    assert_eq!(within(producer.close()).await, Ok(()));
}

#[tokio::test]
async fn items_are_kept_while_a_required_rtt_is_measured() {
    let near = || PeerFilter::any().max_rtt(Duration::from_secs(1));
    let f = Fixture::memory(2).await;
    let producer = f.mesh(0).producer(NUMBERS).require(near()).open().unwrap();
    let mut consumer = f.mesh(1).consumer(NUMBERS).require(near()).open().unwrap();
    send(&producer, 0..3).await;
    expect(&mut consumer, 0..3).await;
}
