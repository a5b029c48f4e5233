//! One direction of a link, without I/O: random loss, a drop-tail queue or a policer, a rate, a
//! delay and jitter.

use std::{
    collections::VecDeque,
    fmt,
    time::{Duration, Instant},
};

/// The traffic that a policer lets pass at once, as a time at its rate.
const POLICER_BURST: Duration = Duration::from_millis(50);

/// The properties of a link, which are the same in both directions.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Shape {
    pub(crate) kbit: u32,
    pub(crate) round_trip_ms: u64,
    pub(crate) loss_percent: u8,
    /// The most that jitter adds to the delay of one direction.
    pub(crate) jitter_ms: u64,
    pub(crate) buffer: Buffer,
}

/// The treatment of packets that exceed the rate.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Buffer {
    /// A queue holds one round trip of traffic.
    RoundTrip,
    /// A queue holds this many milliseconds of traffic.
    Millis(u64),
    /// A token bucket drops the packets, and delays none.
    Policer,
}

#[derive(Debug)]
pub(crate) struct Bottleneck {
    shape: Shape,
    random: fastrand::Rng,
    /// The time at which the last accepted packet leaves the queue.
    busy_until: Instant,
    /// The current extra delay, and when the next one is drawn.
    jitter: Duration,
    jitter_until: Instant,
    /// The accepted packets with their arrival times. A packet never overtakes an earlier one.
    packets: VecDeque<(Instant, Vec<u8>)>,
}

impl Shape {
    /// Returns a link without loss or jitter.
    pub(crate) const fn clean(kbit: u32, round_trip_ms: u64) -> Self {
        Self {
            kbit,
            round_trip_ms,
            loss_percent: 0,
            jitter_ms: 0,
            buffer: Buffer::RoundTrip,
        }
    }

    /// Returns the time that the link needs to transmit this many bytes.
    pub(crate) fn wire_time(self, bytes: usize) -> Duration {
        Duration::from_nanos(bytes as u64 * 8_000_000 / u64::from(self.kbit))
    }

    pub(crate) fn bytes_per_second(self) -> usize {
        self.kbit as usize * 125
    }

    /// Returns the backlog at which packets are dropped.
    fn longest_backlog(self) -> Duration {
        match self.buffer {
            Buffer::RoundTrip => Duration::from_millis(self.round_trip_ms),
            Buffer::Millis(millis) => Duration::from_millis(millis),
            Buffer::Policer => POLICER_BURST,
        }
    }
}

impl fmt::Display for Shape {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.kbit.is_multiple_of(1000) {
            write!(out, "{} Mbit/s", self.kbit / 1000)?;
        } else {
            write!(out, "{} kbit/s", self.kbit)?;
        }
        write!(out, ", {} ms", self.round_trip_ms)?;
        if self.loss_percent > 0 {
            write!(out, ", {} % loss", self.loss_percent)?;
        }
        if self.jitter_ms > 0 {
            write!(out, ", {} ms of jitter", self.jitter_ms)?;
        }
        match self.buffer {
            Buffer::RoundTrip => Ok(()),
            Buffer::Millis(millis) => write!(out, ", a buffer of {millis} ms"),
            Buffer::Policer => write!(out, ", policed"),
        }
    }
}

impl Bottleneck {
    pub(crate) fn new(shape: Shape, seed: u64, now: Instant) -> Self {
        Self {
            shape,
            random: fastrand::Rng::with_seed(seed),
            busy_until: now,
            jitter: Duration::ZERO,
            jitter_until: now,
            packets: VecDeque::new(),
        }
    }

    /// Accepts or drops a packet.
    pub(crate) fn push(&mut self, now: Instant, packet: &[u8]) {
        let start = self.busy_until.max(now);
        let is_lost = self.random.u8(..100) < self.shape.loss_percent;
        if is_lost || start > now + self.shape.longest_backlog() {
            return;
        }
        self.busy_until = start + self.shape.wire_time(packet.len());
        let departure = match self.shape.buffer {
            Buffer::Policer => now,
            Buffer::RoundTrip | Buffer::Millis(_) => self.busy_until,
        };
        let delay = Duration::from_millis(self.shape.round_trip_ms) / 2 + self.jitter(now);
        self.packets.push_back((departure + delay, packet.to_vec()));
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

    /// Each draw holds for a while. With one draw per packet and no overtaking, every packet of a
    /// fast link would wait for nearly the maximum.
    fn jitter(&mut self, now: Instant) -> Duration {
        if now >= self.jitter_until {
            let most = self.shape.jitter_ms;
            self.jitter = Duration::from_micros(self.random.u64(..=most * 1000));
            self.jitter_until = now + Duration::from_millis(most);
        }
        self.jitter
    }
}
