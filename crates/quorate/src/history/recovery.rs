//! [`Recovery`], which configures and runs a recovery from history, and its result.

use std::{fmt, future::ready, sync::Arc, time::Duration};

use futures::{Stream, TryStreamExt as _};
use quorate_backup::Reader;
use quorate_core::{GenesisId, Index};
use quorate_net::with_causes;
use quorate_state::{Collections, Machine, StateMachine, Typed};

use super::{
    change::{Scope, Update},
    error::RecoveryError,
    feed,
    handler::Handler,
    journal::{Journal, Saved, Step},
    limits::{FETCH_TIMEOUT, MAX_SAVE_INTERVAL, PREFETCH, PREFETCH_BYTES, SAVE_INTERVAL},
    peers::Peers,
    progress::{Phase, Progress, Reporter},
    range::{Range, Start},
    record::{Record, Stage},
    retry::Retry,
    run::Run,
    sources::Options,
    store::Store,
};
use crate::{api::group::Group, base::position::Position};

/// One run of a recovery from history. See the [module's documentation](super).
///
/// A run holds a private copy of the group's state in memory, in addition to the prefetched
/// entries. It needs a tokio runtime.
#[must_use = "a recovery does nothing until it is run"]
pub struct Recovery {
    options: Options,
    range: Range,
    save_interval: Duration,
    reset: Reset,
}

/// When a run discards what earlier runs have saved.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Reset {
    Never,
    IfIncompatible,
    Always,
}

/// A finalized recovery.
pub struct Recovered {
    options: Arc<Options>,
    record: Record,
    save_interval: Duration,
}

impl Recovery {
    /// Reads the backup of a group of collections.
    pub fn from_backup(backup: Reader) -> Self {
        Self::new(Arc::new(Collections)).backup(backup)
    }

    /// Reads the backup of a group that runs a custom state machine.
    pub fn from_backup_of(backup: Reader, machine: impl StateMachine) -> Self {
        Self::new(Arc::new(Typed(Arc::new(machine)))).backup(backup)
    }

    /// Reads the logs of this peer and of the group's other members. The first run needs a quorum,
    /// to learn the end.
    pub fn from_peers<M>(group: &Group<M>) -> Self {
        let mut recovery = Self::new(Arc::clone(&group.runs.0));
        recovery.options.peers = Some(Peers::of(group));
        recovery
    }

    fn new(machine: Arc<dyn Machine>) -> Self {
        let retry = Retry {
            timeout: FETCH_TIMEOUT,
            max_attempts: u32::MAX,
            reporter: Reporter::default(),
        };
        Self {
            options: Options {
                backup: None,
                peers: None,
                machine,
                scope: Scope::default(),
                retry,
                prefetch: PREFETCH,
                prefetch_bytes: PREFETCH_BYTES,
            },
            range: Range::default(),
            save_interval: SAVE_INTERVAL,
            reset: Reset::Never,
        }
    }

    /// Adds the group's backup as a source. The backup is preferred for the entries that it has,
    /// and each source takes over when the other fails.
    pub fn backup(mut self, backup: Reader) -> Self {
        self.options.backup = Some(backup);
        self
    }

    /// Selects one of a backup's histories. The default is the newest.
    pub fn history(mut self, history: GenesisId) -> Self {
        self.range.history = Some(history);
        self
    }

    /// Selects what the handler receives. All runs of one recovery must use the same scope.
    pub fn scope(mut self, scope: Scope) -> Self {
        self.options.scope = scope;
        self
    }

    /// Sets where the first run starts. The default is [`Start::Beginning`].
    pub fn start(mut self, start: Start) -> Self {
        self.range.start = start;
        self
    }

    /// Sets the last entry, which the first run stores. The default is the newest committed entry
    /// at that time, or without peers the backup's newest restorable index.
    pub fn until(mut self, last: Index) -> Self {
        self.range.until = Some(last);
        self
    }

