//! Checks client results against the committed log: exactly-once, durability, linearizability.
//!
//! The committed log orders all writes, so checking linearizability needs no search. Each write has
//! a unique value, so a read identifies the write that it saw. When an operation begins, it records
//! the highest index that any finished operation has revealed (the *floor*). A write must then
//! commit above the floor, and a linearizable read must see the state at the floor or later. This
//! checks real-time order across the whole log, not only per key. Expected answers come from a
//! plain map that is built here, not from the state under test.
//!
//! Only removals of the same key have identical bytes. Which of those operations owns a log entry
//! stays undecided until a client gets its reply. A command with an idempotency key belongs to the
//! operation with that key, and [`super::sessions::SessionChecker`] checks its result.
//!
//! A group may have a split brain, so each history has its own [`Ledger`]. An operation takes
//! effect in at most one history, and is checked against the history of the peer that answers it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_core::{
    Applied, Body, ClientOp, ClientSequence, Command, Cursor, Entry, Freshness, GenesisId, Index,
    Reply, Time,
};

use quorate_state::{ClientLimits, Replica, unstable::guard::Owner};

use super::ledger::{Expected, Ledger, Record};
use crate::{
    scenario::operation::Action,
    util::{
        hash::Rolling,
        text::{bytes, text},
        violation::Found,
    },
    workload::{
        history::History,
        machine::{self, Answer},
    },
};

/// The result of a client operation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum ClientResult {
    /// The write was committed at this cursor.
    Written(Cursor),
    /// The read was answered from the state at this cursor.
    Read(Cursor),
    /// The write will never take effect.
    Superseded,
    /// The client table no longer has the client, or no longer has the outcome.
    Forgotten,
    /// The operation may or may not have taken effect.
    Unknown,
    /// The operation definitely had no effect.
    Refused,
    /// The peer crashed before it replied.
    Lost,
}

/// All client operations of a run, and the expected map of each history.
#[derive(Debug)]
pub(crate) struct Clients {
    limits: ClientLimits,
    /// Whether the group runs the built-in map. With a user's machine, read values are not checked.
    pub(crate) has_map: bool,
    pub(super) ledgers: BTreeMap<GenesisId, Ledger>,
    pub(super) records: Vec<Record>,
    /// The operations without an idempotency key, by the hash of their command.
    senders: BTreeMap<u128, Vec<usize>>,
    outstanding: BTreeSet<usize>,
    /// The number of commands and registrations committed after their history was dissolved.
    superseded: u64,
    /// The operation history for external checkers, if it was requested.
    pub(super) history: Option<History>,
    /// The current simulated time.
    pub(crate) at: u64,
}

/// A client's request to its peer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum ClientRequest {
    Write(Bytes),
    Read { at_least: Option<Cursor> },
}

impl ClientRequest {
    /// Converts the request into an operation with this deadline and no idempotency key.
    pub(crate) fn into_op(self, deadline: Time) -> ClientOp {
        match self {
            Self::Write(bytes) => ClientOp::Write {
                command: Command::anonymous(bytes),
                deadline,
            },
            Self::Read { at_least } => ClientOp::Read {
                freshness: at_least.map_or(Freshness::Linearizable, Freshness::AtLeast),
                deadline,
            },
        }
    }
}

impl Clients {
    /// Starts with no operations. `limits` applies to each history's client table.
    pub(crate) fn new(limits: ClientLimits) -> Self {
        Self {
            limits,
            has_map: true,
            ledgers: BTreeMap::new(),
            records: Vec::new(),
            senders: BTreeMap::new(),
            outstanding: BTreeSet::new(),
            superseded: 0,
            history: None,
            at: 0,
        }
    }

    /// Returns the ledger of a history.
    pub(crate) fn ledger(&mut self, genesis: GenesisId) -> &mut Ledger {
        let limits = self.limits;
        let ledger = self.ledgers.entry(genesis);
        ledger.or_insert_with(|| Ledger::new(limits))
    }

