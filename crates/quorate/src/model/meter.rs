//! The driver's per-group counters, which it flushes to the metrics.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    sync::Arc,
    time::Duration,
};

use iroh_metrics::{Counter, Gauge, Histogram, Metric, MetricValue};
use quorate_core::{GroupEvent, GroupView, MemberView, PeerId, Role};

use super::{
    checkpoints::ListedCheckpoint,
    metrics::{Meters, OfGroup, OfPeer, OfProvider, OfRole, OfZone, number},
};
use crate::limits::METERED_PROVIDERS;

/// The upper bounds of the latency buckets: from an in-memory commit to the default timeout, with
/// three buckets per power of ten.
pub(crate) const BUCKETS: [Duration; 17] = [
    Duration::from_micros(20),
    Duration::from_micros(50),
    Duration::from_micros(100),
    Duration::from_micros(200),
    Duration::from_micros(500),
    Duration::from_millis(1),
    Duration::from_millis(2),
    Duration::from_millis(5),
    Duration::from_millis(10),
    Duration::from_millis(20),
    Duration::from_millis(50),
    Duration::from_millis(100),
    Duration::from_millis(200),
    Duration::from_millis(500),
    Duration::from_secs(1),
    Duration::from_secs(2),
    Duration::from_secs(5),
];

/// The upper bounds, in seconds, of the checkpoint duration buckets. A large state takes minutes.
pub(crate) const CHECKPOINT_SECONDS: [f64; 10] =
    [0.01, 0.03, 0.1, 0.3, 1.0, 3.0, 10.0, 30.0, 100.0, 300.0];

const ROLES: [(Role, &str); 4] = [
    (Role::Follower, "follower"),
    (Role::PreCandidate, "pre_candidate"),
    (Role::Candidate, "candidate"),
    (Role::Leader, "leader"),
];

/// The label that all providers beyond [`METERED_PROVIDERS`] share.
const OTHERS: &str = "others";

/// The metrics of one group.
#[derive(Debug)]
pub(crate) struct Meter {
    meters: Arc<Meters>,
    group: String,
    gauges: Gauges,
    counters: Counters,
    roles: [Arc<Gauge>; 4],
    /// The replication lag of each member, on the leader.
    lags: BTreeMap<PeerId, Arc<Gauge>>,
    /// The zones that have a gauge, with its value.
    zones: Vec<(String, bool)>,
    /// The data fetched from each provider. The key `None` sums up the providers beyond the limit.
    providers: BTreeMap<Option<PeerId>, Fetched>,
    commit: Latency,
    apply: Latency,
}

#[derive(Debug)]
struct Gauges {
    voter: Arc<Gauge>,
    has_leader: Arc<Gauge>,
    voters: Arc<Gauge>,
    connected_voters: Arc<Gauge>,
    tolerated_failures: Arc<Gauge>,
    disk_full: Arc<Gauge>,
    conflicts: Arc<Gauge>,
    term: Arc<Gauge>,
    commit: Arc<Gauge>,
    applied: Arc<Gauge>,
    last: Arc<Gauge>,
    base: Arc<Gauge>,
    items: Arc<Gauge>,
    bytes: Arc<Gauge>,
    uncommitted: Arc<Gauge>,
    waiting: Arc<Gauge>,
    session: Arc<Gauge>,
    snapshots: Arc<Gauge>,
    pinned: Arc<Gauge>,
}

#[derive(Debug)]
struct Counters {
    leader_changes: Arc<Counter>,
    sessions: Arc<Counter>,
    snapshots_cut: Arc<Counter>,
    served_chunks: Arc<Counter>,
    served_bytes: Arc<Counter>,
}

#[derive(Clone, Debug)]
struct Fetched {
    items: Arc<Counter>,
    bytes: Arc<Counter>,
}

/// Latency counts, and the histogram to which they are flushed.
#[derive(Debug)]
struct Latency {
    histogram: Arc<Histogram>,
    /// The count of each bucket. The last bucket holds the latencies above all bounds.
    counts: [u64; BUCKETS.len() + 1],
    sum: Duration,
    fresh: bool,
}

