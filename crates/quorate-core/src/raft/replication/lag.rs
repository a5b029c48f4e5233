//! Detects a follower that receives data more slowly than the group writes, for status output.
//!
//! Such a follower never catches up, although nothing fails. A follower that restores a snapshot
//! also lags more and more while chunks use its link, but catches up afterwards. So the committed
//! bytes are compared with the entries and the new snapshot data together.
//!
//! A follower knows only the number of the entries that it lacks. It asks the leader for their
//! size, and tells the leader its verdict in the same message. A released leader does not answer,
//! so the follower also estimates the size from the entries that arrive. Entries from before the
//! lag do not count for that, because their size says nothing about the current writes.
//!
//! A link that fails periodically is judged by its average rate. One long outage is left out,
//! because it says nothing about the rate from now on.

use std::{collections::VecDeque, ops::Range, time::Duration};

use crate::{
    cursor::Index, id::Member, membership::Outrun, outbox::Outbox, raft::Raft, time::Time,
    wire::SyncMessage,
};

/// The length of a measurement. A measurement of over twice this length has had an outage.
const INTERVAL: Duration = Duration::from_secs(3);

/// The time over which the rates of a steady link are averaged.
const WINDOW: Duration = Duration::from_secs(18);

/// The measurements that are kept: enough for two outages a minute apart.
const SAMPLES: usize = 24;

/// A follower's measurements since it last had all committed entries.
#[derive(Clone, Hash, Debug, Default)]
pub(in crate::raft) struct Lag {
    current: Option<Measurement>,
    /// The leader's commit index when the lag began.
    backlog_end: Index,
    /// The mean size of the latest entries that have arrived from after the backlog.
    entry_size: u64,
    /// Whether an entry has taken an interval to arrive, and none a third of that since.
    is_lagging: bool,
    samples: VecDeque<RateSample>,
    verdict: Option<Outrun>,
}

/// The measurement in progress.
#[derive(Clone, Copy, Hash, Debug)]
struct Measurement {
    since: Time,
    /// The leader's commit index at the start.
    commit: Index,
    /// The last index that had arrived at the start.
    received: Index,
    entries: u64,
    entry_bytes: u64,
    chunk_bytes: u64,
}

/// A completed measurement.
#[derive(Clone, Copy, Hash, Debug)]
struct RateSample {
    took: Duration,
    /// The leader's commit index at the end.
    commit: Index,
    written: u64,
    /// Whether the leader has stated `written`.
    is_exact: bool,
    received: u64,
}

impl Lag {
    pub(in crate::raft) fn note_entries(&mut self, entries: usize, bytes: usize) {
        if let Some(current) = &mut self.current {
            current.entries += entries as u64;
            current.entry_bytes += bytes as u64;
        }
    }

    /// Records the leader's commit index and the last index that has arrived. Returns the indexes
    /// of a completed measurement if the leader should hear of it.
    fn observe(&mut self, now: Time, commit: Index, received: Index) -> Option<Range<Index>> {
        if received >= commit {
            *self = Self::default();
            return None;
        }
        if let Some(current) = self.current {
            let age = now.since(current.since);
            if received < current.commit {
                self.is_lagging |= age >= INTERVAL;
            } else if age <= INTERVAL / 3 {
                self.is_lagging = false;
            }
        }
        // One chunk or large entry may take longer than the interval.
        let is_running = |current: Measurement| {
            now.since(current.since) < INTERVAL || current.entry_bytes + current.chunk_bytes == 0
        };
        if self.current.is_some_and(is_running) {
            return None;
        }
        let next = Measurement {
            since: now,
            commit,
            received,
            entries: 0,
            entry_bytes: 0,
            chunk_bytes: 0,
        };
        let Some(ended) = self.current.replace(next) else {
            self.backlog_end = commit;
            return None;
        };
        let is_recent = received > self.backlog_end && received > ended.received;
        if is_recent && ended.entries > 0 {
            self.entry_size = ended.entry_bytes / ended.entries;
        }
        if self.samples.len() == SAMPLES {
            self.samples.pop_front();
        }
        self.samples.push_back(RateSample {
            took: now.since(ended.since),
            commit,
            written: commit.since(ended.commit).saturating_mul(self.entry_size),
            is_exact: false,
            received: ended.entry_bytes + ended.chunk_bytes,
        });
        // The leader's answer comes a round trip later. The verdict must not flicker until then.
        let is_behind = received < ended.commit;
        if !is_behind || !self.samples.iter().rev().take(3).any(|one| one.is_exact) {
            self.verdict = self.judge();
        }
        (is_behind || self.verdict.is_some()).then_some(ended.commit..commit)
    }

