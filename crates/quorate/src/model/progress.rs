//! Progress reports for a catch-up.

use std::{sync::Arc, time::Duration};

use chrono::{DateTime, Utc};
use quorate_core::{Cursor, GroupEvent, PeerId, SessionId, Time, unstable::ReplayView};

use crate::limits::PROGRESS_RANGES;

/// The progress of a catch-up, in which a lagging peer fetches a snapshot or its missed entries
/// from other peers.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct SessionProgress {
    /// The id of the catch-up.
    pub session: SessionId,
    /// The current phase.
    pub phase: SessionPhase,
    /// When the catch-up started.
    pub since: DateTime<Utc>,
    /// The cursor of the snapshot, once one is chosen.
    pub anchor: Option<Cursor>,
    /// Items verified so far.
    pub items: u64,
    /// Items in the snapshot.
    pub items_total: u64,
    /// Log entries received so far in [`SessionPhase::FetchingLog`], and otherwise 0.
    pub entries: u64,
    /// Log entries that this peer has missed in [`SessionPhase::FetchingLog`], and otherwise 0.
    pub entries_total: u64,
    /// Bytes of keys and values fetched so far, without data reused from an earlier snapshot. In
    /// [`SessionPhase::FetchingLog`], the bytes are those of entries.
    pub bytes: u64,
    /// Bytes of keys and values in the snapshot, or an estimate of those of the missed entries.
    pub bytes_total: u64,
    /// The share of each provider, sorted by peer id.
    pub sources: Vec<SourceProgress>,
    /// Bytes per second since the snapshot was chosen.
    pub rate: u64,
    /// The remaining time at the pace of the last 5 to 10 seconds, or `None` if there is no
    /// estimate.
    pub left: Option<Duration>,
    ranges: Arc<Vec<RestoredRange>>,
    /// When the catch-up started, or last verified anything.
    pub(crate) advanced: DateTime<Utc>,
    pub(crate) attempts: SnapshotAttempts,
}

/// The snapshots that a catch-up has begun and lost.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct SnapshotAttempts {
    /// The bytes that all of them have fetched.
    pub(crate) bytes: u64,
    /// The fewest items that any of them has left unverified.
    least_missing: Option<u64>,
    /// The number of the latest ones that have not lowered `least_missing`.
    futile: u32,
}

impl SnapshotAttempts {
    /// Returns true if the catch-up is unlikely to end while its link keeps failing.
    pub(crate) fn are_futile(&self) -> bool {
        self.futile >= 2
    }

    /// Adds the snapshot whose restore has ended at `progress`.
    fn with(mut self, progress: &SessionProgress) -> Self {
        self.bytes = self.bytes.saturating_add(progress.bytes);
        if progress.bytes == 0 {
            return self;
        }
        let missing = progress.items_total.saturating_sub(progress.items);
        // Without a missing item, the restore fetches pieces of large values, which add up.
        if missing == 0 || self.least_missing.is_none_or(|least| missing < least) {
            self.least_missing = Some(missing);
            self.futile = 0;
        } else if self.bytes >= progress.bytes_total {
            // Until then, ranges that were never fetched come first, and only they are counted.
            self.futile = self.futile.saturating_add(1);
        }
        self
    }
}

/// Consecutive items of a snapshot that one provider served.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct RestoredRange {
    /// The provider.
    pub peer: PeerId,
    /// The rank of the first item.
    pub start: u64,
    /// The rank after the last item.
    pub end: u64,
}

/// The phase of a catch-up.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum SessionPhase {
    /// Requesting a snapshot and waiting for its digest to be confirmed.
    Asking,
    /// Fetching the snapshot.
    Restoring,
    /// The snapshot is installed, and the entries after it are being applied.
    Replaying,
    /// Fetching the missed log entries. Such a catch-up has no snapshot, and no other phase.
    FetchingLog,
}

/// The data that a catch-up has fetched from one provider.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct SourceProgress {
    /// The provider.
    pub peer: PeerId,
    /// Items fetched from the provider.
    pub items: u64,
    /// Bytes of keys and values fetched from the provider.
    pub bytes: u64,
    /// Bytes per second from the provider since the snapshot was chosen.
    pub rate: u64,
}

/// Tracks the progress of a group's catch-ups from their events.
#[derive(Debug, Default)]
pub(crate) struct Sessions {
    now: Option<Following>,
    /// The latest catch-up that has installed a snapshot and ended.
    last: Option<Arc<SessionProgress>>,
}

