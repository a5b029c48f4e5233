//! Clients that keep writing while peers are stopped and replaced.

use std::{
    net::SocketAddr,
    sync::{
        Mutex,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use quorate_tests::{Request, eventually, pause};

/// How many writes each running peer must acknowledge in each phase of the upgrade.
const WRITES_PER_PHASE: usize = 10;

/// The least time between two writes. Without it, the writers would take all of the processor.
const LEAST_INTERVAL: Duration = Duration::from_millis(5);

/// Waits until every running peer has acknowledged more writes.
pub(super) fn wait_for_writes(writers: &[Writer]) {
    let running = writers.iter().filter(|writer| writer.peer().is_some());
    let goals: Vec<_> = running
        .map(|writer| (writer, writer.acknowledged() + WRITES_PER_PHASE))
        .collect();
    eventually("every running peer acknowledges writes", || {
        let reached = |(writer, goal): &(&Writer, usize)| writer.acknowledged() >= *goal;
        goals.iter().all(reached).then_some(())
    });
}

/// Returns the key of a write, which is also its value.
pub(super) fn key(writer: usize, number: usize) -> String {
    format!("{writer}-{number}")
}

/// A client that writes numbered keys through one peer, and repeats each until it is acknowledged.
#[derive(Default)]
pub(super) struct Writer {
    /// The peer's HTTP address, or `None` while it is stopped.
    peer: Mutex<Option<SocketAddr>>,
    acknowledged: AtomicUsize,
    stopped: AtomicBool,
    /// The time between two writes.
    interval: Duration,
}

impl Writer {
    /// Returns a writer that leaves the processor to other tests during a long wait.
    pub(super) fn paced() -> Self {
        Self {
            interval: Duration::from_millis(50),
            ..Self::default()
        }
    }

    pub(super) fn run(&self, nth: usize) {
        while !self.stopped.load(Ordering::Relaxed) {
            let key = key(nth, self.acknowledged());
            let put = Request::put(format!("/v1/kv/{key}"), key);
            match self.peer().and_then(|peer| put.send(peer)) {
                Some(response) if response.status == 200 => {
                    self.acknowledged.fetch_add(1, Ordering::Relaxed);
                    pause(self.interval.max(LEAST_INTERVAL));
                }
                // Back off while the peer is stopped or has no leader.
                _ => pause(Duration::from_millis(20)),
            }
        }
    }

    pub(super) fn point_at(&self, peer: Option<SocketAddr>) {
        *self.peer.lock().unwrap() = peer;
    }

    pub(super) fn peer(&self) -> Option<SocketAddr> {
        *self.peer.lock().unwrap()
    }

    pub(super) fn acknowledged(&self) -> usize {
        self.acknowledged.load(Ordering::Relaxed)
    }
}

/// Stops the writers, also when the test panics: their scope would otherwise never end.
pub(super) struct StopOnDrop<'a>(pub(super) &'a [Writer]);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        for writer in self.0 {
            writer.stopped.store(true, Ordering::Relaxed);
        }
    }
}