    /// Takes the leader's statement of the bytes in the measurement that ended at `commit`.
    fn correct(&mut self, commit: Index, bytes: u64) -> bool {
        let Some(sample) = self.samples.back_mut().filter(|one| one.commit == commit) else {
            return false;
        };
        sample.written = bytes;
        sample.is_exact = true;
        let before = self.verdict;
        self.verdict = self.judge();
        before.is_some() != self.verdict.is_some()
    }

    /// Returns the rates if the writes are faster in both halves of the window, so that one burst
    /// does not count.
    fn judge(&self) -> Option<Outrun> {
        let window = self.window();
        let (newer, older) = window.split_at(window.len() / 2);
        let received = rate(&window, |sample| sample.received);
        let margin = if newer.first()?.is_exact {
            0
        } else {
            received / 16
        };
        let is_faster = |half| rate(half, |sample| sample.written) > received + margin;
        (is_faster(newer) && is_faster(older)).then(|| Outrun {
            written: rate(&window, |sample| sample.written),
            received,
        })
    }

    /// Returns the samples to average over, newest first.
    fn window(&self) -> Vec<RateSample> {
        let has_outage = |sample: &RateSample| sample.took > INTERVAL * 2;
        let newest_first = self.samples.iter().rev().copied();
        let first_outage = self.samples.iter().position(has_outage);
        let last_outage = self.samples.iter().rposition(has_outage);
        if let Some((first, last)) = first_outage.zip(last_outage)
            && first < last
        {
            // This many samples cover whole periods, wherever in a period they end.
            return newest_first.take((last - first).max(2)).collect();
        }
        let mut window = Vec::new();
        for sample in newest_first.filter(|sample| sample.took <= WINDOW) {
            if total_time(&window) >= WINDOW {
                break;
            }
            window.push(sample);
        }
        window
    }
}

fn total_time(samples: &[RateSample]) -> Duration {
    samples.iter().map(|sample| sample.took).sum()
}

/// Returns the bytes per second over `samples`.
fn rate(samples: &[RateSample], bytes: fn(&RateSample) -> u64) -> u64 {
    let bytes: u128 = samples.iter().map(|one| u128::from(bytes(one))).sum();
    let rate = bytes * 1_000 / total_time(samples).as_millis().max(1);
    u64::try_from(rate).unwrap_or(u64::MAX)
}

impl Raft {
    /// Records new snapshot data that has arrived.
    pub(crate) fn note_chunk(&mut self, bytes: u64) {
        if let Some(current) = &mut self.lag.current {
            current.chunk_bytes += bytes;
        }
    }

    /// Takes the commit index of a heartbeat, and reports a completed measurement to the leader.
    pub(in crate::raft) fn measure_lag(
        &mut self,
        now: Time,
        leader: Member,
        commit: Index,
        out: &mut Outbox,
    ) {
        let staged = self.restore.last_staged();
        let received = staged.unwrap_or_default().max(self.stream.matched());
        if let Some(measured) = self.lag.observe(now, commit, received) {
            self.report_lag(leader, measured, out);
        }
    }

    fn report_lag(&self, leader: Member, measured: Range<Index>, out: &mut Outbox) {
        let message = SyncMessage::Lag {
            after: measured.start,
            upto: measured.end,
            outrun: self.outrun().map(|rates| (rates.written, rates.received)),
        };
        out.sync_messages.push((leader, message));
    }

    /// On the leader: records a follower's verdict, and tells it the size of `measured` entries.
    pub(crate) fn on_lag(
        &mut self,
        from: Member,
        measured: Range<Index>,
        outrun: Option<Outrun>,
        out: &mut Outbox,
    ) {
        let Some(progress) = self.role.progress_mut(from) else {
            return;
        };
        progress.note_outrun(outrun, measured.end);
        let entries = measured.end.since(measured.start);
        if entries == 0 {
            return;
        }
        // The latest entries stand for those that are compacted.
        let base = self.log.base().index;
        let last = measured.end.max(base.next()).min(self.log.last().index);
        let after = measured.start.max(base).min(last);
        let known = self.log.bytes_between(after, last) as u128;
        let bytes = known * u128::from(entries) / u128::from(last.since(after).max(1));
        let message = SyncMessage::Written {
            upto: measured.end,
            bytes: u64::try_from(bytes).unwrap_or(u64::MAX),
        };
        out.sync_messages.push((from, message));
    }