#[derive(Debug)]
struct Following {
    progress: SessionProgress,
    /// When the snapshot was chosen.
    chosen: Time,
    /// The number of the snapshot's items that this peer already had. Known after the first chunk.
    before: Option<u64>,
    /// The number of items that outlines have since shown to be here already.
    reused: u64,
    /// In a replay: the index at which it began, and the entries that providers have sent.
    first: quorate_core::Index,
    fetched_entries: u64,
    /// Two earlier moments, at least [`PACE_INTERVAL`] apart. The pace counts from the first.
    marks: [Mark; 2],
}

/// The progress at one moment.
#[derive(Clone, Copy, Debug, Default)]
struct Mark {
    time: Time,
    bytes: u64,
    /// The verified items, without those that this peer already had.
    items: u64,
}

/// The least time over which the pace is measured. A link's rate may change during a catch-up.
const PACE_INTERVAL: Duration = Duration::from_secs(5);

/// The bytes after which a large restore has a pace. A smaller answer measures only the round trip.
const PACE_BYTES: u64 = 4 << 10;

impl Following {
    fn new(session: SessionId, time: Time, wall: DateTime<Utc>) -> Self {
        Self {
            progress: SessionProgress::new(session, wall),
            chosen: time,
            before: None,
            reused: 0,
            first: quorate_core::Index(0),
            fetched_entries: 0,
            marks: [Mark {
                time,
                bytes: 0,
                items: 0,
            }; 2],
        }
    }

    fn on_entries(&mut self, from: PeerId, entries: u64, bytes: u64) {
        if self.progress.phase == SessionPhase::FetchingLog {
            self.progress.brought(from, 0, bytes);
            self.fetched_entries += entries;
        }
    }

    fn on_replay(&mut self, replay: ReplayView, time: Time, wall: DateTime<Utc>) {
        let progress = &mut self.progress;
        let entries = replay.reached.since(self.first);
        let rest = replay.target.since(replay.reached);
        progress.entries_total = entries + rest;
        if std::mem::replace(&mut progress.entries, entries) == entries {
            return;
        }
        progress.advanced = wall;
        progress.measure_rates(time.since(self.chosen));
        let (bytes, items) = (progress.bytes, entries);
        let start = advance(&mut self.marks, Mark { time, bytes, items });
        let taken = time.since(start.time);
        let missing_bytes = if let Some(missing) = replay.missing_bytes {
            progress.left = time_for(missing, bytes - start.bytes, taken);
            missing
        } else {
            // A released leader states no sizes, so the entries to come count as average ones.
            progress.left = time_for(rest, entries - start.items, taken);
            let average = bytes / self.fetched_entries.max(1);
            let arrived = self.fetched_entries.max(entries);
            average.saturating_mul(progress.entries_total.saturating_sub(arrived))
        };
        progress.bytes_total = bytes.saturating_add(missing_bytes);
    }
}

/// Moves the marks on if `now` is late enough. Returns the mark from which the pace counts.
fn advance(marks: &mut [Mark; 2], now: Mark) -> Mark {
    if now.time.since(marks[1].time) >= PACE_INTERVAL {
        *marks = [marks[1], now];
    }
    marks[0]
}

/// Returns the time for `rest`, if `done` has `taken` this long.
fn time_for(rest: u64, done: u64, taken: Duration) -> Option<Duration> {
    let nanos = (u128::from(rest) * taken.as_nanos()).checked_div(done.into())?;
    Some(Duration::from_nanos(
        u64::try_from(nanos).unwrap_or(u64::MAX),
    ))
}

impl Sessions {
    /// Updates the progress from an event.
    pub(crate) fn on_event(&mut self, event: &GroupEvent, time: Time, wall: DateTime<Utc>) {
        if let GroupEvent::SessionStarted { session } = event {
            self.now = Some(Following::new(*session, time, wall));
        }
        let Some(following) = &mut self.now else {
            return;
        };
        let Following {
            progress,
            chosen,
            before,
            reused,
            marks,
            ..
        } = following;
        match event {
            GroupEvent::RestoreStarted {
                anchor,
                items,
                bytes,
                ..
            } => {
                progress.attempts = progress.attempts.with(progress);
                progress.phase = SessionPhase::Restoring;
                progress.anchor = Some(*anchor);
                (progress.items_total, progress.bytes_total) = (*items, *bytes);
                (progress.items, progress.bytes) = (0, 0);
                (progress.rate, progress.left) = (0, None);
                progress.sources.clear();
                progress.ranges = Arc::default();
                (*chosen, *before, *reused) = (time, None, 0);
                let (bytes, items) = (0, 0);
                *marks = [Mark { time, bytes, items }; 2];
            }
            GroupEvent::RestoreProgress {
                from,
                items,
                bytes,
                verified,
                ..
            } => {
                progress.brought(*from, *items, *bytes);
                progress.items = *verified;
                progress.advanced = wall;
                let before = before.get_or_insert(verified.saturating_sub(*items));
                *reused += if *bytes == 0 { *items } else { 0 };
                progress.measure_rates(time.since(*chosen));
                progress.estimate(time, *before, *reused, marks);
            }
            &GroupEvent::RangeRestored { from, start, end } => {
                let range = RestoredRange {
                    peer: from,
                    start,
                    end,
                };
                add_range(Arc::make_mut(&mut progress.ranges), range);
            }
            GroupEvent::Restored { .. } => {
                progress.attempts = SnapshotAttempts::default();
                progress.phase = SessionPhase::Replaying;
                progress.items = progress.items_total;
                progress.left = None;
            }
            GroupEvent::Replayed {
                from,
                entries,
                bytes,
            } => following.on_entries(*from, *entries, *bytes),
            GroupEvent::CaughtUp { .. } => self.none_under_way(),
            _ => {}
        }
    }

