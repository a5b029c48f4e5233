//! Finds a recovery's history and range, and opens a replay at its position.

use std::{sync::Arc, time::Duration};

use quorate_backup::Reader;
use quorate_core::{GenesisId, Index};

use super::{
    base_state::BaseState,
    error::RecoveryError,
    peers::Peers,
    record::{Record, Stage},
    replay::ReplayingReplica,
    retry::{Failure, ask_backup},
    sources::{Options, Sources},
};
use crate::{
    api::read::Read,
    base::position::Position,
    model::{query::ReadError, snapshot::Snapshot},
};

/// Where the first run of a recovery starts. Later runs resume from the saved position.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub enum Start {
    /// At index 0, so the handler receives every command. The sources must have the whole log.
    #[default]
    Beginning,
    /// At the group's newest snapshot. The handler receives its items, then the later commands.
    Snapshot,
    /// At the group's state at this index. The handler receives its items, then the later commands.
    SnapshotAt(Index),
    /// After this position, which the application's own earlier snapshot includes.
    After(Position),
    /// After this index of the source's history.
    AfterIndex(Index),
}

/// The range that the application asked for.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Range {
    pub(super) history: Option<GenesisId>,
    pub(super) start: Start,
    pub(super) until: Option<Index>,
}

impl Range {
    /// Captures the end, and returns the first record with a replay at its position.
    pub(super) async fn begin(
        self,
        options: &Arc<Options>,
        version: u32,
    ) -> Result<(Record, ReplayingReplica), RecoveryError> {
        let live = match &options.peers {
            Some(peers) => Some(options.retry.run(|limit| read_state(peers, limit)).await?),
            None => None,
        };
        let sources = self.connect(options).await?;
        let stored = || sources.stored(|history| history.restorable_index().unwrap_or_default());
        let newest = live.as_ref().map_or_else(stored, |it| it.cursor().index);
        let end = check_end(self.until.unwrap_or(newest), newest)?;
        let (start, stage) = match self.start {
            Start::Beginning => (Index(0), Stage::Log),
            Start::Snapshot => {
                let states = BaseState::list(&sources, live.clone(), end);
                let newest = states.first().map(|state| state.cursor().index);
                (newest.unwrap_or_default(), Stage::Snapshot)
            }
            Start::SnapshotAt(index) => (index, Stage::Snapshot),
            Start::After(position) => {
                check_history(position.genesis, sources.genesis)?;
                (position.cursor.index, Stage::Log)
            }
            Start::AfterIndex(index) => (index, Stage::Log),
        };
        let replay = ReplayingReplica::open(&sources, live, check_end(start, end)?, end).await?;
        if let Start::After(position) = self.start {
            replay.check_position(position.cursor)?;
        }
        let record = Record {
            version,
            start,
            end,
            position: Position::new(sources.genesis, replay.applied()),
            stage,
            items: None,
        };
        Ok((record, replay))
    }

    /// Returns a replay at the saved position.
    pub(super) async fn resume(
        self,
        options: &Arc<Options>,
        record: &Record,
    ) -> Result<ReplayingReplica, RecoveryError> {
        let (sources, at) = (self.connect(options).await?, record.position.cursor);
        check_history(record.position.genesis, sources.genesis)?;
        let group = options.peers.as_ref().map(|peers| &peers.group);
        let live = match group.filter(|group| group.status().applied.index <= at.index) {
            Some(group) => group.snapshot(Read::Local).await.ok(),
            None => None,
        };
        let replay = ReplayingReplica::open(&sources, live, at.index, record.end).await?;
        replay.check_position(at)?;
        Ok(replay)
    }

    /// Finds the history, and checks that the backup belongs to the group and to the machine.
    async fn connect(self, options: &Arc<Options>) -> Result<Arc<Sources>, RecoveryError> {
        let genesis = match (&options.peers, &options.backup) {
            (Some(peers), _) => {
                let found = options.retry.run(|_| history_of(peers)).await?;
                check_history(self.history.unwrap_or(found), found)?;
                options.refresh_backup().await;
                found
            }
            (None, Some(reader)) => {
                let refresh = |limit| ask_backup(reader, limit, reader.refresh());
                options.retry.run(refresh).await?;
                reader.catalog().history(self.history)?.info.id
            }
            (None, None) => return Err(RecoveryError::NoPeers),
        };
        let catalog = options.backup.as_ref().map(Reader::catalog);
        if let Some(stored) = catalog.as_ref().and_then(|it| it.histories().last()) {
            let (info, given) = (&stored.info, options.machine.name());
            // A restored group may continue its original's backup under another group id.
            let has_history = catalog.iter().any(|it| it.history(Some(genesis)).is_ok());
            let peers = options.peers.as_ref().filter(|_| !has_history);
            if peers.is_some_and(|peers| peers.group.id() != info.group) {
                let name = info.group_name.clone();
                return Err(RecoveryError::OtherGroup { name });
            }
            if info.machine != given {
                let (backup, given) = (info.machine.clone(), given.to_owned());
                return Err(RecoveryError::OtherMachine { backup, given });
            }
        }
        Ok(Sources::new(options, genesis))
    }
}

/// Reads the group's current state, which includes every acknowledged write.
async fn read_state(peers: &Peers, limit: Duration) -> Result<Snapshot, Failure> {
    let reading = peers.group.snapshot(Read::Linearizable).timeout(limit);
    reading.await.map_err(|error| match error {
        ReadError::Closed => Failure::Fatal(RecoveryError::Closed),
        error => Failure::Transient(format!("cannot read the end of the group's log: {error}")),
    })
}

async fn history_of(peers: &Peers) -> Result<GenesisId, Failure> {
    let status = peers.group.status();
    if status.closed {
        return Err(Failure::Fatal(RecoveryError::Closed));
    }
    let waiting = || Failure::Transient("this peer has not joined the group yet".to_owned());
    status.genesis.ok_or_else(waiting)
}

fn check_history(position: GenesisId, found: GenesisId) -> Result<(), RecoveryError> {
    match position == found {
        true => Ok(()),
        false => Err(RecoveryError::OtherHistory { position, found }),
    }
}

fn check_end(index: Index, end: Index) -> Result<Index, RecoveryError> {
    match index <= end {
        true => Ok(index),
        false => Err(RecoveryError::AfterEnd { index, end }),
    }
}
