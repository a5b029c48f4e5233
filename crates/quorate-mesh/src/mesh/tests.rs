//! Tests of connections and streams, each over both transports.

use bytes::Bytes;
use quorate_net::mesh::StreamError;

use super::*;
use crate::fixture::{Fixture, within};

const LIMIT: usize = 4 << 20;
const TOO_LARGE: u32 = 2;

/// Sends every frame back.
#[derive(Default)]
struct Echo;

impl Service for Echo {
    const PROTOCOL: Protocol = Protocol::Streams;

    async fn accept(self: Arc<Self>, _: Mesh, mut incoming: Incoming) {
        loop {
            match incoming.recv.read_frame(LIMIT).await {
                Ok(Some(frame)) => drop(incoming.send.write_frame(frame).await),
                Ok(None) => return incoming.send.finish(),
                Err(StreamError::TooLarge { .. }) => return incoming.send.reset(TOO_LARGE),
                Err(_) => return,
            }
        }
    }
}

async fn fixtures() -> [Fixture; 2] {
    let fixtures = [Fixture::memory(2).await, Fixture::quic(2).await];
    for fixture in &fixtures {
        fixture.mesh(1).service::<Echo>();
    }
    fixtures
}

async fn open(fixture: &Fixture, from: usize, to: usize) -> (SendStream, RecvStream) {
    let (mesh, peer) = (fixture.mesh(from), fixture.mesh(to).peer());
    // A dial may time out on a loaded machine.
    let connect = async {
        loop {
            if let Ok(connection) = mesh.connect(peer, Protocol::Streams).await {
                return connection.open_bi().await;
            }
        }
    };
    within(connect).await.expect("the connection is open")
}

#[tokio::test(flavor = "multi_thread")]
async fn frames_of_any_size_arrive_in_order_also_at_the_own_peer() {
    for fixture in fixtures().await {
        for from in [0, 1] {
            let (mut send, mut recv) = open(&fixture, from, 1).await;
            let frame = |len: usize| (0..len).map(|at| (at % 251) as u8).collect::<Bytes>();
            let frames = [0, 1, 1_500, 0, 70_000, 2 << 20, 3].map(frame);
            let writing = async {
                for frame in &frames {
                    send.write_frame(frame.clone()).await.unwrap();
                }
                // One frame in three writes, which split its header.
                let mut parts = [&b"\0\0"[..], b"\0\x02a", b"b"].map(Bytes::from_static);
                send.write_chunks(&mut parts).await.unwrap();
                send.finish();
            };
            let reading = async {
                for frame in frames.iter().chain([&Bytes::from("ab")]) {
                    assert!(recv.read_frame(LIMIT).await.unwrap().as_ref() == Some(frame));
                }
                assert_eq!(recv.read_frame(LIMIT).await, Ok(None));
            };
            within(futures::future::join(writing, reading)).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_oversized_frame_costs_only_its_stream() {
    for fixture in fixtures().await {
        let (mut other, mut echoed) = open(&fixture, 0, 1).await;
        let (mut send, mut recv) = open(&fixture, 0, 1).await;
        let mut header = [Bytes::from_static(&[0xff; 4])];
        send.write_chunks(&mut header).await.unwrap();
        assert_eq!(
            within(recv.read_frame(LIMIT)).await,
            Err(StreamError::Reset(TOO_LARGE))
        );
        assert_eq!(within(send.stopped()).await, Err(StreamError::Stopped(0)));
        other.write_frame("next".into()).await.unwrap();
        assert_eq!(
            within(echoed.read_frame(LIMIT)).await,
            Ok(Some("next".into()))
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_peer_without_the_service_says_so() {
    for fixture in fixtures().await {
        let (mut send, mut recv) = open(&fixture, 1, 0).await;
        drop(send.write_frame("hello".into()).await);
        assert_eq!(
            within(recv.read_frame(LIMIT)).await,
            Err(StreamError::Reset(UNAVAILABLE))
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_partition_and_a_crash_end_streams_and_the_pool_dials_again() {
    for mut fixture in fixtures().await {
        for is_crash in [false, true] {
            let (mut send, mut recv) = open(&fixture, 0, 1).await;
            send.write_frame("a".into()).await.unwrap();
            assert_eq!(within(recv.read_frame(LIMIT)).await, Ok(Some("a".into())));
            let remote = fixture.mesh(1).clone();
            if is_crash {
                fixture.kill(1);
            } else {
                fixture.partition(&[&[0], &[1]]);
            }
            let lost = within(recv.read_frame(LIMIT)).await;
            assert!(matches!(lost, Err(StreamError::Lost(_))), "{lost:?}");
            assert_eq!(remote.is_closed(), is_crash);
            fixture.heal();
        }
    }
}