impl Meter {
    /// Creates the metrics of the group called `label`.
    pub(crate) fn new(meters: &Arc<Meters>, label: &str) -> Self {
        let of = OfGroup {
            group: label.to_owned(),
        };
        let (group, sync) = (&meters.group, &meters.sync);
        let role = |(_, role)| {
            let group = label.to_owned();
            meters.group.role.get_or_create(&OfRole { group, role })
        };
        Self {
            gauges: Gauges {
                voter: group.voter.get_or_create(&of),
                has_leader: group.has_leader.get_or_create(&of),
                voters: group.voters.get_or_create(&of),
                connected_voters: group.connected_voters.get_or_create(&of),
                tolerated_failures: group.tolerated_failures.get_or_create(&of),
                disk_full: group.disk_full.get_or_create(&of),
                conflicts: group.conflicts.get_or_create(&of),
                term: group.term.get_or_create(&of),
                commit: group.commit_index.get_or_create(&of),
                applied: group.applied_index.get_or_create(&of),
                last: group.last_index.get_or_create(&of),
                base: group.base_index.get_or_create(&of),
                items: group.items.get_or_create(&of),
                bytes: group.state_bytes.get_or_create(&of),
                uncommitted: group.uncommitted_bytes.get_or_create(&of),
                waiting: group.waiting_requests.get_or_create(&of),
                session: sync.session_active.get_or_create(&of),
                snapshots: sync.snapshots_held.get_or_create(&of),
                pinned: sync.pinned_bytes.get_or_create(&of),
            },
            counters: Counters {
                leader_changes: group.leader_changes.get_or_create(&of),
                sessions: sync.sessions.get_or_create(&of),
                snapshots_cut: sync.snapshots_cut.get_or_create(&of),
                served_chunks: sync.served_chunks.get_or_create(&of),
                served_bytes: sync.served_bytes.get_or_create(&of),
            },
            roles: ROLES.map(role),
            lags: BTreeMap::new(),
            zones: Vec::new(),
            providers: BTreeMap::new(),
            commit: Latency::new(group.commit_seconds.get_or_create(&of)),
            apply: Latency::new(group.apply_seconds.get_or_create(&of)),
            group: of.group,
            meters: Arc::clone(meters),
        }
    }

    /// Records the latency of a committed write that was submitted on this peer.
    pub(crate) fn committed(&mut self, after: Duration) {
        self.commit.count(after);
    }

    /// Records the time that applying a batch of entries took.
    pub(crate) fn applied(&mut self, within: Duration) {
        self.apply.count(within);
    }

    /// Counts a snapshot chunk that was read for another peer.
    pub(crate) fn served(&self, bytes: usize) {
        self.counters.served_chunks.inc();
        self.counters.served_bytes.inc_by(bytes as u64);
    }

    /// Updates the counters that `event` affects.
    pub(crate) fn on_event(&mut self, event: &GroupEvent) {
        match event {
            GroupEvent::LeaderChanged { .. } => {
                self.counters.leader_changes.inc();
            }
            GroupEvent::SessionStarted { .. } => {
                self.counters.sessions.inc();
            }
            GroupEvent::SnapshotCut { .. } => {
                self.counters.snapshots_cut.inc();
            }
            GroupEvent::Replayed { from, bytes, .. } => {
                self.provider(*from).bytes.inc_by(*bytes);
            }
            GroupEvent::RestoreProgress {
                from, items, bytes, ..
            } => {
                let provider = self.provider(*from);
                provider.items.inc_by(*items);
                provider.bytes.inc_by(*bytes);
            }
            _ => {}
        }
    }

