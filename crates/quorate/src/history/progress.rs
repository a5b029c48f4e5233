//! The progress of a recovery.
//!
//! Only saved positions are reported, so the progress does not go backwards after a crash either.
//! For the same reason, nothing is reported before the saved position has been read.

use std::{sync::Arc, time::Duration};

use futures::{Stream, stream};
use quorate_core::Index;
use tokio::{sync::watch, time::Instant};

use super::record::Record;

/// The progress of a recovery. The indexes are zero until its range is known.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct Progress {
    /// What the recovery is doing.
    pub phase: Phase,
    /// The index after which the first run started.
    pub start: Index,
    /// The last entry whose effect is saved.
    pub saved: Index,
    /// The last entry of the recovery.
    pub end: Index,
    /// The number of items in the starting snapshot, once they are counted.
    pub items: u64,
    /// The number of those items whose effect is saved.
    pub saved_items: u64,
    /// The number of failed attempts in this run that were retried.
    pub retries: u64,
    /// The estimated time until the end, at this run's average rate.
    pub remaining: Option<Duration>,
}

/// What a recovery is doing.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub enum Phase {
    /// The recovery is finding its range and loading a snapshot.
    #[default]
    Starting,
    /// The handler is receiving commands.
    Running,
    /// A fetch or a commit failed on every source, and will be tried again.
    Retrying {
        /// The number of attempts that have failed in a row.
        attempt: u32,
        /// The last failure.
        error: String,
    },
    /// All commands are handled, and the finalizing transaction is not committed yet.
    Finalizing,
    /// The finalizing transaction is committed. This is the last value.
    Done,
    /// The run returned an error. This is the last value.
    Failed {
        /// The error, with its causes.
        error: String,
    },
    /// The run was cancelled. This is the last value.
    Stopped,
}

impl Phase {
    fn is_last(&self) -> bool {
        matches!(self, Self::Done | Self::Failed { .. } | Self::Stopped)
    }
}

impl Progress {
    /// Returns the completed percentage, which is 100 only in [`Phase::Done`]. An item of the
    /// starting snapshot counts as much as an entry.
    pub fn percent(&self) -> u8 {
        if self.phase == Phase::Done {
            return 100;
        }
        let (done, total) = self.work();
        (done * 100).checked_div(total).unwrap_or(0).min(99) as u8
    }

    /// Returns the number of saved items and entries, and the number of all.
    fn work(&self) -> (u128, u128) {
        let sum = |items: u64, last: Index| {
            u128::from(items) + u128::from(last.0.saturating_sub(self.start.0))
        };
        (sum(self.saved_items, self.saved), sum(self.items, self.end))
    }
}

/// Publishes the progress of one run.
#[derive(Clone, Debug, Default)]
pub(super) struct Reporter(Arc<watch::Sender<State>>);

#[derive(Debug, Default)]
struct State {
    progress: Progress,
    /// The number of operations that are being retried, and the latest failure among them.
    retrying: Option<(usize, Phase)>,
    /// The work that was done at this run's first report, for the rate.
    first: Option<(Instant, u128)>,
    /// Whether `progress` includes the work of earlier runs.
    is_known: bool,
}

impl State {
    fn shown(&self) -> Progress {
        let mut progress = self.progress.clone();
        if let Some((_, retrying)) = self.retrying.as_ref().filter(|_| !progress.phase.is_last()) {
            progress.phase = retrying.clone();
        }
        progress
    }
}

/// Shows [`Phase::Retrying`] from an operation's first failure until it is dropped.
pub(super) struct Retrying<'a> {
    reporter: &'a Reporter,
    has_failed: bool,
}

