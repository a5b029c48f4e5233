//! One direction of a link, without I/O: random loss, a drop-tail queue, a rate and a delay.

use std::{
    collections::VecDeque,
    fmt,
    time::{Duration, Instant},
};

/// The properties of a link, which are the same in both directions.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Shape {
    pub(crate) mbit: u32,
    pub(crate) round_trip_ms: u64,
    pub(crate) loss_percent: u8,
}

#[derive(Debug)]
pub(crate) struct Bottleneck {
    shape: Shape,
    random: fastrand::Rng,
    /// The time at which the last accepted packet leaves the queue.
    busy_until: Instant,
    /// The accepted packets with their arrival times: at most 1.5 round trips of traffic.
    packets: VecDeque<(Instant, Vec<u8>)>,
}

impl Shape {
    /// Returns the time that the link needs to transmit this many bytes.
    pub(crate) fn wire_time(self, bytes: usize) -> Duration {
        Duration::from_nanos(bytes as u64 * 8_000 / u64::from(self.mbit))
    }
}

impl fmt::Display for Shape {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} Mbit/s, {} ms", self.mbit, self.round_trip_ms)?;
        match self.loss_percent {
            0 => Ok(()),
            loss => write!(out, ", {loss} % loss"),
        }
    }
}

impl Bottleneck {
    pub(crate) fn new(shape: Shape, seed: u64, now: Instant) -> Self {
        Self {
            shape,
            random: fastrand::Rng::with_seed(seed),
            busy_until: now,
            packets: VecDeque::new(),
        }
    }

    /// Accepts or drops a packet. The queue holds one round trip of traffic.
    pub(crate) fn push(&mut self, now: Instant, packet: &[u8]) {
        let round_trip = Duration::from_millis(self.shape.round_trip_ms);
        let start = self.busy_until.max(now);
        if self.random.u8(..100) < self.shape.loss_percent || start >= now + round_trip {
            return;
        }
        self.busy_until = start + self.shape.wire_time(packet.len());
        let arrival = self.busy_until + round_trip / 2;
        self.packets.push_back((arrival, packet.to_vec()));
    }

    pub(crate) fn next_arrival(&self) -> Option<Instant> {
        self.packets.front().map(|(arrival, _)| *arrival)
    }

    /// Returns the next packet, if it has arrived.
    pub(crate) fn pop(&mut self, now: Instant) -> Option<Vec<u8>> {
        if self.next_arrival()? > now {
            return None;
        }
        self.packets.pop_front().map(|(_, packet)| packet)
    }
}
