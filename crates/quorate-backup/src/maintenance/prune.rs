//! Retention: which snapshots and segments a prune removes.

use std::{collections::BTreeSet, time::Duration};

use chrono::TimeDelta;
use quorate_core::{GenesisId, Index};
use serde::Serialize;

use super::Deleted;
use crate::{
    catalog::{
        Catalog, Change, Rewrite, Splice,
        history::{History, Snapshot, Span},
    },
    error::{Result, StoreError},
    limits,
    name::Name,
    reader::Reader,
    status::Status,
    timeline::Timeline,
    verify::Need,
};

/// The points that a prune keeps in each history. A point stays if any rule keeps it.
///
/// The newest snapshot, everything after it, and all pinned points always stay. The default has no
/// rule and keeps everything, so that a prune only deletes unreferenced objects.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct Retention {
    /// Keeps this many of the newest snapshots, and every index after the oldest of them.
    pub keep_last: Option<usize>,
    /// Keeps every point within this duration before the history's newest point. The duration does
    /// not count from the current time, so a stopped group expires nothing. A point whose stored
    /// time is in doubt stays.
    pub keep_for: Option<Duration>,
    /// Keeps all segments, for recovery from history.
    pub keep_log: bool,
    /// Removes every point of this history, whatever the rules say. The history must not have pins,
    /// be the default source of a restore, or be the last one that held the lease.
    pub drop_history: Option<GenesisId>,
}

/// The result of a prune, or of its dry run.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[non_exhaustive]
pub struct Pruned {
    /// The number of removed snapshots.
    pub snapshots: u64,
    /// The number of removed segments.
    pub segments: u64,
    /// The number of deleted objects. A dry run does not count journal records.
    pub deleted_objects: u64,
    /// Their stored size.
    pub deleted_bytes: u64,
    /// The backup after the prune.
    pub status: Status,
    /// The reasons why more than the policy asks for may have stayed, as sentences.
    pub warnings: Vec<String>,
}

/// The snapshots and entries of one history that stay.
struct Kept {
    horizon: Index,
    /// For each pin, the index of its snapshot (0 for the empty state) and the pinned index.
    pinned: Vec<(Index, Index)>,
}

impl Kept {
    fn new(history: &History, horizon: Index) -> Self {
        let base = |index| history.snapshots.iter().rfind(|it| it.index() <= index);
        let pins = history.pins.iter().map(|pin| pin.index);
        let pinned = pins.map(|index| (base(index).map_or(Index(0), Snapshot::index), index));
        Self {
            horizon,
            pinned: pinned.collect(),
        }
    }

    fn has_snapshot(&self, index: Index) -> bool {
        index >= self.horizon || self.pinned.iter().any(|pin| pin.0 == index)
    }

    fn has_span(&self, span: &Span) -> bool {
        let is_pinned = self
            .pinned
            .iter()
            .any(|it| span.overlaps(it.0.next(), it.1));
        is_pinned || span.last.index > self.horizon
    }
}

impl Reader {
    /// Removes the points that `retention` does not keep, and deletes all unreferenced objects.
    ///
    /// Nothing is removed unless all kept objects exist and each history's newest snapshot reads
    /// back. A dry run writes nothing. A prune may run beside the writer, and may be interrupted.
    ///
    /// # Errors
    /// A kept object is missing or damaged, the history to drop is in use, or the store fails.
    pub async fn prune(&self, retention: &Retention, dry_run: bool) -> Result<Pruned> {
        let reader = self.uncached();
        reader.refresh().await?;
        for _ in 0..limits::ATTEMPTS {
            let catalog = reader.catalog();
            match Box::pin(reader.try_prune(&catalog, retention, dry_run)).await {
                Err(error) if reader.was_overtaken(&error, catalog.generation).await? => {}
                result => return result,
            }
        }
        Err(StoreError::Conflict)
    }

    async fn try_prune(
        &self,
        catalog: &Catalog,
        retention: &Retention,
        dry_run: bool,
    ) -> Result<Pruned> {
        let (mut after, mut rewrites) = (catalog.clone(), Vec::new());
        let mut must_read = BTreeSet::new();
        retention
            .drop_history
            .map_or(Ok(()), |id| check_drop(catalog, id))?;
        for (history, pruned) in catalog.histories.iter().zip(&mut after.histories) {
            let rewrite = self.plan_prune(catalog, history, retention).await?;
            if !rewrite.is_empty() {
                must_read.extend(history.snapshots.last().map(|it| it.index().0));
                rewrite.clone().apply(pruned);
                rewrites.push(rewrite);
            }
        }
        let mut inventory = Box::pin(self.inventory(&after)).await?;
        let is_newest =
            |_: &Name, it: &Need| matches!(it, Need::Snapshot(_, at) if must_read.contains(at));
        self.check_objects(&mut inventory, is_newest).await?;
        inventory.require_intact()?;
        let (deleted, status) = if dry_run || catalog.head == 0 {
            let garbage = self.garbage(&after, u64::MAX).await?;
            (Deleted::of(&garbage), after.status())
        } else {
            for mut rewrite in rewrites {
                for splice in &mut rewrite.splices {
                    splice.new = self.write_pages(&splice.new, catalog.generation).await?;
                }
                self.commit(Change::Rewrite(rewrite)).await?;
            }
            (Box::pin(self.collect()).await?, self.catalog().status())
        };
        let count = |catalog: &Catalog| {
            let histories = catalog.status().histories.into_iter();
            histories.fold((0, 0), |sum, it| {
                (sum.0 + it.snapshots, sum.1 + it.segments)
            })
        };
        let (before, after) = (count(catalog), count(&after));
        Ok(Pruned {
            snapshots: before.0 - after.0,
            segments: before.1 - after.1,
            deleted_objects: deleted.objects,
            deleted_bytes: deleted.bytes,
            status,
            warnings: self.clock_warnings(catalog, retention),
        })
    }