    /// Returns how many entries had each kind of result, for coverage.
    pub(crate) fn counts(&self) -> BTreeMap<&'static str, u64> {
        let mut counts = BTreeMap::new();
        let ledgers = self.ledgers.values();
        for (name, count) in ledgers.flat_map(|ledger| ledger.sessions.counts()) {
            *counts.entry(*name).or_insert(0) += count;
        }
        if self.superseded > 0 {
            counts.insert("meeting: entry behind a dissolve", self.superseded);
        }
        counts
    }

    /// Begins an operation at `peer`, and returns its number and its request.
    pub(crate) fn begin(
        &mut self,
        peer: usize,
        genesis: Option<GenesisId>,
        action: Action,
        has_idempotency_key: bool,
    ) -> (usize, ClientRequest) {
        let number = self.records.len();
        let floors = self.ledgers.iter();
        let history = genesis.and_then(|genesis| Some((genesis, self.ledgers.get(&genesis)?)));
        let mut record = Record {
            action,
            peer,
            floors: floors.map(|(id, ledger)| (*id, ledger.floor)).collect(),
            expected_writer: None,
            at_least: None,
            command_hash: 0,
            committed: None,
            result: None,
            has_idempotency_key,
            outcome: None,
        };
        let request = match record.action {
            Action::Insert { key, size } => {
                ClientRequest::Write(machine::insert(&key_of(key), &value_of(number, size)))
            }
            Action::Remove { key } => ClientRequest::Write(machine::remove(&key_of(key))),
            Action::Command { ref hex, .. } => ClientRequest::Write(hex.clone()),
            Action::Exchange {
                key,
                size,
                informed,
            } => {
                let latest = history.and_then(|(_, ledger)| ledger.latest(key));
                record.expected_writer = latest.filter(|_| informed);
                let expected = record.expected_writer.map(|writer| self.value(writer));
                ClientRequest::Write(machine::exchange(
                    &key_of(key),
                    expected.as_deref(),
                    &value_of(number, size),
                ))
            }
            Action::Read { linearizable, .. } => {
                let seen = history.and_then(|(id, ledger)| Some((id, *ledger.seen.get(&peer)?)));
                record.at_least = seen.filter(|_| !linearizable);
                let at_least = record.at_least.map_or(Cursor::ZERO, |(_, cursor)| cursor);
                ClientRequest::Read {
                    at_least: (!linearizable).then_some(at_least),
                }
            }
        };
        if let ClientRequest::Write(command) = &request {
            record.command_hash = hash_of(command);
            if !has_idempotency_key {
                let senders = self.senders.entry(record.command_hash).or_default();
                senders.push(number);
            }
        }
        self.outstanding.insert(number);
        self.records.push(record);
        self.record_begin(number);
        (number, request)
    }

    /// Returns how many operations have begun.
    pub(crate) fn len(&self) -> usize {
        self.records.len()
    }

    /// Returns the result that an operation's client received, if any.
    pub(crate) fn result(&self, number: usize) -> Option<ClientResult> {
        self.records.get(number)?.result
    }

    /// Takes the outcome that an acknowledged command of a task returned.
    pub(crate) fn take_outcome(&mut self, number: usize) -> Option<Bytes> {
        self.records.get_mut(number)?.outcome.take()
    }

    /// Returns the operations that were not answered yet, each with its peer.
    pub(crate) fn outstanding(&self) -> Vec<(usize, usize)> {
        let peer = |number: &usize| (*number, self.records[*number].peer);
        self.outstanding.iter().map(peer).collect()
    }

    /// Counts the operations whose result satisfies `wanted`.
    pub(crate) fn count(&self, wanted: impl Fn(&ClientResult) -> bool) -> u64 {
        self.records
            .iter()
            .filter(|record| record.result.as_ref().is_some_and(&wanted))
            .count() as u64
    }

    /// Records a peer's crash. Its pending operations without an idempotency key become `Lost`.
    pub(crate) fn died(&mut self, peer: usize) {
        let lost = |number: &usize| {
            let record = &self.records[*number];
            record.peer == peer && !record.has_idempotency_key
        };
        let lost: Vec<usize> = self.outstanding.iter().copied().filter(lost).collect();
        for number in lost {
            self.outstanding.remove(&number);
            self.records[number].result = Some(ClientResult::Lost);
            self.record_end(number, ClientResult::Lost);
        }
    }

    /// Records a committed entry and its apply result. Returns the operation that takes effect, if
    /// any.
    pub(crate) fn commit(
        &mut self,
        genesis: GenesisId,
        cursor: Cursor,
        entry: &Entry,
        applied: &Applied,
        tokens: &BTreeSet<Owner>,
    ) -> Result<Option<usize>, Found> {
        if *applied == Applied::Superseded {
            // The history was dissolved before this entry.
            self.superseded += 1;
            return Ok(None);
        }
        let sessions = &mut self.ledger(genesis).sessions;
        let key_owner = sessions.commit(cursor, entry, applied, tokens)?;
        let number = match (&entry.body, key_owner) {
            (Body::Command(command), _) => self.find_sender(cursor, command)?,
            (Body::Named(command), Some(number)) => {
                let record = &self.records[number];
                if !record.is_open() || record.command_hash != hash_of(&command.bytes) {
                    return Err(Found::new(
                        "exactly-once",
                        text!(
                            "entry {cursor} takes effect as operation {number}, which has {}",
                            record.status()
                        ),
                    ));
                }
                number
            }
            _ => return Ok(None),
        };
        self.take_effect(number, genesis, cursor, applied);
        Ok(Some(number))
    }

    /// Returns an open operation that may have sent this command without an idempotency key.
    fn find_sender(&self, cursor: Cursor, command: &[u8]) -> Result<usize, Found> {
        let Some(senders) = self.senders.get(&hash_of(command)) else {
            return Err(Found::new(
                "exactly-once",
                format!("entry {cursor} is a command that no client sent"),
            ));
        };
        let open = senders
            .iter()
            .find(|sender| self.records[**sender].is_open());
        open.copied().ok_or_else(|| {
            let statuses: Vec<_> = senders
                .iter()
                .map(|sender| format!("operation {sender} has {}", self.records[*sender].status()))
                .collect();
            Found::new(
                "exactly-once",
                format!(
                    "entry {cursor} repeats a finished command: {}",
                    statuses.join("; ")
                ),
            )
        })
    }

    /// Records an operation's log position, and applies it to the expected map.
    fn take_effect(
        &mut self,
        number: usize,
        genesis: GenesisId,
        cursor: Cursor,
        applied: &Applied,
    ) {
        let record = &self.records[number];
        let is_conditional = matches!(record.action, Action::Exchange { .. });
        let expected_writer = record.expected_writer;
        let (key, writer) = match record.action {
            Action::Insert { key, .. } | Action::Exchange { key, .. } => (key, Some(number)),
            Action::Remove { key } => (key, None),
            Action::Command { .. } => {
                if let Applied::Outcome(outcome) = applied {
                    let hashes = &mut self.ledger(genesis).outcome_hashes;
                    hashes.insert(cursor.index, hash_of(outcome));
                }
                self.records[number].committed = Some((genesis, cursor));
                return;
            }
            Action::Read { .. } => return,
        };
        let ledger = self.ledger(genesis);
        let before = ledger.latest(key);
        let succeeds = !is_conditional || expected_writer == before;
        if succeeds {
            ledger.write(key, cursor.index, writer);
        }
        let expected = Expected { succeeds, before };
        ledger.answers.insert(cursor.index, expected);
        self.records[number].committed = Some((genesis, cursor));
    }

    /// Assigns the entry at `cursor` to this operation, if it is currently assigned to an identical
    /// command that has not been acknowledged.
    fn claim_entry(&mut self, number: usize, genesis: GenesisId, cursor: Cursor) {
        let position = (genesis, cursor);
        let record = &self.records[number];
        if record.committed == Some(position) {
            return;
        }
        let holder = self.senders.get(&record.command_hash).and_then(|senders| {
            senders.iter().copied().find(|sender| {
                let other = &self.records[*sender];
                other.committed == Some(position)
                    && !matches!(other.result, Some(ClientResult::Written(_)))
            })
        });
        if let Some(holder) = holder {
            let previous = self.records[number].committed.take();
            self.records[holder].committed = previous;
            self.records[number].committed = Some(position);
        }
    }

    /// Reassigns an operation's entry to an identical open command, if there is one.
    fn release_entry(&mut self, number: usize) {
        let record = &self.records[number];
        let successor = self.senders.get(&record.command_hash).and_then(|senders| {
            let mut others = senders.iter().copied().filter(|sender| *sender != number);
            others.find(|sender| self.records[*sender].is_open())
        });
        if let Some(successor) = successor {
            self.records[successor].committed = self.records[number].committed.take();
        }
    }

    /// Checks a reply from a peer in the history `genesis`. `replica` is the state that answers a
    /// read.
    pub(crate) fn reply(
        &mut self,
        number: usize,
        genesis: GenesisId,
        reply: &Reply,
        replica: &Replica,
    ) -> Result<(), Found> {
        if !self.outstanding.remove(&number) {
            return Err(Found::new(
                "answered-once",
                text!(
                    "operation {number} is not pending, but gets the reply '{}'",
                    reply
                ),
            ));
        }
        let result = match reply {
            Reply::Committed { cursor, outcome } => {
                self.check_write(number, genesis, *cursor, outcome)?
            }
            Reply::Fresh { applied } => self.check_read(number, genesis, *applied, replica)?,
            Reply::Superseded => ClientResult::Superseded,
            Reply::Unknown => ClientResult::Unknown,
            Reply::Busy
            | Reply::Unavailable
            | Reply::TooLarge
            | Reply::Closed
            | Reply::LastVoter
            | Reply::NotVoter
            | Reply::TooOld
            | Reply::Registered { .. }
            | Reply::Expired
            | Reply::Dropped
            | Reply::Checkpointed { .. }
            | Reply::Done => ClientResult::Refused,
        };
        self.records[number].result = Some(result);
        self.record_end(number, result);
        if matches!(result, ClientResult::Superseded | ClientResult::Refused) {
            self.release_entry(number);
            if let Some((_, cursor)) = self.records[number].committed {
                return Err(Found::new(
                    "exactly-once",
                    text!(
                        "operation {number} gets the reply '{}', but is committed at {}",
                        reply,
                        cursor
                    ),
                ));
            }
        }
        if let ClientResult::Written(cursor) | ClientResult::Read(cursor) = result {
            let peer = self.records[number].peer;
            self.ledger(genesis).record_seen(peer, cursor);
        }
        Ok(())
    }

    /// Checks the reply of `peer` to one attempt of an operation with an idempotency key. Returns
    /// the operation's final result, or `None` if the client may retry.
    pub(crate) fn check_attempt(
        &mut self,
        number: usize,
        genesis: GenesisId,
        idempotency_key: ClientSequence,
        peer: usize,
        reply: &Reply,
    ) -> Result<Option<ClientResult>, Found> {
        let result = match reply {
            Reply::Committed { cursor, outcome } => {
                self.check_write(number, genesis, *cursor, outcome)?
            }
            Reply::Expired | Reply::Dropped => {
                let sessions = &mut self.ledger(genesis).sessions;
                sessions.refused(idempotency_key, reply)?;
                ClientResult::Forgotten
            }
            // The history has dissolved, and the client's registration with it.
            Reply::Superseded => ClientResult::Forgotten,
            Reply::Unknown | Reply::Busy | Reply::Unavailable | Reply::Closed => return Ok(None),
            reply => {
                return Err(Found::new(
                    "client-table",
                    text!(
                        "operation {number} has an idempotency key and gets the reply '{}'",
                        reply
                    ),
                ));
            }
        };
        if let ClientResult::Written(cursor) = result {
            self.ledger(genesis).record_seen(peer, cursor);
        }
        Ok(Some(result))
    }

    /// Ends an operation with an idempotency key, which its client will not retry again.
    pub(crate) fn finish(&mut self, number: usize, result: ClientResult) -> Result<(), Found> {
        self.outstanding.remove(&number);
        self.records[number].result = Some(result);
        self.record_end(number, result);
        match (result, self.records[number].committed) {
            (ClientResult::Refused, Some((_, cursor))) => Err(Found::new(
                "exactly-once",
                text!(
                    "every attempt of operation {number} was refused, but it is committed at {}",
                    cursor
                ),
            )),
            _ => Ok(()),
        }
    }

    /// Checks an acknowledged write's log position, real-time order and outcome.
    fn check_write(
        &mut self,
        number: usize,
        genesis: GenesisId,
        cursor: Cursor,
        outcome: &Bytes,
    ) -> Result<ClientResult, Found> {
        self.record_outcome(number, genesis, outcome);
        if !self.records[number].has_idempotency_key {
            self.claim_entry(number, genesis, cursor);
        }
        let record = &self.records[number];
        if record.committed != Some((genesis, cursor)) {
            return Err(Found::new(
                "acknowledged-write-stands",
                text!(
                    "operation {number} is acknowledged at {cursor}, but has {}",
                    record.status()
                ),
            ));
        }
        let floor = record.floor(genesis);
        if cursor.index <= floor {
            return Err(Found::new(
                "linearizable",
                text!(
                    "operation {number} is committed at {cursor}, not after {}, which a client \
                     saw before the operation began",
                    floor
                ),
            ));
        }
        let ledger = self.ledgers.get(&genesis);
        if let Action::Command { .. } = record.action {
            let expected = ledger.and_then(|ledger| ledger.outcome_hashes.get(&cursor.index));
            if expected == Some(&hash_of(outcome)) {
                self.records[number].outcome = self.has_map.then(|| outcome.clone());
                return Ok(ClientResult::Written(cursor));
            }
            let detail = format!("operation {number} gets an outcome that differs from the log's");
            return Err(Found::new("outcome", detail));
        }
        let answers = ledger.and_then(|ledger| ledger.answers.get(&cursor.index));
        let expected = answers.map(|expected| {
            let before = expected.before.map(|writer| self.value(writer));
            match (&record.action, expected.succeeds) {
                (Action::Exchange { .. }, true) => {
                    Answer::Exchanged(true, Some(self.value(number)))
                }
                (Action::Exchange { .. }, false) => Answer::Exchanged(false, before),
                _ => Answer::Previous(before),
            }
        });
        let answer = machine::answer(outcome);
        if answer != expected {
            return Err(Found::new(
                "outcome",
                text!(
                    "operation {number} returned {} instead of {}",
                    answer,
                    expected
                ),
            ));
        }
        Ok(ClientResult::Written(cursor))
    }

    /// Checks that a read's state is fresh enough, and has the value that the log gives.
    fn check_read(
        &mut self,
        number: usize,
        genesis: GenesisId,
        applied: Cursor,
        replica: &Replica,
    ) -> Result<ClientResult, Found> {
        self.record_read(number, genesis, replica);
        let record = &self.records[number];
        let Action::Read { key, linearizable } = record.action else {
            return Err(Found::new(
                "answered-once",
                format!("operation {number}, a write, is answered as a read"),
            ));
        };
        let state = replica.applied();
        let min_index = if linearizable {
            record.floor(genesis)
        } else {
            // A cursor from another history does not constrain this one.
            let at_least = record.at_least.filter(|(id, _)| *id == genesis);
            at_least.map_or(Index(0), |(_, cursor)| cursor.index)
        };
        if state.index < min_index || state < applied {
            return Err(Found::new(
                "linearizable",
                text!(
                    "operation {number} reads a stale state at {state}: it must see {}, and the \
                     reply reported {applied}",
                    min_index
                ),
            ));
        }
        let ledger = self.ledgers.get(&genesis);
        let writer = ledger.and_then(|ledger| ledger.version_at(key, state.index));
        let expected = writer.map(|writer| self.value(writer));
        let found = machine::read(replica, &key_of(key));
        if self.has_map && found != expected {
            return Err(Found::new(
                "linearizable",
                text!(
                    "operation {number} reads {} at {state}, but the log gives {}",
                    found.as_deref().map(bytes),
                    expected.as_deref().map(bytes)
                ),
            ));
        }
        Ok(ClientResult::Read(state))
    }

    /// Returns the value that the operation `writer` writes.
    fn value(&self, writer: usize) -> Bytes {
        match self.records[writer].action {
            Action::Insert { size, .. } | Action::Exchange { size, .. } => value_of(writer, size),
            Action::Remove { .. } | Action::Read { .. } | Action::Command { .. } => Bytes::new(),
        }
    }
}

pub(super) fn key_of(key: u32) -> Bytes {
    Bytes::from(format!("key-{key:06}"))
}

/// Returns the unique value that operation `number` writes.
fn value_of(number: usize, size: u32) -> Bytes {
    let number = number as u64;
    let padding = (number as u8).wrapping_mul(31);
    let mut value = vec![padding; (size as usize).max(8)];
    value[..8].copy_from_slice(&number.to_be_bytes());
    // The parts of a large value must differ, or a transfer could take one for another.
    let (parts, _) = value.as_chunks_mut::<{ 8 << 10 }>();
    for (position, part) in (0_u64..).zip(parts).skip(1) {
        part[..8].copy_from_slice(&((number << 16) | position).to_be_bytes());
    }
    Bytes::from(value)
}

fn hash_of(command: &[u8]) -> u128 {
    let mut hash = Rolling::new(3);
    hash.bytes(command);
    hash.value()
}