    /// Handles the leader's answer to a report, and tells the leader if the verdict has changed.
    pub(crate) fn on_written(&mut self, from: Member, upto: Index, bytes: u64, out: &mut Outbox) {
        if self.leader() == Some(from) && self.lag.correct(upto, bytes) {
            self.report_lag(from, upto..upto, out);
        }
    }

    /// Returns the highest index that this peer knows to be committed.
    pub(crate) fn leader_commit(&self) -> Index {
        self.commit.reported().max(self.commit.index())
    }

    /// Returns true if this follower has lacked a committed entry for several seconds.
    pub(crate) fn is_lagging(&self) -> bool {
        !self.is_leader() && self.lag.is_lagging && self.commit.index() < self.commit.reported()
    }

    /// Returns the rates if the group commits data faster than this follower receives it.
    pub(crate) fn outrun(&self) -> Option<Outrun> {
        // A peer with a full disk drops entries, and reports that cause instead.
        let applies = !self.is_leader() && !self.reports_full_disk();
        self.lag.verdict.filter(|_| applies)
    }

    /// On the leader: returns the rates that `member` has reported, until it has the entries that
    /// it lacked then.
    pub(crate) fn outrun_member(&self, member: Member) -> Option<Outrun> {
        self.role.progress(member)?.outrun()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A follower that restores a snapshot, beside a leader that commits entries of 1,000 bytes.
    #[derive(Default)]
    struct Link {
        lag: Lag,
        now: Time,
        commit: Index,
    }

    impl Link {
        /// Passes `seconds`, in which nothing arrives if `received` is `None`. The rates are in
        /// kilobytes per second. Returns true if the follower ever reports being outrun.
        fn run(&mut self, seconds: u64, written: u64, received: Option<u64>) -> bool {
            let mut was_outrun = false;
            for _ in 0..seconds {
                self.now = self.now.after(Duration::from_secs(1));
                self.commit.0 += written;
                let Some(received) = received else { continue };
                if let Some(current) = &mut self.lag.current {
                    current.chunk_bytes += received * 1_000;
                }
                if let Some(measured) = self.lag.observe(self.now, self.commit.next(), Index(0)) {
                    let bytes = measured.end.since(measured.start) * 1_000;
                    self.lag.correct(measured.end, bytes);
                }
                was_outrun |= self.lag.verdict.is_some();
            }
            was_outrun
        }
    }

    #[test]
    fn faster_writes_are_reported_with_both_rates_until_they_slow_down() {
        let mut link = Link::default();
        assert!(!link.run(60, 90, Some(100)));
        assert!(link.run(20, 120, Some(100)));
        link.run(20, 120, Some(100));
        let rates = link.lag.verdict.unwrap();
        assert_eq!((rates.written, rates.received), (120_000, 100_000));
        link.run(12, 10, Some(100));
        assert_eq!(link.lag.verdict, None);
    }

    #[test]
    fn a_follower_lags_from_a_delay_of_three_seconds_until_one_of_a_second() {
        let (mut lag, mut second) = (Lag::default(), 10);
        for (delay, is_lagging) in [(2, false), (4, true), (2, true), (1, false)] {
            for _ in 0..9 {
                second += 1;
                lag.note_entries(1, 100);
                let now = Time(0).after(Duration::from_secs(second));
                lag.observe(now, Index(second), Index(second - delay));
            }
            assert_eq!(lag.is_lagging, is_lagging, "{delay} s");
        }
    }

    #[test]
    fn one_burst_and_one_long_outage_are_not_reported() {
        let mut link = Link::default();
        assert!(!link.run(10, 10, Some(100)));
        assert!(!link.run(1, 50_000, Some(100)));
        assert!(!link.run(30, 10, Some(100)));
        link.run(300, 50, None);
        assert!(!link.run(30, 50, Some(100)));
    }

    #[test]
    fn a_link_that_fails_periodically_is_judged_by_its_average_rate() {
        for (written, is_outrun) in [(15, false), (40, true)] {
            let (mut link, mut was_outrun) = (Link::default(), false);
            for _ in 0..4 {
                was_outrun |= link.run(10, written, Some(100));
                link.run(30, written, None);
            }
            assert_eq!(was_outrun, is_outrun, "{written} kB/s");
        }
    }
}