impl Reporter {
    pub(super) fn subscribe(&self) -> impl Stream<Item = Progress> + Send + Unpin + use<> {
        let next = |(mut state, last): (watch::Receiver<State>, Option<Progress>)| async move {
            if last.as_ref().is_some_and(|last| last.phase.is_last()) {
                return None;
            }
            loop {
                let (mut now, is_known) = {
                    let state = state.borrow_and_update();
                    (state.shown(), state.is_known)
                };
                if last.as_ref() == Some(&now) || !(is_known || now.phase.is_last()) {
                    if state.changed().await.is_ok() {
                        continue;
                    }
                    now.phase = Phase::Stopped;
                }
                return Some((now.clone(), (state, Some(now))));
            }
        };
        Box::pin(stream::unfold((self.0.subscribe(), None), next))
    }

    pub(super) fn enter(&self, phase: Phase) {
        self.update(|state| state.progress.phase = phase);
    }

    /// Starts the reports, once the work of earlier runs has been read.
    pub(super) fn begin(&self) {
        self.update(|state| state.is_known = true);
    }

    pub(super) fn saved(&self, record: &Record) {
        let saved = record.position.cursor.index.min(record.end);
        self.update(|state| {
            let (progress, items) = (&mut state.progress, record.items.unwrap_or_default());
            (progress.start, progress.saved, progress.end) = (record.start, saved, record.end);
            (progress.saved_items, progress.items) = (items.handled, items.all);
            let (done, total) = progress.work();
            let (since, first) = *state.first.get_or_insert((Instant::now(), done));
            let (done, left) = (done.saturating_sub(first), total.saturating_sub(done));
            let seconds = since.elapsed().as_secs_f64() * left as f64 / done as f64;
            progress.remaining = Duration::try_from_secs_f64(seconds).ok();
        });
    }

    pub(super) fn retrying(&self) -> Retrying<'_> {
        Retrying {
            reporter: self,
            has_failed: false,
        }
    }

    /// Ignores the change after the last phase, because fetches may end later than their run.
    fn update(&self, change: impl FnOnce(&mut State)) {
        self.0.send_if_modified(|state| {
            let is_open = !state.progress.phase.is_last();
            if is_open {
                change(state);
            }
            is_open
        });
    }
}

impl Retrying<'_> {
    pub(super) fn failed(&mut self, attempt: u32, error: String) {
        let added = usize::from(!std::mem::replace(&mut self.has_failed, true));
        self.reporter.update(|state| {
            let operations = state.retrying.as_ref().map_or(0, |(count, _)| *count);
            state.retrying = Some((operations + added, Phase::Retrying { attempt, error }));
            state.progress.retries += 1;
        });
    }
}

impl Drop for Retrying<'_> {
    fn drop(&mut self) {
        if self.has_failed {
            self.reporter.update(|state| {
                let others = state.retrying.take().filter(|(count, _)| *count > 1);
                state.retrying = others.map(|(count, phase)| (count - 1, phase));
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::{FutureExt as _, StreamExt as _};

    use super::*;

    fn phase(reporter: &Reporter) -> Phase {
        let first = reporter.subscribe().next().now_or_never();
        first.unwrap().unwrap().phase
    }

    #[test]
    fn retrying_is_shown_until_the_last_failing_operation_ends() {
        let reporter = Reporter::default();
        reporter.begin();
        let (mut one, mut two) = (reporter.retrying(), reporter.retrying());
        one.failed(1, "down".to_owned());
        one.failed(2, "down".to_owned());
        two.failed(1, "down".to_owned());
        drop(one);
        reporter.enter(Phase::Running);
        assert!(matches!(phase(&reporter), Phase::Retrying { .. }));
        drop(two);
        assert_eq!(phase(&reporter), Phase::Running);
    }

    #[test]
    fn nothing_overwrites_a_failure() {
        let reporter = Reporter::default();
        let error = "first".to_owned();
        let failed = Phase::Failed { error };
        reporter.enter(failed.clone());
        reporter.retrying().failed(1, "late".to_owned());
        reporter.enter(Phase::Done);
        assert_eq!(phase(&reporter), failed);
    }
}
