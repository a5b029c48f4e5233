//! The packets that a peer sends while it gets no answer.

use std::{
    sync::mpsc::{Receiver, SyncSender, sync_channel},
    thread,
    time::Duration,
};

use quorate_net::{Address, Lane, Tuning};
use tokio::{
    net::UdpSocket,
    sync::{mpsc, oneshot},
    time::{Instant, sleep, timeout, timeout_at},
};

use crate::common::{PATIENCE, Peer, connect};

const PACKET: u64 = 1_200;

/// The bit of a packet's first byte that is set only during a handshake.
const LONG_HEADER: u8 = 0x80;

#[tokio::test]
async fn a_handshake_is_not_repeated_within_the_round_trip_of_a_satellite_link() {
    let (dialer, acceptor) = (Peer::start(1).await, Peer::start(2).await);
    let bind = || UdpSocket::bind("127.0.0.1:0");
    let (entrance, exit) = (bind().await.unwrap(), bind().await.unwrap());
    let through = vec![Address::Ip(entrance.local_addr().unwrap())];
    dialer.transport.dial(acceptor.id(), through).unwrap();
    let mut packet = [0; 1_500];
    let first = timeout(PATIENCE, entrance.recv(&mut packet)).await;
    let length = first.unwrap().unwrap();

    let endpoint = acceptor.transport.transport().unwrap().endpoint();
    let round_trip_end = Instant::now() + Duration::from_millis(700);
    let forwarded = exit.send_to(&packet[..length], endpoint.bound_sockets()[0]);
    forwarded.await.unwrap();
    let answer = timeout(PATIENCE, exit.recv(&mut packet)).await;
    answer.unwrap().unwrap();
    while let Ok(received) = timeout_at(round_trip_end, exit.recv(&mut packet)).await {
        received.unwrap();
        let is_handshake = packet[0] & LONG_HEADER != 0;
        // On a busy machine, this task may wake only after a repetition was due.
        assert!(!is_handshake || Instant::now() >= round_trip_end);
    }
}

/// The thread of a peer, which can be paused. It ends when this value is dropped.
struct Process(mpsc::Sender<Pause>);

struct Pause {
    has_begun: oneshot::Sender<()>,
    end: Receiver<()>,
}

impl Process {
    async fn start(seed: u8) -> (Self, Peer) {
        let (started, peer) = oneshot::channel();
        let (process, mut pauses) = mpsc::channel::<Pause>(1);
        thread::spawn(move || {
            let mut runtime = tokio::runtime::Builder::new_current_thread();
            runtime.enable_all().build().unwrap().block_on(async {
                drop(started.send(Peer::start_with(seed, Tuning::wan()).await));
                while let Some(pause) = pauses.recv().await {
                    pause.has_begun.send(()).unwrap();
                    pause.end.recv().unwrap_or_default();
                }
            });
        });
        (Self(process), peer.await.unwrap())
    }

    /// Stops the thread until the result is dropped.
    async fn pause(&self) -> SyncSender<()> {
        let (has_begun, begun) = oneshot::channel();
        let (guard, end) = sync_channel(1);
        self.0.send(Pause { has_begun, end }).await.unwrap();
        begun.await.unwrap();
        guard
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn packets_that_waited_through_a_pause_do_not_keep_a_dead_link_open() {
    let (process, mut paused) = Process::start(2).await;
    let (other_process, mut other) = Process::start(1).await;
    let (outgoing, incoming) = connect(&mut other, &mut paused).await;
    let pause = process.pause().await;
    other.send(outgoing, Lane::Control, &b"waits"[..]);
    sleep(Tuning::wan().idle / 2).await;
    let _outage = other_process.pause().await;
    drop(pause);
    assert_eq!(paused.frame(incoming, Lane::Control).await, "waits");
    // That frame has restarted QUIC's own timeout, which gives another reason.
    assert_eq!(
        paused.link_down(incoming).await.reason,
        "no answer for over 15 s"
    );
}

#[tokio::test]
#[ignore = "slow"]
async fn a_sender_with_a_full_window_keeps_probing_and_then_delivers_everything() {
    let (process, mut receiver) = Process::start(2).await;
    let mut sender = Peer::start_with(1, Tuning::wan()).await;
    let (outgoing, incoming) = connect(&mut sender, &mut receiver).await;
    sender.send(outgoing, Lane::Bulk, &b"first"[..]);
    receiver.frame(incoming, Lane::Bulk).await;
    let pause = process.pause().await;

    let chunk = vec![7; 500_000];
    sender.send(outgoing, Lane::Bulk, chunk.clone());
    // From now until the idle timeout, QUIC's own probes are at most twelve packets.
    sleep(Duration::from_secs(1)).await;
    let endpoint = sender.transport.transport().unwrap().endpoint();
    let sent = || endpoint.metrics().socket.send_ipv4.get();
    let enough = sent() + 18 * PACKET;
    while sent() < enough {
        let is_open = !sender.transport.link_stats().is_empty();
        assert!(is_open, "the link timed out after too few probes");
        sleep(Duration::from_millis(20)).await;
    }
    drop(pause);
    assert_eq!(receiver.frame(incoming, Lane::Bulk).await, chunk);
}