    /// Updates the gauges and flushes the latencies at the end of a turn.
    pub(crate) fn show(
        &mut self,
        view: &GroupView<'_>,
        members: &[MemberView],
        items: u64,
        bytes: u64,
    ) {
        let gauges = &self.gauges;
        let voter = view.configuration.is_voter(view.me);
        gauges.voter.set(i64::from(voter));
        let voters = &view.configuration.voters;
        let connected = members
            .iter()
            .filter(|it| voters.contains(&it.member))
            .filter(|it| it.linked || view.is_idle_member(it.member.peer));
        let connected = connected.count() + usize::from(voters.contains(&view.me));
        gauges.has_leader.set(i64::from(view.leader.is_some()));
        gauges.voters.set(number(voters.len()));
        gauges.connected_voters.set(number(connected));
        let conflicts = view.reported_conflicts().count();
        gauges.conflicts.set(number(conflicts));
        gauges.term.set(number(view.ballot.term.0));
        gauges.commit.set(number(view.commit.0));
        gauges.applied.set(number(view.applied.index.0));
        gauges.last.set(number(view.last.index.0));
        let base = quorate_core::unstable::readable_base(view);
        gauges.base.set(number(base.index.0));
        gauges.items.set(number(items));
        gauges.bytes.set(number(bytes));
        gauges.uncommitted.set(number(view.uncommitted_bytes));
        gauges.waiting.set(number(view.waiting));
        let replay = quorate_core::unstable::replay(view);
        let is_catching_up = view.session().is_some() || replay.is_some();
        gauges.session.set(i64::from(is_catching_up));
        gauges.snapshots.set(number(view.snapshots().len()));
        gauges.pinned.set(number(view.pinned_bytes()));
        for ((role, _), gauge) in ROLES.iter().zip(&self.roles) {
            gauge.set(i64::from(*role == view.role));
        }
        self.show_lags(view, members);
        self.show_tolerance(view);
        self.commit.flush();
        self.apply.flush();
    }

    pub(crate) fn show_full_disk(&self, is_full: bool) {
        self.gauges.disk_full.set(i64::from(is_full));
    }

    fn show_tolerance(&mut self, view: &GroupView<'_>) {
        let (failures, zones) = view.fault_tolerance().unzip();
        (self.gauges.tolerated_failures).set(failures.map_or(-1, number));
        let (zones, family) = (
            zones.unwrap_or_default(),
            &self.meters.group.survives_zone_loss,
        );
        if self.zones == zones {
            return;
        }
        let of = |zone: &str| OfZone {
            group: self.group.clone(),
            zone: zone.to_owned(),
        };
        for (zone, _) in std::mem::replace(&mut self.zones, zones.to_vec()) {
            drop(family.remove(&of(&zone)));
        }
        for (zone, is_survived) in zones {
            family.get_or_create(&of(zone)).set(i64::from(*is_survived));
        }
    }

    fn show_lags(&mut self, view: &GroupView<'_>, members: &[MemberView]) {
        let (meters, group) = (&self.meters, &self.group);
        let of = |peer: PeerId| OfPeer {
            group: group.clone(),
            peer: peer.short(),
        };
        let followers = || {
            let members = members.iter();
            members.filter_map(|it| Some((it.member.peer, it.followed.as_ref()?.matched)))
        };
        for (peer, matched) in followers() {
            let lag = self.lags.entry(peer);
            let lag = lag.or_insert_with(|| {
                let lags = &meters.group.follower_lag_entries;
                lags.get_or_create(&of(peer))
            });
            lag.set(number(view.last.index.since(matched)));
        }
        if self.lags.len() > followers().count() {
            self.lags.retain(|peer, _| {
                let follows = followers().any(|(follower, _)| follower == *peer);
                if !follows {
                    drop(meters.group.follower_lag_entries.remove(&of(*peer)));
                }
                follows
            });
        }
    }

    fn provider(&mut self, peer: PeerId) -> &Fetched {
        let (sync, group) = (&self.meters.sync, &self.group);
        let full = self.providers.len() >= METERED_PROVIDERS;
        let others = full && !self.providers.contains_key(&Some(peer));
        let key = if others { None } else { Some(peer) };
        match self.providers.entry(key) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => {
                let of = OfProvider {
                    group: group.clone(),
                    provider: key.map_or_else(|| OTHERS.to_owned(), |peer| peer.short()),
                };
                new.insert(Fetched {
                    items: sync.fetched_items.get_or_create(&of),
                    bytes: sync.fetched_bytes.get_or_create(&of),
                })
            }
        }
    }
}

/// The checkpoint metrics of one group. Checkpoints are rare, so updates are not batched.
#[derive(Clone, Debug)]
pub(crate) struct CheckpointMeter {
    index: Arc<Gauge>,
    kept: Arc<Gauge>,
    written: Arc<Counter>,
    failures: Arc<Counter>,
    bytes: Arc<Counter>,
    seconds: Arc<Histogram>,
}

