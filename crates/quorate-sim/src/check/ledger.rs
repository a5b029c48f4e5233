//! The client checker's records: one per operation, and one ledger per history of the group.
//!
//! A write that is acknowledged stands in one history and must stay there; another history of the
//! group knows nothing of it. So places in the log, and what somebody was shown of them, are kept
//! per history.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_core::{Cursor, GenesisId, Index};
use quorate_state::ClientLimits;

use super::{clients::ClientResult, sessions::SessionChecker};
use crate::{
    scenario::operation::Action,
    util::text::{Text, text},
};

/// What a command must have answered; values by the number of the operation that wrote them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Expected {
    pub(crate) done: bool,
    pub(crate) before: Option<usize>,
}

/// The committed results of one history.
#[derive(Debug)]
pub(crate) struct Ledger {
    /// The names of commands, and what they come to.
    pub(crate) names: SessionChecker,
    /// What each command must have answered.
    pub(crate) answers: BTreeMap<Index, Expected>,
    /// The highest index that any finished operation has shown.
    pub(crate) floor: Index,
    /// The highest cursor that a client of each peer was told of.
    pub(crate) seen: BTreeMap<usize, Cursor>,
    /// What each command of a user's machine answered, hashed.
    pub(crate) said: BTreeMap<Index, u128>,
    versions: BTreeMap<u32, Vec<(Index, Option<usize>)>>,
}

impl Ledger {
    /// Starts with nothing written, and with an empty client table.
    pub(crate) fn new(limits: ClientLimits) -> Self {
        Self {
            names: SessionChecker::new(limits),
            answers: BTreeMap::new(),
            floor: Index(0),
            seen: BTreeMap::new(),
            said: BTreeMap::new(),
            versions: BTreeMap::new(),
        }
    }

    /// Notes that a client of `peer` was shown the log up to `cursor`.
    pub(crate) fn show(&mut self, peer: usize, cursor: Cursor) {
        self.floor = self.floor.max(cursor.index);
        let seen = self.seen.entry(peer).or_default();
        *seen = cursor.max(*seen);
    }

    /// Notes that a key has a new value, or none, from `index` on.
    pub(crate) fn write(&mut self, key: u32, index: Index, writer: Option<usize>) {
        self.versions.entry(key).or_default().push((index, writer));
    }

    /// Returns who wrote the last committed value of a key.
    pub(crate) fn latest(&self, key: u32) -> Option<usize> {
        self.versions.get(&key)?.last()?.1
    }

    /// Returns who wrote the value that a key had at `index`.
    pub(crate) fn version_at(&self, key: u32, index: Index) -> Option<usize> {
        let versions = self.versions.get(&key)?;
        let after = versions.partition_point(|(at, _)| *at <= index);
        versions[..after].last()?.1
    }
}

/// One operation of a client.
#[derive(Clone, Debug)]
pub(super) struct Record {
    pub(super) action: Action,
    pub(super) peer: usize,
    /// What had been shown of each history when it began.
    pub(super) floors: Vec<(GenesisId, Index)>,
    pub(super) expect: Option<usize>,
    /// The cursor that a read must not be older than, and of which history.
    pub(super) at_least: Option<(GenesisId, Cursor)>,
    pub(super) command: u128,
    pub(super) committed: Option<(GenesisId, Cursor)>,
    pub(super) told: Option<ClientResult>,
    /// Whether a named client sends it, which asks again until it settles it.
    pub(super) named: bool,
    /// The outcome of a task's command, until its client takes it.
    pub(super) outcome: Option<Bytes>,
}

impl Record {
    /// Returns what had been shown of a history when the operation began.
    pub(super) fn floor(&self, genesis: GenesisId) -> Index {
        let floor = self.floors.iter().find(|(one, _)| *one == genesis);
        floor.map_or(Index(0), |(_, floor)| *floor)
    }

    /// Tells whether the command may still turn out to be committed.
    pub(super) fn is_open(&self) -> bool {
        let refused = matches!(
            self.told,
            Some(ClientResult::Superseded | ClientResult::Refused)
        );
        self.committed.is_none() && !refused
    }

    /// Describes the operation's result and commit position, for a violation.
    pub(super) fn status(&self) -> String {
        let committed = self.committed.map(|(_, cursor)| cursor);
        text!(
            "the result '{}' and the commit position {}",
            self.told,
            committed
        )
    }
}

impl Text for ClientResult {
    fn text(&self) -> String {
        match self {
            Self::Written(cursor) => format!("written at {cursor}"),
            Self::Read(cursor) => format!("read at {cursor}"),
            Self::Superseded => "superseded".to_owned(),
            Self::Forgotten => "client or outcome expired".to_owned(),
            Self::Unknown => "outcome unknown".to_owned(),
            Self::Refused => "refused".to_owned(),
            Self::Lost => "peer crashed".to_owned(),
        }
    }
}
