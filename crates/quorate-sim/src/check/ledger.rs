//! The client checker's records: one per operation, and one ledger per history of the group.
//!
//! An acknowledged write belongs to one history and must stay there. Other histories of the group
//! do not contain it. Log positions, and the highest ones that clients have seen, are therefore
//! tracked per history.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_core::{Cursor, GenesisId, Index};
use quorate_state::ClientLimits;

use super::{clients::ClientResult, sessions::SessionChecker};
use crate::{
    scenario::operation::Action,
    util::text::{Text, text},
};

/// The expected answer to a command. A value is identified by the operation that wrote it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Expected {
    pub(crate) succeeds: bool,
    pub(crate) before: Option<usize>,
}

/// The committed results of one history.
#[derive(Debug)]
pub(crate) struct Ledger {
    /// The checker of commands with an idempotency key.
    pub(crate) sessions: SessionChecker,
    /// The expected answer to each command.
    pub(crate) answers: BTreeMap<Index, Expected>,
    /// The highest index that any finished operation has revealed.
    pub(crate) floor: Index,
    /// For each peer, the highest cursor that its clients have received.
    pub(crate) seen: BTreeMap<usize, Cursor>,
    /// The hash of each outcome of a user's machine.
    pub(crate) outcome_hashes: BTreeMap<Index, u128>,
    versions: BTreeMap<u32, Vec<(Index, Option<usize>)>>,
}

impl Ledger {
    /// Starts with nothing written, and with an empty client table.
    pub(crate) fn new(limits: ClientLimits) -> Self {
        Self {
            sessions: SessionChecker::new(limits),
            answers: BTreeMap::new(),
            floor: Index(0),
            seen: BTreeMap::new(),
            outcome_hashes: BTreeMap::new(),
            versions: BTreeMap::new(),
        }
    }

    /// Records that a client of `peer` has received `cursor`.
    pub(crate) fn record_seen(&mut self, peer: usize, cursor: Cursor) {
        self.floor = self.floor.max(cursor.index);
        let seen = self.seen.entry(peer).or_default();
        *seen = cursor.max(*seen);
    }

    /// Notes that a key has a new value, or none, from `index` on.
    pub(crate) fn write(&mut self, key: u32, index: Index, writer: Option<usize>) {
        self.versions.entry(key).or_default().push((index, writer));
    }

    /// Returns the operation that wrote a key's latest committed value.
    pub(crate) fn latest(&self, key: u32) -> Option<usize> {
        self.versions.get(&key)?.last()?.1
    }

    /// Returns the operation that wrote the value that a key had at `index`.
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
    /// The floor of each history when the operation began.
    pub(super) floors: Vec<(GenesisId, Index)>,
    /// For a compare-and-swap, the operation whose value it expects.
    pub(super) expected_writer: Option<usize>,
    /// The lowest cursor that a read may return, with its history.
    pub(super) at_least: Option<(GenesisId, Cursor)>,
    pub(super) command_hash: u128,
    pub(super) committed: Option<(GenesisId, Cursor)>,
    pub(super) result: Option<ClientResult>,
    /// Whether the operation has an idempotency key, so its client retries until it has a result.
    pub(super) has_idempotency_key: bool,
    /// The outcome of a task's command, until its client takes it.
    pub(super) outcome: Option<Bytes>,
}

impl Record {
    /// Returns the floor of a history when the operation began.
    pub(super) fn floor(&self, genesis: GenesisId) -> Index {
        let floor = self.floors.iter().find(|(id, _)| *id == genesis);
        floor.map_or(Index(0), |(_, floor)| *floor)
    }

    /// Tells whether the command may still turn out to be committed.
    pub(super) fn is_open(&self) -> bool {
        let refused = matches!(
            self.result,
            Some(ClientResult::Superseded | ClientResult::Refused)
        );
        self.committed.is_none() && !refused
    }

    /// Describes the operation's result and commit position, for a violation.
    pub(super) fn status(&self) -> String {
        let committed = self.committed.map(|(_, cursor)| cursor);
        text!(
            "the result '{}' and the commit position {}",
            self.result,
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