    /// Limits the number of parallel fetches, to between 1 and the default [`PREFETCH`].
    pub fn prefetch(mut self, fetches: usize) -> Self {
        self.options.prefetch = fetches.clamp(1, PREFETCH);
        self
    }

    /// Limits the bytes of prefetched entries. The default is [`PREFETCH_BYTES`].
    pub fn prefetch_bytes(mut self, bytes: u64) -> Self {
        self.options.prefetch_bytes = bytes;
        self
    }

    /// Sets the timeout of one request, to at least 1 ms. The default is [`FETCH_TIMEOUT`]. A
    /// request times out only after so long a silence.
    pub fn fetch_timeout(mut self, timeout: Duration) -> Self {
        self.options.retry.timeout = timeout.max(Duration::from_millis(1));
        self
    }

    /// Fails once a fetch or a commit has failed this often in a row. By default, a recovery
    /// retries until it is cancelled.
    pub fn max_attempts(mut self, attempts: u32) -> Self {
        self.options.retry.max_attempts = attempts;
        self
    }

    /// Sets the time between saves, to at most [`MAX_SAVE_INTERVAL`]. The default is
    /// [`SAVE_INTERVAL`].
    pub fn save_interval(mut self, interval: Duration) -> Self {
        self.save_interval = interval.min(MAX_SAVE_INTERVAL);
        self
    }

    /// Discards the saved state with [`Handler::reset`] and starts again, even if the recovery is
    /// finalized.
    pub fn reset(mut self) -> Self {
        self.reset = Reset::Always;
        self
    }

    /// Like [`Self::reset`], but only if the saved position is unreadable or has another
    /// [`Handler::VERSION`]. By default, both are errors.
    pub fn reset_if_incompatible(mut self) -> Self {
        self.reset = Reset::IfIncompatible;
        self
    }

    /// Streams the run's progress: the current value once the run has read its saved position, then
    /// each change. A slow reader skips values, but never the last one, which says how the run
    /// ended. Cancel-safe.
    pub fn progress(&self) -> impl Stream<Item = Progress> + Send + Unpin + use<> {
        self.options.retry.reporter.subscribe()
    }

    /// Runs the recovery from its saved position to its end, and finalizes it. A finalized recovery
    /// returns at once, without a request to any source.
    ///
    /// Cancel-safe: dropping the future loses only the work since the last save.
    ///
    /// # Errors
    /// See [`RecoveryError`]. An unreachable source is retried and is not an error.
    pub async fn run<S, H>(self, handler: &mut H, store: &mut S) -> Result<Recovered, RecoveryError>
    where
        S: Store,
        H: Handler<Transaction = S::Transaction>,
    {
        let reporter = self.options.retry.reporter.clone();
        let result = Box::pin(self.recover(handler, store)).await;
        reporter.enter(match &result {
            Ok(_) => Phase::Done,
            Err(error) => Phase::Failed {
                error: with_causes(error),
            },
        });
        result
    }

    async fn recover<S, H>(self, handler: &mut H, store: &mut S) -> Result<Recovered, RecoveryError>
    where
        S: Store,
        H: Handler<Transaction = S::Transaction>,
    {
        let (options, save_interval) = (Arc::new(self.options), self.save_interval);
        let mut journal = Journal::new(handler, store, options.retry.clone());
        journal.execute(Step::Read).await?;
        let is_incompatible = journal.saved().is_err();
        if self.reset == Reset::Always || (self.reset == Reset::IfIncompatible && is_incompatible) {
            journal.execute(Step::Reset).await?;
        }
        let saved = journal.saved()?;
        if let Saved::Progress(record) | Saved::Finalized(record) = &saved {
            options.retry.reporter.saved(record);
        }
        // A finalized recovery reports only its last value, which has 100 percent.
        if !matches!(saved, Saved::Finalized(_)) {
            options.retry.reporter.begin();
        }
        journal.execute(Step::Load).await?;
        let is_complete =
            |it: &Record| it.stage == Stage::Log && it.position.cursor.index >= it.end;
        let (record, replay) = match saved {
            Saved::Finalized(record) => return Ok(Recovered::new(options, record, save_interval)),
            Saved::Progress(record) if is_complete(&record) => (record, None),
            Saved::Progress(record) => {
                let replay = self.range.resume(&options, &record).await?;
                (record, Some(replay))
            }
            Saved::Nothing => {
                let (record, replay) = self.range.begin(&options, H::VERSION).await?;
                (record, Some(replay))
            }
        };
        let mut run = Run::new(&mut journal, &options, record, save_interval);
        if let Some(replay) = replay {
            run.replay(replay).await?;
        }
        let record = run.finalize().await?;
        Ok(Recovered::new(options, record, save_interval))
    }
}