    /// Updates the progress while the core restores no snapshot.
    pub(crate) fn follow_replay(
        &mut self,
        replay: Option<ReplayView>,
        time: Time,
        wall: DateTime<Utc>,
    ) {
        if self.progress().map(|it| it.session) != replay.map(|it| it.session) {
            self.none_under_way();
        }
        let Some(replay) = replay else { return };
        let following = self.now.get_or_insert_with(|| {
            let mut following = Following::new(replay.session, time, wall);
            following.progress.phase = SessionPhase::FetchingLog;
            following.first = replay.reached;
            following
        });
        following.on_replay(replay, time, wall);
    }

    /// Records that the core has no catch-up in progress, however the last one ended.
    fn none_under_way(&mut self) {
        let ended = self.now.take().map(|following| following.progress);
        if let Some(progress) = ended.filter(|it| it.phase == SessionPhase::Replaying) {
            self.last = Some(Arc::new(progress));
        }
    }

    pub(crate) fn last(&self) -> Option<&Arc<SessionProgress>> {
        self.last.as_ref()
    }

    /// Returns the progress of the current catch-up.
    pub(crate) fn progress(&self) -> Option<&SessionProgress> {
        self.now.as_ref().map(|following| &following.progress)
    }
}

/// Inserts a range in order, and merges ranges to stay within [`PROGRESS_RANGES`].
fn add_range(ranges: &mut Vec<RestoredRange>, range: RestoredRange) {
    ranges.insert(ranges.partition_point(|it| it.start < range.start), range);
    ranges.dedup_by(|next, previous| {
        let joins = previous.peer == next.peer && next.start <= previous.end;
        if joins {
            previous.end = previous.end.max(next.end);
        }
        joins
    });
    if ranges.len() <= PROGRESS_RANGES {
        return;
    }
    let len = |range: RestoredRange| range.end.saturating_sub(range.start);
    let span = |at: &usize| ranges[*at].end.saturating_sub(ranges[at - 1].start);
    if let Some(at) = (1..ranges.len()).min_by_key(span) {
        let next = ranges.remove(at);
        let previous = &mut ranges[at - 1];
        if len(next) > len(*previous) {
            previous.peer = next.peer;
        }
        previous.end = previous.end.max(next.end);
    }
}

impl SessionProgress {
    /// Returns the fetched ranges of the snapshot, in order. Items that this peer already had are
    /// in no range.
    ///
    /// Beyond [`PROGRESS_RANGES`], the shortest neighbours are merged, and the result names the
    /// provider of the longer one.
    pub fn ranges(&self) -> &[RestoredRange] {
        &self.ranges
    }

    pub(crate) fn new(session: SessionId, since: DateTime<Utc>) -> Self {
        Self {
            session,
            phase: SessionPhase::Asking,
            since,
            anchor: None,
            items: 0,
            items_total: 0,
            entries: 0,
            entries_total: 0,
            bytes: 0,
            bytes_total: 0,
            sources: Vec::new(),
            rate: 0,
            left: None,
            ranges: Arc::default(),
            advanced: since,
            attempts: SnapshotAttempts::default(),
        }
    }

    fn brought(&mut self, peer: PeerId, items: u64, bytes: u64) {
        self.bytes = self.bytes.saturating_add(bytes);
        let at = self.sources.binary_search_by_key(&peer, |it| it.peer);
        let at = at.unwrap_or_else(|at| {
            let none = SourceProgress {
                peer,
                items: 0,
                bytes: 0,
                rate: 0,
            };
            self.sources.insert(at, none);
            at
        });
        let source = &mut self.sources[at];
        source.items = source.items.saturating_add(items);
        source.bytes = source.bytes.saturating_add(bytes);
    }

