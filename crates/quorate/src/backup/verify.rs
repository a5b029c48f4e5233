//! Verification by replay: the log between two snapshots must lead from the first to the second.

use std::sync::Arc;

use futures::StreamExt as _;
use quorate_backup::{History, Problem, Reader, Snapshot};
use quorate_core::{Digest, GenesisId, Index};
use quorate_net::with_causes;
use quorate_state::{Collections, Machine, Replica, StateMachine, Typed};

use super::{
    error::RestoreError,
    replay::{apply, blocking, check_machine, check_reached, load_snapshot},
};

/// Replays the backup of a group of collections; see [`verify_replay_with`].
///
/// # Errors
/// As for [`verify_replay_with`].
pub async fn verify_replay(reader: &Reader) -> Result<Vec<Problem>, RestoreError> {
    verify(reader, Arc::new(Collections)).await
}

/// Applies every stored range of the log to the snapshot before it, and compares the result with
/// the next snapshot. Returns all problems; an empty list means that everything matches.
///
/// Holds one state in memory, or two for an opaque state that is not canonical. The opaque part of
/// such a state cannot be compared. A range that a prune removes meanwhile is skipped. Cancel-safe.
///
/// # Errors
/// The store is unavailable, or the backup needs another machine or machine version.
pub async fn verify_replay_with<M: StateMachine>(
    reader: &Reader,
    machine: M,
) -> Result<Vec<Problem>, RestoreError> {
    verify(reader, Arc::new(Typed(Arc::new(machine)))).await
}

async fn verify(reader: &Reader, machine: Arc<dyn Machine>) -> Result<Vec<Problem>, RestoreError> {
    let mut problems = Vec::new();
    for history in reader.catalog().histories() {
        check_machine(&history.info, &*machine)?;
        let replay = ReplayCheck {
            reader,
            genesis: history.info.id,
            machine: &machine,
        };
        let mut state = None;
        for leg in legs(history) {
            let error = match replay.check(state.take(), &leg).await {
                Ok(reached) => {
                    state = Some(reached);
                    continue;
                }
                Err(error) => error,
            };
            if replay.was_pruned(&leg).await? {
                continue;
            }
            if !error.is_damage() {
                return Err(error);
            }
            let (id, first) = (history.info.id.short(), leg.start().0 + 1);
            let object = format!("history {id}, entries {first} to {}", leg.last.0);
            problems.push(Problem::new(object, with_causes(&error)));
        }
    }
    Ok(problems)
}

/// A range of the log that starts at a snapshot or at the empty state.
struct Leg<'a> {
    from: Option<&'a Snapshot>,
    last: Index,
    /// The snapshot at `last`, if there is one.
    to: Option<&'a Snapshot>,
}

impl Leg<'_> {
    fn start(&self) -> Index {
        self.from.map_or(Index(0), |it| it.about.cursor.index)
    }
}

fn legs(history: &History) -> Vec<Leg<'_>> {
    let index = |snapshot: &Snapshot| snapshot.about.cursor.index;
    let empty = history.info.starts_empty.then_some(None);
    let starts = empty.into_iter().chain(history.snapshots.iter().map(Some));
    let log = history.log_ranges();
    let leg = |from| {
        let start = Option::map_or(from, Index(0), index);
        let mut continuing = log.iter().filter(|it| it.0 <= start.next() && it.1 > start);
        let end = continuing.next().map_or(start, |range| range.1);
        let mut later = history.snapshots.iter();
        let to = later.find(|it| index(it) > start && index(it) <= end);
        let last = to.map_or(end, index);
        Leg { from, last, to }
    };
    starts.map(leg).collect()
}

struct ReplayCheck<'a> {
    reader: &'a Reader,
    genesis: GenesisId,
    machine: &'a Arc<dyn Machine>,
}

impl ReplayCheck<'_> {
    async fn load(&self, snapshot: Option<&Snapshot>) -> Result<Replica, RestoreError> {
        let machine = Arc::clone(self.machine);
        load_snapshot(self.reader, self.genesis, snapshot, machine).await
    }

    /// Returns true if a prune has removed a snapshot or entries of the range meanwhile.
    async fn was_pruned(&self, leg: &Leg<'_>) -> Result<bool, RestoreError> {
        match self.reader.refresh().await {
            Err(error) if !error.is_damage() => return Err(error.into()),
            _ => {}
        }
        let catalog = self.reader.catalog();
        let history = catalog.history(Some(self.genesis))?;
        let covers = |run: &(Index, Index)| run.0 <= leg.start().next() && leg.last <= run.1;
        let has_log = leg.last == leg.start() || history.log_ranges().iter().any(covers);
        let mut snapshots = leg.from.into_iter().chain(leg.to);
        Ok(!has_log || !snapshots.all(|it| history.snapshots.contains(it)))
    }

    /// Replays one range, from `state` if that is at its start, and returns the state at its end.
    async fn check(&self, state: Option<Replica>, leg: &Leg<'_>) -> Result<Replica, RestoreError> {
        let mut replica = match state.filter(|it| it.applied().index == leg.start()) {
            Some(replica) => replica,
            None => self.load(leg.from).await?,
        };
        let first = leg.start().next();
        let mut segments = self.reader.segments(self.genesis, first, leg.last);
        while let Some(segment) = segments.next().await.transpose()? {
            replica = apply(replica, segment.first, segment.entries, leg.last).await?;
        }
        check_reached(&replica, leg.last)?;
        let Some(snapshot) = leg.to else {
            return Ok(replica);
        };
        let is_canonical = self.machine.opaque().is_none_or(|it| it.is_canonical());
        let stored = match is_canonical {
            true => None,
            false => Some(self.load(leg.to).await?),
        };
        let (index, expected) = (leg.last, Digest(snapshot.about.digest));
        blocking(move || {
            let expected = stored.map_or(expected, |it| it.peek_tree().digest());
            let replayed = replica.peek_tree().digest();
            if replayed == expected {
                return Ok(replica);
            }
            let reason = format!(
                "its digest is {expected}, but the log leads to {replayed}; the backup mixes two \
                 logs, or the state machine is not deterministic"
            );
            Err(RestoreError::Snapshot { index, reason })
        })
        .await
    }
}
