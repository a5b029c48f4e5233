//! The choice between a replay and a snapshot, as a pure function of sizes and measured rates.
//!
//! | Way | Bytes on the link | Work of the late peer |
//! |---|---|---|
//! | replay | the missed entries | applying them |
//! | snapshot | the changed items, and the search for them | hashing and storing the whole state |
//!
//! Both ways have the same compression, sources and rate limits, so their bytes compare as they
//! are. A way wins if it is clearly cheaper in one measure and not much dearer in the other. If a
//! fast link makes the two measures disagree, the time decides.
//!
//! The link's rate is known only from a replay, so a catch-up that depends on it starts as one.

use std::time::Duration;

use crate::catch_up::Way;

/// Bytes of entries that are always replayed, because a marker, offers and an install cost
/// something too. With their packets' headers they take 1 MiB.
pub(super) const ALWAYS_REPLAYED: u64 = 896 << 10;

/// The least bytes that a snapshot must save, because a change of the way loses the entries in
/// flight.
pub(super) const SNAPSHOT_OVERHEAD: u64 = 512 << 10;

/// The time that a marker, its offers and an install take without any data.
const MARKER_MICROS: u64 = 100_000;

/// Bytes of state per second that a follower compares and writes to a checkpoint.
const RESTORE_RATE: u64 = 100 << 20;

/// Bytes of entries per second that a follower stores and applies.
const APPLY_RATE: u64 = 50 << 20;

/// The shortest and the longest measurement of a replay, apart from its round trips.
const MEASUREMENT: (Duration, Duration) = (Duration::from_millis(20), Duration::from_secs(1));

/// The round trips in which the first appends of a replay are requested and acknowledged.
const FIRST_ROUND_TRIPS: u32 = 3;

/// The most time for those. A longer round trip is usually the queue that the replay itself causes.
const LONGEST_START: Duration = Duration::from_millis(300);

/// The inputs of the choice. All sizes are bytes before compression.
#[derive(Clone, Copy, Debug)]
pub(super) struct Costs {
    /// The committed entries that the follower lacks.
    pub(super) gap: u64,
    /// The leader's state.
    pub(super) state: u64,
    /// What a snapshot would put on the link, if that is known.
    pub(super) difference: Option<u64>,
    /// What the replay has achieved so far.
    pub(super) replayed: Option<Replayed>,
    pub(super) round_trip: Duration,
    /// The time that a snapshot is taken to cost at least. With it, a snapshot is chosen only for a
    /// replay that has been measured to take longer.
    pub(super) least_restore: Option<Duration>,
}

/// The progress of a replay.
#[derive(Clone, Copy, Debug)]
pub(super) struct Replayed {
    /// The bytes that the follower has acknowledged.
    pub(super) bytes: u64,
    /// The bytes of the entries that may have arrived almost whole, without an ack.
    pub(super) arriving: u64,
    pub(super) took: Duration,
    /// Whether the group has lately written faster than the replay runs.
    pub(super) is_outrun: bool,
}

impl Costs {
    /// Returns the cheaper way to close the rest of the gap.
    pub(super) fn choose(&self) -> Way {
        let replayed = self.replayed.map_or(0, |replayed| replayed.bytes);
        let is_small = self.least_restore.is_none() && self.gap + replayed <= ALWAYS_REPLAYED;
        if is_small || self.gap <= SNAPSHOT_OVERHEAD {
            return Way::Replay;
        }
        let difference = self.difference.unwrap_or(u64::MAX).min(self.state);
        let arriving = self.replayed.map_or(0, |replayed| replayed.arriving);
        let overhead = SNAPSHOT_OVERHEAD.max(arriving);
        let saves_bytes = self.gap > clearly_more(difference) + overhead;
        let wastes_bytes = difference > self.gap + self.gap / 8;

        let rate = self.rate();
        let on_link = |bytes| rate.map_or(0, |rate| micros(bytes, rate));
        let replay = on_link(self.gap).max(micros(self.gap, APPLY_RATE));
        let restore = micros(self.state, RESTORE_RATE);
        let snapshot = on_link(difference + overhead).saturating_add(restore);
        let is_cheaper = match self.least_restore {
            Some(least) => {
                let snapshot = snapshot.max(least.as_micros() as u64);
                // A snapshot from the middle of a burst would need a second one after it.
                let is_early =
                    (self.replayed).is_some_and(|it| it.is_outrun && it.bytes < difference / 2);
                rate.is_some() && !is_early && saves_bytes && replay > clearly_more(snapshot)
            }
            None if saves_bytes => snapshot <= clearly_more(replay),
            None if self.gap > self.state => replay > clearly_more(snapshot),
            None => !wastes_bytes && replay > clearly_more(snapshot) + MARKER_MICROS,
        };
        if is_cheaper {
            Way::Snapshot
        } else {
            Way::Replay
        }
    }