    fn clock_warnings(&self, catalog: &Catalog, retention: &Retention) -> Vec<String> {
        let now = Some((self.clock.0)());
        let histories = catalog
            .histories
            .iter()
            .filter(|_| retention.keep_for.is_some());
        let warning = |history: &History| {
            format!(
                "history {} has times that go back or are ahead of this machine's clock, so points \
                 of uncertain age were kept",
                history.info.id.short()
            )
        };
        let doubtful = histories.filter(|it| Timeline::new(it, now).has_errors());
        doubtful.map(warning).collect()
    }

    /// Returns the index from which everything stays: that of a snapshot, or 0.
    async fn horizon(&self, history: &History, retention: &Retention) -> Result<Index> {
        if retention.drop_history == Some(history.info.id) {
            return Ok(Index(u64::MAX));
        }
        let nth_newest = |count: usize| history.snapshots.iter().rev().nth(count.max(1) - 1);
        let by_count = retention
            .keep_last
            .map(|it| nth_newest(it).map(Snapshot::index));
        let by_age = match retention.keep_for {
            Some(age) => Some(self.snapshot_older_than(history, age).await?),
            None => None,
        };
        let horizons = by_count.into_iter().chain(by_age);
        Ok(horizons.min().flatten().unwrap_or(Index(0)))
    }

    /// Returns the newest snapshot that is certainly `age` older than the history's newest point.
    async fn snapshot_older_than(&self, history: &History, age: Duration) -> Result<Option<Index>> {
        let mut timeline = Timeline::new(history, Some((self.clock.0)()));
        let Some((newest, age)) = timeline.newest().zip(TimeDelta::from_std(age).ok()) else {
            return Ok(None);
        };
        let Some(mut cutoff) = newest.checked_sub_signed(age) else {
            return Ok(None);
        };
        // A clock that jumps ahead looks like a pause. If this machine has the same wrong clock,
        // nothing tells them apart, so one pause never uses up the whole duration.
        for _ in 0..limits::SKIPPED_PAUSES {
            match self.add_marks(history, &mut timeline, cutoff).await {
                // A prune is how damaged segments are removed.
                Err(error) if !error.is_damage() => return Err(error),
                _ => {}
            }
            let step = timeline.step_over(cutoff);
            let Some((before, after)) = step.filter(|it| it.1 - it.0 > age) else {
                break;
            };
            match before.checked_sub_signed(age.min(after - cutoff)) {
                Some(earlier) => cutoff = earlier,
                None => return Ok(None),
            }
        }
        Ok(timeline.snapshot_by(history, cutoff))
    }

    /// Plans the prune of one history. The segments that stay of a page are not paged again yet.
    async fn plan_prune(
        &self,
        catalog: &Catalog,
        history: &History,
        retention: &Retention,
    ) -> Result<Rewrite> {
        let (kept, mut rewrite) = (
            Kept::new(history, Box::pin(self.horizon(history, retention)).await?),
            Rewrite::new(catalog, history),
        );
        let snapshots = history.snapshots.iter().map(Snapshot::index);
        rewrite.removed_snapshots = snapshots.filter(|it| !kept.has_snapshot(*it)).collect();
        if retention.keep_log && retention.drop_history != Some(history.info.id) {
            return Ok(rewrite);
        }
        for span in history.spans(Index(0), kept.horizon) {
            let mut new = Vec::new();
            if kept.has_span(span) {
                new = self.expand(span).await?;
                new.retain(|segment| kept.has_span(segment));
            }
            if new.len() as u64 != span.segments {
                let old = vec![span.clone()];
                rewrite.splices.push(Splice { old, new });
            }
        }
        Ok(rewrite)
    }
}

fn check_drop(catalog: &Catalog, id: GenesisId) -> Result<()> {
    let history = catalog.history(Some(id))?;
    let mut in_use = catalog
        .history(None)
        .into_iter()
        .chain(catalog.histories.last());
    let reason = if in_use.any(|it| it.info.id == id) {
        "it is the newest one, or the last that wrote to the store"
    } else if !history.pins.is_empty() {
        "it has pins"
    } else {
        return Ok(());
    };
    let id = id.short();
    Err(StoreError::Invalid(format!(
        "cannot drop history {id}: {reason}"
    )))
}
