//! The plan of a catch-up under load: a thin link that fails periodically, and writes that go on.
//!
//! A scenario states the plan as an operator's request at the late peer, for example
//! `join rate=500000 up=10000 down=12000 keys=10000 value=1000 writes=10000 outage=cut`.

use std::{fmt, time::Duration};

use quorate_core::limits;

use super::Scenario;

/// The conditions under which one peer must catch up.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct LoadedJoin {
    /// The bytes per second of the peer's link while it works.
    pub(crate) rate: u64,
    /// The length of a working period.
    pub(crate) up: Duration,
    /// The length of an outage. Zero means a steady link.
    pub(crate) down: Duration,
    /// The number of keys in the state. The writes overwrite them at random.
    pub(crate) keys: u32,
    /// The size of each value.
    pub(crate) value: u32,
    /// The bytes per second that the entries of the writes take on a link.
    pub(crate) writes: u64,
    pub(crate) outage: Outage,
    /// The number of writes that the peer has missed, if it has had the state before.
    pub(crate) missed: Option<u32>,
}

/// What happens in an outage.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Outage {
    /// The link carries nothing.
    Cut,
    /// As `Cut`, and the peer never has a path to the leader.
    Tunnel,
    /// As `Cut`, and leadership moves in each working period.
    Transfer,
    /// The peer's process is killed.
    Restart,
}

const OUTAGES: [(Outage, &str); 4] = [
    (Outage::Cut, "cut"),
    (Outage::Tunnel, "tunnel"),
    (Outage::Transfer, "transfer"),
    (Outage::Restart, "restart"),
];

impl LoadedJoin {
    /// Reads the text that [`fmt::Display`] writes.
    pub(crate) fn decode(text: &str) -> Option<Self> {
        let field = |name: &str| {
            let mut words = text.split(' ');
            words.find_map(|word| word.strip_prefix(name)?.strip_prefix('='))
        };
        let positive = |name| field(name)?.parse::<u32>().ok().filter(|value| *value > 0);
        let outage = field("outage")?;
        let (outage, _) = OUTAGES.iter().find(|(_, name)| *name == outage)?;
        Some(Self {
            rate: positive("rate")?.into(),
            up: Duration::from_millis(positive("up")?.into()),
            down: Duration::from_millis(field("down")?.parse::<u32>().ok()?.into()),
            keys: positive("keys")?,
            value: positive("value")?,
            writes: field("writes")?.parse::<u32>().ok()?.into(),
            outage: *outage,
            missed: positive("missed"),
        })
    }

    /// Returns the bytes of the state's keys and values.
    pub(crate) fn state_bytes(&self) -> u64 {
        u64::from(self.keys) * (u64::from(self.value) + KEY_BYTES)
    }

    /// Returns the bytes that the peer lacks at the start.
    pub(crate) fn missing_bytes(&self) -> u64 {
        match self.missed {
            Some(writes) => u64::from(writes) * self.entry_bytes(),
            None => self.state_bytes(),
        }
    }

    /// Returns the bytes that the entry of one write takes on a link.
    pub(crate) fn entry_bytes(&self) -> u64 {
        let payload = u64::from(self.value) + KEY_BYTES + ENTRY_HEADER;
        payload + payload / PAYLOAD_PER_HEADER_BYTE
    }

    /// Returns the bytes per second that the writes take if each frame carries many entries.
    pub(crate) fn batched_writes(&self) -> u64 {
        let entry = u64::from(self.value) + KEY_BYTES + BATCHED_ENTRY_HEADER;
        self.writes * entry / self.entry_bytes()
    }

    /// Returns the time that a working period may need before its first chunk.
    pub(crate) fn setup_time(&self, scenario: &Scenario) -> Duration {
        let round_trip = Duration::from_nanos(scenario.network.delay.high * 2);
        let dial = Duration::from_nanos(scenario.network.dial_timeout.high) + DIAL_BACKOFF;
        // A learner without a leader asks for one once per election timeout.
        let request = match self.outage {
            Outage::Transfer => scenario.profile.election_max,
            Outage::Cut | Outage::Tunnel | Outage::Restart => Duration::ZERO,
        };
        dial + round_trip * SETUP_ROUND_TRIPS + request
    }

    /// Returns the link's average rate, if each working period loses `setup` to handshakes.
    pub(crate) fn average_rate(&self, setup: Duration) -> u64 {
        if self.down.is_zero() && self.outage == Outage::Transfer && !setup.is_zero() {
            // Each transfer wastes the former leader's window, and the append that exceeds it.
            let wasted = 3 * limits::WINDOW_LEAST as u64 / 2;
            return (self.rate).saturating_sub(wasted * 1_000 / self.up.as_millis() as u64);
        }
        if self.down.is_zero() {
            return self.rate;
        }
        let useful = self.up.saturating_sub(setup).as_millis();
        let period = (self.up + self.down).as_millis();
        (u128::from(self.rate) * useful / period) as u64
    }
}

/// The longest pause between two dials of a peer.
const DIAL_BACKOFF: Duration = Duration::from_secs(2);

/// The round trips of a handshake, a request for a snapshot, and the descent to its leaves.
const SETUP_ROUND_TRIPS: u32 = 12;

/// The size of a key with its prefix and its lengths.
pub(crate) const KEY_BYTES: u64 = 16;

/// The bytes of the frame and the packet that carry a single entry, and of its commit notice.
const ENTRY_HEADER: u64 = 270;

/// The bytes around the payload of an entry that shares its frame with many others.
const BATCHED_ENTRY_HEADER: u64 = 48;

/// A full packet has one byte of header for this many bytes of payload.
const PAYLOAD_PER_HEADER_BYTE: u64 = 23;

impl fmt::Display for LoadedJoin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            rate,
            keys,
            value,
            writes,
            ..
        } = self;
        let (up, down) = (self.up.as_millis(), self.down.as_millis());
        let outage = OUTAGES.iter().find(|(outage, _)| *outage == self.outage);
        let outage = outage.map_or("", |(_, name)| name);
        write!(
            f,
            "rate={rate} up={up} down={down} keys={keys} value={value} writes={writes} \
             outage={outage}"
        )?;
        self.missed
            .map_or(Ok(()), |missed| write!(f, " missed={missed}"))
    }
}