impl CheckpointMeter {
    /// Creates the metrics of the group called `label`.
    pub(crate) fn new(meters: &Meters, label: &str) -> Self {
        let of = OfGroup {
            group: label.to_owned(),
        };
        let (one, all) = (&meters.checkpoint, &meters.checkpoints);
        Self {
            index: one.index.get_or_create(&of),
            kept: all.kept.get_or_create(&of),
            written: all.written.get_or_create(&of),
            failures: one.failures.get_or_create(&of),
            bytes: one.written_bytes.get_or_create(&of),
            seconds: one.seconds.get_or_create(&of),
        }
    }

    /// Counts a durable checkpoint and the bytes written for it.
    pub(crate) fn written(&self, bytes: u64, took: Duration) {
        self.written.inc();
        self.bytes.inc_by(bytes);
        self.seconds.observe(took.as_secs_f64());
    }

    /// Counts a checkpoint that could not be written or read.
    pub(crate) fn failed(&self) {
        self.failures.inc();
    }

    /// Updates the gauges from the list of stored checkpoints.
    pub(crate) fn show(&self, kept: &[ListedCheckpoint]) {
        self.kept.set(number(kept.len()));
        let latest = kept.last().map_or(0, |latest| latest.about.cursor.index.0);
        self.index.set(number(latest));
    }
}

impl Latency {
    fn new(histogram: Arc<Histogram>) -> Self {
        Self {
            histogram,
            counts: [0; BUCKETS.len() + 1],
            sum: Duration::ZERO,
            fresh: false,
        }
    }

    fn count(&mut self, latency: Duration) {
        let at = BUCKETS.partition_point(|bound| *bound < latency);
        self.counts[at] += 1;
        self.sum = self.sum.saturating_add(latency);
        self.fresh = true;
    }

    /// Copies the counts to the histogram, if they have changed.
    fn flush(&mut self) {
        if !std::mem::take(&mut self.fresh) {
            return;
        }
        let bounds = BUCKETS.iter().map(Duration::as_secs_f64);
        let mut count = 0;
        let buckets = bounds.chain([f64::INFINITY]).zip(self.counts);
        let buckets = buckets.map(|(bound, counted)| {
            count += counted;
            (bound, count)
        });
        let buckets = buckets.collect();
        self.histogram.set_value(MetricValue::Histogram {
            buckets,
            sum: self.sum.as_secs_f64(),
            count,
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latencies_are_counted_within_their_bounds() {
        let mut latency = Latency::new(Arc::new(Histogram::new(
            BUCKETS.map(|bound| bound.as_secs_f64()).to_vec(),
        )));
        let fastest = BUCKETS[0];
        let beyond = BUCKETS[BUCKETS.len() - 1] + Duration::from_nanos(1);
        for time in [
            Duration::ZERO,
            fastest,
            fastest + Duration::from_nanos(1),
            beyond,
        ] {
            latency.count(time);
        }
        assert_eq!(latency.histogram.count(), 0, "nothing shows before a flush");
        latency.flush();
        let shown: Vec<u64> = latency.histogram.buckets().iter().map(|it| it.1).collect();
        assert_eq!(shown[..2], [2, 3]);
        assert_eq!(shown[shown.len() - 2..], [3, 4]);
        assert_eq!(latency.histogram.count(), 4);
        let sum = fastest * 2 + beyond + Duration::from_nanos(1);
        assert!((latency.histogram.sum() - sum.as_secs_f64()).abs() < 1e-9);
    }

    #[test]
    fn providers_are_metered_separately_up_to_a_limit() {
        let meters = Arc::<Meters>::default();
        let mut meter = Meter::new(&meters, "orders");
        let many = METERED_PROVIDERS as u16 + 9;
        for number in 0..many {
            let mut id = [0; 32];
            id[..2].copy_from_slice(&number.to_be_bytes());
            meter.on_event(&GroupEvent::RestoreProgress {
                session: quorate_core::SessionId(1),
                from: PeerId(id),
                items: 1,
                bytes: 10,
                verified: 1,
                total: 1,
            });
        }
        let fetched = &meters.sync.fetched_bytes;
        assert_eq!(fetched.len(), METERED_PROVIDERS + 1);
        assert_eq!(meter.providers.len(), METERED_PROVIDERS + 1);
        let others = OfProvider {
            group: "orders".to_owned(),
            provider: OTHERS.to_owned(),
        };
        assert_eq!(fetched.get(&others).unwrap().get(), 90);
    }
}