    /// Computes the rates from the progress during `taken`.
    fn measure_rates(&mut self, taken: Duration) {
        let nanos = taken.as_nanos().max(1);
        let per_second = |bytes: u64| {
            let rate = u128::from(bytes) * 1_000_000_000 / nanos;
            u64::try_from(rate).unwrap_or(u64::MAX)
        };
        self.rate = per_second(self.bytes);
        for source in &mut self.sources {
            source.rate = per_second(source.bytes);
        }
    }

    /// Estimates the remaining time of a restore that began with `before` items, and has found
    /// `reused` more in its own state.
    fn estimate(&mut self, time: Time, before: u64, reused: u64, marks: &mut [Mark; 2]) {
        let (bytes, items) = (self.bytes, self.items.saturating_sub(before));
        let start = advance(marks, Mark { time, bytes, items });
        let taken = time.since(start.time);
        let rest = self.items_total.saturating_sub(self.items);
        let by_items = time_for(rest, items.saturating_sub(start.items), taken);
        // Large values arrive in pieces after their items. The size of the items that were here is
        // unknown, so they count as average ones.
        let average = self.bytes_total / self.items_total.max(1);
        let here = average.saturating_mul(before + reused);
        let rest = self.bytes_total.saturating_sub(bytes).saturating_sub(here);
        let by_bytes = time_for(rest, bytes - start.bytes, taken);
        let is_measured = bytes >= PACE_BYTES.min(rest / 20);
        self.left = by_items.max(by_bytes).filter(|_| is_measured);
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::{Index, Term};

    use super::*;

    const SESSION: SessionId = SessionId(7);

    fn started(items: u64) -> GroupEvent {
        GroupEvent::RestoreStarted {
            session: SESSION,
            anchor: Cursor::new(Term(2), Index(50)),
            items,
            bytes: items * 10,
            providers: 2,
            confirmed: true,
        }
    }

    fn brought(from: u8, items: u64, verified: u64) -> GroupEvent {
        GroupEvent::RestoreProgress {
            session: SESSION,
            from: PeerId([from; 32]),
            items,
            bytes: items * 10,
            verified,
            total: 1_000,
        }
    }

    fn follow(events: &[(u64, GroupEvent)]) -> Sessions {
        let mut sessions = Sessions::default();
        let start = GroupEvent::SessionStarted { session: SESSION };
        sessions.on_event(&start, Time(0), DateTime::UNIX_EPOCH);
        for (seconds, event) in events {
            let time = Time(seconds * 1_000_000_000);
            sessions.on_event(event, time, DateTime::UNIX_EPOCH);
        }
        sessions
    }

    #[test]
    fn ranges_are_ordered_merged_and_bounded() {
        let range = |peer: u64, start, end| RestoredRange {
            peer: PeerId([(peer % 3) as u8; 32]),
            start,
            end,
        };
        let mut ranges = Vec::new();
        for (peer, start, end) in [(1, 20, 30), (2, 30, 40), (1, 0, 10), (1, 10, 20)] {
            add_range(&mut ranges, range(peer, start, end));
        }
        assert_eq!(ranges, [range(1, 0, 30), range(2, 30, 40)]);
        for n in 4..2_000 {
            add_range(&mut ranges, range(n, n * 10, n * 10 + 10));
            assert!(ranges.len() <= PROGRESS_RANGES);
        }
        let covered: u64 = ranges.iter().map(|it| it.end - it.start).sum();
        assert_eq!(covered, 20_000);
    }

    #[test]
    fn a_restore_is_followed_with_pace_and_sources() {
        let sessions = follow(&[
            (1, started(1_000)),
            // 200 items were there from an earlier snapshot.
            (2, brought(2, 100, 300)),
            (3, brought(1, 100, 400)),
            (5, brought(2, 200, 600)),
        ]);
        let progress = sessions.progress().unwrap();
        assert_eq!(progress.phase, SessionPhase::Restoring);
        assert_eq!((progress.items, progress.bytes), (600, 4_000));
        assert_eq!(progress.rate, 1_000);
        // 400 items took 4 seconds, and as many are missing.
        assert_eq!(progress.left, Some(Duration::from_secs(4)));
        let sources = progress.sources.iter();
        let sources = sources.map(|it| (it.peer.0[0], it.items, it.rate));
        assert_eq!(sources.collect::<Vec<_>>(), [(1, 100, 250), (2, 300, 750)]);
    }

    #[test]
    fn snapshots_that_get_no_further_are_futile_once_a_whole_copy_has_arrived() {
        let are_futile = |verified: &[u64]| {
            let attempt = |items: &u64| [(0, brought(1, 300, *items)), (0, started(1_000))];
            let mut events = vec![(0, started(1_000))];
            events.extend(verified.iter().flat_map(attempt));
            follow(&events).progress().unwrap().attempts.are_futile()
        };
        assert!(!are_futile(&[300, 300, 300, 600, 500]));
        assert!(are_futile(&[400, 300, 300, 310, 320]));
        assert!(are_futile(&[300, 300, 300, 600, 500, 600]));
        assert!(!are_futile(&[300, 300, 300, 600, 500, 600, 700]));
    }

    #[test]
    fn a_replays_total_and_remaining_time_follow_the_bytes_that_the_leader_states() {
        let mut sessions = Sessions::default();
        let wall = DateTime::UNIX_EPOCH;
        let view = |reached, missing| {
            let mut view = ReplayView::new(SESSION, Index(reached), Index(300));
            view.missing_bytes = Some(missing);
            Some(view)
        };
        sessions.follow_replay(view(0, 3_000_000), Time(0), wall);
        let large_entry = GroupEvent::Replayed {
            from: PeerId([1; 32]),
            entries: 1,
            bytes: 1_000_000,
        };
        let time = Time(2_000_000_000);
        sessions.on_event(&large_entry, time, wall);
        sessions.follow_replay(view(1, 2_000_000), time, wall);
        let progress = sessions.progress().unwrap();
        assert_eq!(progress.bytes_total, 3_000_000);
        assert_eq!(progress.left, Some(Duration::from_secs(4)));
    }

    #[test]
    fn a_small_first_answer_gives_no_remaining_time() {
        let sessions = follow(&[(0, started(1_000)), (2, brought(1, 1, 1))]);
        assert_eq!(sessions.progress().unwrap().left, None);
    }

    #[test]
    fn the_remaining_time_follows_a_rate_that_has_dropped() {
        let mut events = vec![(0, started(1_000))];
        events.extend((1..=5).map(|second| (second, brought(1, 100, 100 * second))));
        events.extend((1..=20).map(|second| (5 + second, brought(1, 10, 500 + 10 * second))));
        let left = follow(&events).progress().unwrap().left;
        assert_eq!(left, Some(Duration::from_secs(30)));
    }

    #[test]
    fn the_remaining_time_of_a_delta_sync_leaves_out_reused_items() {
        let mut outline = brought(1, 900, 900);
        if let GroupEvent::RestoreProgress { bytes, .. } = &mut outline {
            *bytes = 0;
        }
        let events = [(0, started(1_000)), (1, outline), (2, brought(1, 50, 950))];
        let left = follow(&events).progress().unwrap().left;
        assert_eq!(left, Some(Duration::from_secs(2)));
    }

    #[test]
    fn the_remaining_time_counts_large_values_that_follow_their_items() {
        let sessions = follow(&[(1, started(1_000)), (2, brought(1, 250, 250))]);
        let left = |of: &Sessions| of.progress().unwrap().left;
        assert_eq!(left(&sessions), Some(Duration::from_secs(3)));
        let mut piece = brought(1, 250, 1_000);
        if let GroupEvent::RestoreProgress { items, .. } = &mut piece {
            *items = 0;
        }
        let all_items = brought(1, 0, 1_000);
        let events = [
            (1, started(1_000)),
            (2, brought(1, 250, 250)),
            (2, all_items),
            (3, piece),
        ];
        let sessions = follow(&events);
        assert_eq!(left(&sessions), Some(Duration::from_secs(2)));
    }

    #[test]
    fn a_new_snapshot_resets_the_progress_and_completion_clears_it() {
        let sessions = follow(&[(1, started(500)), (2, brought(1, 9, 9)), (3, started(700))]);
        let progress = sessions.progress().unwrap();
        assert_eq!((progress.items, progress.items_total), (0, 700));
        assert!(progress.sources.is_empty() && progress.left.is_none());
        let restored = GroupEvent::Restored {
            session: SESSION,
            anchor: Cursor::new(Term(2), Index(50)),
        };
        let sessions = follow(&[(1, started(500)), (2, restored.clone())]);
        let progress = sessions.progress().unwrap();
        assert_eq!(
            (progress.phase, progress.items),
            (SessionPhase::Replaying, 500)
        );
        let over = GroupEvent::CaughtUp {
            session: SESSION,
            applied: Cursor::ZERO,
        };
        let sessions = follow(&[(1, started(500)), (2, restored), (3, over)]);
        assert!(sessions.progress().is_none());
        assert_eq!(sessions.last().unwrap().items, 500);
    }
}
