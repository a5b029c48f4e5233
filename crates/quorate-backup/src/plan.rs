//! Restore plans: the snapshot and the entries that produce the state at a target.

use chrono::SecondsFormat;
use quorate_core::{GenesisId, Index};

use crate::{
    Time,
    catalog::{
        Catalog,
        history::{ConfigRecord, History, HistoryInfo, Snapshot, Span},
    },
    error::{Result, StoreError},
    limits,
    reader::Reader,
    segment::Mark,
    status::Range,
    timeline::{Located, Reading, Timeline, ends},
};

/// The point that a restore is to reach.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Target {
    /// The newest restorable index.
    Latest,
    /// The state after the entry at this index.
    Index(Index),
    /// The newest index that is known to have been committed by this time. A past time after the
    /// last stored entry means that entry, with a warning in the plan.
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
    /// The reasons why the plan may not be what was meant, as sentences. Show them to the user.
    pub warnings: Vec<String>,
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
            warnings: Vec::new(),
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
    /// Refreshes the catalog and plans a restore.
    ///
    /// Without `history`, an index refers to the newest restorable history, and a time to the
    /// newest history that covers the time.
    ///
    /// # Errors
    /// The target is not restorable, the stored times do not show the index at a time, or the
    /// metadata that the plan needs cannot be read.
    pub async fn plan(&self, history: Option<GenesisId>, target: Target) -> Result<Plan> {
        match self.refresh().await {
            // A damaged journal hides the newest points, but the catalog before it is valid.
            Err(error) if error.is_damage() && target != Target::Latest => {
                let plan = self.plan_known(history, target).await;
                // The hidden points may be before a time that is after the catalog's end.
                let is_inside =
                    |it: &Plan| matches!(target, Target::Index(_)) || it.warnings.is_empty();
                plan.ok().filter(is_inside).ok_or(error)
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
            Target::Time(time) => Box::pin(self.plan_time(&catalog, id, time)).await?,
        };
        let last_writer = catalog.histories.last().filter(|_| id.is_none());
        let source = catalog.history(Some(plan.history.id))?;
        if let Some(other) = last_writer.filter(|it| source.supersedes(it)) {
            plan.warnings.push(format!(
                "the older history {} has written to the store after this one; pass its id to \
                 restore it instead",
                other.info.id.short()
            ));
        }
        let segments = self.segment_list(plan.history.id, plan.first_entry(), plan.target);
        let segments = segments.await?;
        plan.segments = segments.len() as u64;
        plan.bytes = plan.snapshot.as_ref().map_or(0, |snapshot| snapshot.bytes);
        plan.bytes += segments.iter().map(|span| span.bytes).sum::<u64>();
        Ok(plan)
    }

    /// Plans a restore to `time` from the most preferred history that covers it or ends before it.
    async fn plan_time(
        &self,
        catalog: &Catalog,
        id: Option<GenesisId>,
        time: Time,
    ) -> Result<Plan> {
        // A time in the future shows that this machine's clock is no measure for the stored ones.
        let now = Some((self.clock.0)()).filter(|now| time <= *now + limits::CLOCK_TOLERANCE);
        let mut histories = catalog.by_preference();
        histories.retain(|it| id.is_none_or(|id| id == it.info.id));
        let preferred = catalog.history(id)?;
        for history in &histories {
            let mut timeline = Timeline::new(history, now);
            self.add_marks(history, &mut timeline, time).await?;
            let (reading, is_last) = match timeline.locate(time) {
                Located::At(reading) => (reading, false),
                Located::AfterEnd(reading) => (reading, true),
                Located::Outside => continue,
                Located::Uncertain(reason, first, last) => {
                    return Err(StoreError::UncertainTime {
                        time: text(time),
                        reason: reason.to_owned(),
                        first,
                        last,
                    });
                }
            };
            let Ok(mut plan) = history.plan(reading.index) else {
                continue;
            };
            plan.time = Some(reading.time);
            if timeline.has_errors() {
                let warning = "a member's clock was wrong at some point of this history, so check \
                               the restored state";
                plan.warnings.push(warning.to_owned());
            }
            let is_other_network = history.info.network != preferred.info.network;
            if is_other_network {
                let network = &history.info.network;
                let warning = format!("only a history of the network {network:?} has that time");
                plan.warnings.push(warning);
            }
            let next = reading.index.next();
            if reading.time == time || !history.spans(next, next).is_empty() {
                return Ok(plan);
            }
            if !is_last {
                // This history was running at that time, so no other history may answer for it.
                return Err(missing_entries(history, time, next));
            }
            // The time may belong to a newer history that was pruned or not yet backed up.
            let had_begun = |it: &&History| {
                it.supersedes(history) && it.created().is_some_and(|created| created <= time)
            };
            if now.is_some() && !is_other_network && !histories.iter().any(had_begun) {
                plan.warnings.push(format!(
                    "the backup ends at {}, and cannot show whether the group had later writes",
                    text(reading.time)
                ));
                return Ok(plan);
            }
        }
        Err(out_of_range(text(time), &preferred.ranges()))
    }

    /// Adds the marks of the segments in which the timeline passes `time`.
    pub(crate) async fn add_marks(
        &self,
        history: &History,
        timeline: &mut Timeline,
        time: Time,
    ) -> Result<()> {
        let (mut spans, mut reads) = (history.log.clone(), 0);
        loop {
            let crossings = timeline.crossings(time);
            let hides_marks = |span: &Span| {
                let is_inside = |at: &Index| {
                    span.overlaps(*at, *at) && (*at > span.first.index || span.first_time <= time)
                };
                crossings.iter().any(is_inside)
            };
            let found = spans.iter().position(hides_marks);
            let Some(at) = found.filter(|_| reads < limits::TIME_SEGMENTS) else {
                return Ok(());
            };
            let span = spans.swap_remove(at);
            if span.is_page() {
                let segments = self.expand(&span).await?;
                timeline.add(segments.iter().flat_map(ends));
                spans.extend(segments);
            } else {
                let marks = self.read_segment(&span).await?.marks.into_iter();
                timeline.add(marks.map(|Mark { index, time, .. }| Reading { index, time }));
                reads += 1;
            }
        }
    }
}

/// Explains that `next`, the first entry after `time`, is not stored.
fn missing_entries(history: &History, time: Time, next: Index) -> StoreError {
    if history.plan(next).is_err() {
        return out_of_range(text(time), &history.ranges());
    }
    // A writer that resumes after a gap of one entry stores that entry only in a snapshot.
    StoreError::UncertainTime {
        time: text(time),
        reason: "the next entry is stored only in a snapshot".to_owned(),
        first: Index(next.0 - 1),
        last: next,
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