    /// Returns the most bytes per second that the replay may have, once it has run for long enough.
    /// A measurement may take a quarter of the time that a wrong snapshot would cost.
    fn rate(&self) -> Option<u64> {
        let Replayed {
            bytes,
            arriving,
            took,
            ..
        } = self.replayed?;
        let restore = Duration::from_micros(micros(self.state, RESTORE_RATE));
        let (shortest, longest) = MEASUREMENT;
        // The first answer may wait for a disk, which says nothing about the link.
        let least = if bytes == 0 { longest } else { shortest };
        let measurement = (restore / 4).clamp(least, longest);
        let rate = u128::from(bytes + arriving) * 1_000_000 / took.as_micros().max(1);
        let start = (self.round_trip * FIRST_ROUND_TRIPS).min(LONGEST_START);
        let is_measured = took >= measurement + start;
        is_measured.then(|| u64::try_from(rate).unwrap_or(u64::MAX))
    }
}

/// Adds a quarter, which covers the errors of the estimates.
fn clearly_more(cost: u64) -> u64 {
    cost.saturating_add(cost / 4)
}

/// Returns the microseconds that `bytes` take at `rate` bytes per second.
fn micros(bytes: u64, rate: u64) -> u64 {
    bytes.saturating_mul(1_000_000) / rate.max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: u64 = 1_000_000;

    /// Returns the costs of a replay that has had `rate` bytes per second, if it has begun.
    fn costs(gap: u64, state: u64, difference: Option<u64>, rate: Option<u64>) -> Costs {
        let took = Duration::from_secs(2);
        Costs {
            gap,
            state,
            difference,
            replayed: rate.map(|rate| Replayed {
                bytes: 2 * rate,
                arriving: 0,
                took,
                is_outrun: false,
            }),
            round_trip: Duration::from_millis(1),
            least_restore: None,
        }
    }

    #[test]
    fn the_way_follows_from_the_sizes_and_the_link() {
        use Way::{Replay, Snapshot};
        let (thin, fast) = (Some(MB / 2), Some(200 * MB));
        for (what, gap, state, difference, rate, way) in [
            ("a small gap", MB / 2, 1_000, Some(0), thin, Replay),
            ("more than the state", 9 * MB, 3 * MB, None, None, Snapshot),
            ("scattered", 12 * MB, 260 * MB, Some(25 * MB), thin, Replay),
            ("distinct", 16 * MB, 48 * MB, Some(16 * MB), thin, Replay),
            ("most keys", 40 * MB, 48 * MB, Some(40 * MB), None, Snapshot),
            ("opaque", 30 * MB, 48 * MB, None, thin, Replay),
            ("hot keys", 30 * MB, 48 * MB, Some(MB), None, Snapshot),
            ("hot, unmeasured", 9 * MB, 260 * MB, Some(MB), None, Replay),
            ("hot, thin link", 9 * MB, 260 * MB, Some(MB), thin, Snapshot),
            ("hot, fast link", 9 * MB, 260 * MB, Some(MB), fast, Replay),
        ] {
            assert_eq!(costs(gap, state, difference, rate).choose(), way, "{what}");
        }
    }

    #[test]
    fn a_replay_has_not_stalled_while_large_entries_may_be_arriving() {
        let mut costs = costs(5 * MB, 4 * MB, Some(2 * MB), Some(0));
        costs.least_restore = Some(Duration::from_secs(60));
        costs.replayed.as_mut().unwrap().arriving = MB;
        assert_eq!(costs.choose(), Way::Replay);
    }

    #[test]
    fn another_restore_must_be_quicker_than_the_measured_replay() {
        for (rate, way) in [
            (None, Way::Replay),
            (Some(10 * MB), Way::Replay),
            (Some(MB), Way::Snapshot),
        ] {
            let mut costs = costs(30 * MB, 3 * MB, Some(MB), rate);
            costs.least_restore = Some(Duration::from_secs(5));
            assert_eq!(costs.choose(), way, "{rate:?}");
        }
    }
}