impl Recovered {
    fn new(options: Arc<Options>, record: Record, save_interval: Duration) -> Self {
        Self {
            options,
            record,
            save_interval,
        }
    }

    /// Returns the last entry that the saved state included when the run returned: the end of the
    /// recovery, or the entry that an earlier [`Self::follow`] had reached.
    pub fn position(&self) -> Position {
        self.record.position
    }

    /// Passes the live changes after the saved position to [`Handler::handle_change`], and saves
    /// them with their position. Returns when the network closes.
    ///
    /// Each change takes effect exactly once, also across restarts. The saved position also
    /// follows the entries outside the scope; see [`Self::updates_with_progress`]. Cancel-safe.
    ///
    /// # Errors
    /// As for [`Self::updates`], or the handler or the store failed.
    pub async fn follow<S, H>(&self, handler: &mut H, store: &mut S) -> Result<(), RecoveryError>
    where
        S: Store,
        H: Handler<Transaction = S::Transaction>,
    {
        let mut journal = Journal::new(handler, store, self.options.retry.clone());
        journal.execute(Step::Read).await?;
        let Saved::Finalized(record) = journal.saved()? else {
            return Err(RecoveryError::Concurrent { name: H::NAME });
        };
        journal.execute(Step::Load).await?;
        let updates = self.updates_with_progress(record.position);
        let run = Run::new(&mut journal, &self.options, record, self.save_interval);
        Box::pin(run.follow(updates)).await
    }

    /// Streams the live changes after a position, for an application that stores the position
    /// itself. The stream ends when the network closes, or after an error. Cancel-safe.
    ///
    /// Unlike [`Map::changes`](crate::Map::changes), the stream has no gaps. Changes that this peer
    /// no longer retains are replayed from the recovery's sources. Every update has a change, so
    /// the stored position of a quiet scope can get too old to resume from. To avoid that, use
    /// [`Self::updates_with_progress`].
    ///
    /// # Errors
    /// [`RecoveryError::NoPeers`], [`RecoveryError::OtherHistory`], or a failed replay.
    pub fn updates(
        &self,
        after: Position,
    ) -> impl Stream<Item = Result<Update, RecoveryError>> + Send + Unpin + use<> {
        let updates = self.updates_with_progress(after);
        updates.try_filter(|update| ready(!update.changes.is_empty()))
    }

    /// Like [`Self::updates`], and yields an update without changes when only the position has
    /// advanced: at most once a second, and after each compaction of this peer's log.
    ///
    /// # Errors
    /// As for [`Self::updates`].
    pub fn updates_with_progress(
        &self,
        after: Position,
    ) -> impl Stream<Item = Result<Update, RecoveryError>> + Send + Unpin + use<> {
        feed::updates(&self.options, after)
    }
}

impl fmt::Debug for Recovery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Recovery")
            .field("range", &self.range)
            .field("scope", &self.options.scope)
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for Recovered {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Recovered")
            .field("position", &self.record.position)
            .finish_non_exhaustive()
    }
}
