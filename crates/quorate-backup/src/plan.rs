//! Restore plans: the snapshot and the entries that produce the state at a target.

use chrono::SecondsFormat;
use quorate_core::{GenesisId, Index};

use crate::{
    Time,
    catalog::history::{ConfigRecord, History, HistoryInfo, Snapshot},
    error::{Result, StoreError},
    reader::Reader,
    segment::Mark,
    status::Range,
};

/// The point that a restore is to reach.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Target {
    /// The newest restorable index.
    Latest,
    /// The state after the entry at this index.
    Index(Index),
    /// The newest index that is known to have been committed by this time.
    Time(Time),
}

/// The steps of a restore: load `snapshot`, then apply the entries from [`Plan::first_entry`] to
/// `target`.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Plan {
    /// The history to restore from.
    pub history: HistoryInfo,
    /// The snapshot to start from. `None` means the empty state, and occurs only with
    /// [`HistoryInfo::starts_empty`].
    pub snapshot: Option<Snapshot>,
    /// The last entry that the restored state includes.
    pub target: Index,
    /// The time by which the target was committed, if the plan knows it.
    pub time: Option<Time>,
    /// The newest configuration record at or before the target.
    pub configuration: Option<ConfigRecord>,
    /// The number of segments to download. [`History::plan`] gives an upper bound.
    pub segments: u64,
    /// The bytes to download. [`History::plan`] gives an upper bound.
    pub bytes: u64,
}

impl Plan {
    /// Returns the first entry to apply. It is after the target if the snapshot is at the target.
    pub fn first_entry(&self) -> Index {
        self.snapshot
            .as_ref()
            .map_or(Index(1), |it| it.index().next())
    }
}

impl History {
    /// Plans a restore to `target` from the newest snapshot at or before it, without a request.
    ///
    /// # Errors
    /// [`StoreError::OutOfRange`] lists the restorable ranges.
    pub fn plan(&self, target: Index) -> Result<Plan> {
        let ranges = self.ranges();
        let Some(range) = ranges
            .iter()
            .find(|it| it.first <= target && target <= it.last)
        else {
            return Err(out_of_range(format!("index {}", target.0), &ranges));
        };
        let snapshot = self.snapshots.iter().rfind(|it| it.index() <= target);
        let first = snapshot.map_or(Index(1), |it| it.index().next());
        let spans = self.spans(first, target);
        let at_target = snapshot.filter(|it| it.index() == target);
        let at_end = (target == range.last).then_some(range.last_time);
        let mut configurations = self.configurations.iter();
        Ok(Plan {
            history: self.info.clone(),
            snapshot: snapshot.cloned(),
            target,
            time: at_target.map(|it| it.about.created).or(at_end),
            configuration: configurations.rfind(|it| it.index <= target).cloned(),
            segments: spans.iter().map(|span| span.segments).sum(),
            bytes: snapshot.map_or(0, |it| it.bytes) + spans.iter().map(|it| it.bytes).sum::<u64>(),
        })
    }

    /// Checks that the entries `first..=last` are stored.
    pub(crate) fn check_log(&self, first: Index, last: Index) -> Result<()> {
        let runs = self.log_ranges();
        if first > last || runs.iter().any(|run| run.0 <= first && last <= run.1) {
            return Ok(());
        }
        let runs = runs.iter().map(|run| format!("{} to {}", run.0.0, run.1.0));
        Err(StoreError::OutOfRange {
            target: format!("the log from index {} to {}", first.0, last.0),
            available: match runs.collect::<Vec<_>>() {
                runs if runs.is_empty() => "the backup has no entries".to_owned(),
                runs => format!("the backup has the entries {}", runs.join(", ")),
            },
        })
    }
}

impl Reader {
    /// Refreshes the catalog and plans a restore. The plan depends only on the backup's contents.
    ///
    /// Without `history`, an index refers to the newest restorable history, and a time to the
    /// newest history that covers the time.
    ///
    /// # Errors
    /// The target is not restorable, or the metadata that the plan needs cannot be read.
    pub async fn plan(&self, history: Option<GenesisId>, target: Target) -> Result<Plan> {
        match self.refresh().await {
            // A damaged journal hides the newest points, but the catalog before it is valid.
            Err(error) if error.is_damage() && target != Target::Latest => {
                let plan = self.plan_known(history, target).await;
                plan.map_err(|_| error)
            }
            Err(error) => Err(error),
            Ok(()) => loop {
                let generation = self.catalog().generation;
                match self.plan_known(history, target).await {
                    Err(error) if self.was_overtaken(&error, generation).await? => {}
                    result => break result,
                }
            },
        }
    }

    async fn plan_known(&self, id: Option<GenesisId>, target: Target) -> Result<Plan> {
        let catalog = self.catalog();
        let history = catalog.history(id)?;
        let mut plan = match target {
            Target::Latest => {
                let latest = history.restorable_index();
                history.plan(latest.ok_or(StoreError::NothingRestorable)?)?
            }
            Target::Index(index) => history.plan(index)?,
            Target::Time(time) => {
                let covers = |it: &Range| it.first_time <= time && time <= it.last_time;
                let candidates = catalog.histories.iter().rev();
                let found = candidates
                    .filter(|it| id.is_none_or(|id| id == it.info.id))
                    .find_map(|it| Some((it, it.ranges().into_iter().rfind(covers)?)));
                let Some((history, range)) = found else {
                    return Err(out_of_range(text(time), &history.ranges()));
                };
                let mark = self.mark_at(history, range, time).await?;
                let mut plan = history.plan(mark.index)?;
                plan.time = Some(mark.time);
                plan
            }
        };
        let segments = self.segment_list(plan.history.id, plan.first_entry(), plan.target);
        let segments = segments.await?;
        plan.segments = segments.len() as u64;
        plan.bytes = plan.snapshot.as_ref().map_or(0, |snapshot| snapshot.bytes);
        plan.bytes += segments.iter().map(|span| span.bytes).sum::<u64>();
        Ok(plan)
    }

    /// Returns the newest mark or snapshot of `range` at or before `time`.
    async fn mark_at(&self, history: &History, range: Range, time: Time) -> Result<Mark> {
        let snapshots = history.snapshots.iter();
        let snapshots = snapshots.map(|it| Mark::new(it.index(), it.about.created));
        let mut marks: Vec<Mark> = snapshots.collect();
        let spans = history.spans(range.first, range.last);
        if let Some(span) = spans.iter().rfind(|span| span.first_time <= time) {
            let segments = self.expand(span).await?;
            match segments.iter().rfind(|span| span.first_time <= time) {
                Some(span) if span.last_time <= time => {
                    marks.push(Mark::new(span.last.index, span.last_time));
                }
                Some(span) => marks.extend(self.read_segment(span).await?.marks),
                None => {}
            }
        }
        marks.retain(|it| it.time <= time && range.first <= it.index && it.index <= range.last);
        let newest = marks.into_iter().max_by_key(|mark| mark.index);
        newest.ok_or_else(|| out_of_range(text(time), &[range]))
    }
}

fn text(time: Time) -> String {
    time.to_rfc3339_opts(SecondsFormat::Millis, true)
}

fn out_of_range(target: String, ranges: &[Range]) -> StoreError {
    if ranges.is_empty() {
        return StoreError::NothingRestorable;
    }
    let describe = |range: &Range| {
        let (from, to) = (text(range.first_time), text(range.last_time));
        format!(
            "index {} to {} ({from} to {to})",
            range.first.0, range.last.0
        )
    };
    let available = ranges.iter().map(describe).collect::<Vec<_>>().join(", ");
    StoreError::OutOfRange { target, available }
}
