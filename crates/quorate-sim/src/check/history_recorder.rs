//! Records client operations and results as a history for external linearizability checkers.
//!
//! A reply is recorded as received, before the simulator checks it. A wrong reply is therefore in
//! the history too, and an external checker does not depend on the simulator's ledgers.

use bytes::Bytes;
use quorate_core::GenesisId;
use quorate_state::Replica;

use super::clients::{ClientResult, Clients, key_of};
use crate::{
    scenario::operation::Action,
    workload::{
        history::{self, Function, History, Kind, Value},
        machine::{self, Answer},
    },
};

impl Clients {
    /// Starts recording a history.
    pub(crate) fn keep_history(&mut self) {
        self.history.get_or_insert_default();
    }

    /// Returns the history, if one was kept.
    pub(crate) fn history(&self) -> Vec<history::Event> {
        self.history.as_ref().map(History::told).unwrap_or_default()
    }

    /// Ends the history.
    pub(crate) fn finish_history(&mut self) {
        let at = self.at;
        if let Some(history) = &mut self.history {
            history.finish(at);
        }
    }

    /// Records the invocation of an operation.
    pub(super) fn record_begin(&mut self, number: usize) {
        let text = |writer: usize| Some(writer.to_string());
        let record = &self.records[number];
        let (f, key, value) = match record.action {
            Action::Insert { key, .. } => (Function::Write, key, Value::One(text(number))),
            Action::Remove { key } => (Function::Write, key, Value::One(None)),
            Action::Exchange { key, .. } => {
                let pair = [record.expected_writer.and_then(text), text(number)];
                (Function::Cas, key, Value::Pair(pair))
            }
            Action::Read { linearizable, .. } if !linearizable => return,
            // A user's machine has no keys to record.
            Action::Command { .. } => return,
            Action::Read { key, .. } => (Function::Read, key, Value::One(None)),
        };
        let at = self.at;
        if let Some(history) = &mut self.history {
            history.begin(at, number, f, key, value);
        }
    }

    /// Records that a write was acknowledged in the history `genesis`.
    pub(super) fn record_outcome(&mut self, number: usize, genesis: GenesisId, outcome: &[u8]) {
        if let Some(history) = &mut self.history {
            let kind = match machine::answer(outcome) {
                Some(Answer::Exchanged(false, _)) => Kind::Fail,
                _ => Kind::Ok,
            };
            history.end(self.at, number, kind, Some(genesis), None);
        }
    }

    /// Records the value that a read finds in `replica`.
    pub(super) fn record_read(&mut self, number: usize, genesis: GenesisId, replica: &Replica) {
        if let Some(history) = &mut self.history
            && let Action::Read { key, .. } = self.records[number].action
        {
            let found = Value::One(machine::read(replica, &key_of(key)).map(name_of));
            history.end(self.at, number, Kind::Ok, Some(genesis), Some(found));
        }
    }

    /// Records the end of an operation that failed or has an unknown outcome.
    pub(super) fn record_end(&mut self, number: usize, result: ClientResult) {
        let kind = match result {
            ClientResult::Written(_) | ClientResult::Read(_) => return,
            ClientResult::Superseded | ClientResult::Refused => Kind::Fail,
            ClientResult::Unknown | ClientResult::Forgotten | ClientResult::Lost => Kind::Info,
        };
        if let Some(history) = &mut self.history {
            history.end(self.at, number, kind, None, None);
        }
    }
}

/// Identifies a value by its first eight bytes, which are the number of the writing operation.
fn name_of(value: Bytes) -> String {
    match value.first_chunk() {
        Some(number) => u64::from_be_bytes(*number).to_string(),
        None => format!("{value:?}"),
    }
}
