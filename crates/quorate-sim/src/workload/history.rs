//! Client histories in the format of Jepsen's checkers, one JSON line per event.
//!
//! The simulator's own checker knows the log and needs no search. A history holds only what clients
//! saw, so that an independent checker can verify it. A `process` runs one operation at a time. It
//! runs nothing after an `info`, because that operation may still take effect at any later time.
//!
//! Each value is the number of the operation that wrote it, so values are unique. A removal writes
//! null. A compare-and-swap that found another value is a `fail`. Local reads are omitted, because
//! they are not linearizable.
//!
//! After a split brain, the group has two logs until one is dissolved, or for good. Each is
//! linearizable on its own, so each key then carries the id of its log. Refused operations and
//! those with an unknown outcome are listed under every log.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::GenesisId;
use serde::Serialize;

/// The type of a history event.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Kind {
    /// The operation began.
    Invoke,
    /// The operation took effect.
    Ok,
    /// The operation did not take effect, and never will.
    Fail,
    /// The outcome is unknown.
    Info,
}

/// The function of an operation.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Function {
    /// Reads a key.
    Read,
    /// Writes a key.
    Write,
    /// Writes a key if it has the expected value.
    Cas,
}

/// The value that an operation reads or writes. `None` stands for an absent key.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(untagged)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Value {
    /// One value.
    One(Option<String>),
    /// The expected value and the new one.
    Pair([Option<String>; 2]),
}

/// One event of a history.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Event {
    /// The event's position in the history.
    pub index: u64,
    /// Nanoseconds since the start of the run.
    pub time: u64,
    /// The logical thread that runs the operation.
    pub process: u64,
    /// The type of the event.
    #[serde(rename = "type")]
    pub kind: Kind,
    /// The function of the operation.
    pub f: Function,
    /// The key.
    pub key: String,
    /// The value. For a completed read, it is the value that was read.
    pub value: Value,
}

impl Event {
    /// Returns the event as one line of JSON, without a newline.
    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("plain data with string keys has a form in JSON")
    }
}

/// A client history that is being recorded.
#[derive(Debug, Default)]
pub(crate) struct History {
    events: Vec<Event>,
    /// The `invoke` event of each pending operation.
    open: BTreeMap<usize, Event>,
    /// The group history that answered each event's operation, by event index, once it is known.
    places: BTreeMap<u64, GenesisId>,
    free: BTreeSet<u64>,
    processes: u64,
}

impl History {
    /// Returns the events so far. After a split brain, each key carries the id of its log.
    pub(crate) fn told(&self) -> Vec<Event> {
        let places: BTreeSet<GenesisId> = self.places.values().copied().collect();
        if places.len() < 2 {
            return self.events.clone();
        }
        let mut told = Vec::new();
        for event in &self.events {
            let of = self.places.get(&event.index);
            for (nth, place) in (0..).zip(&places) {
                if of.is_none_or(|of| of == place) {
                    told.push(Event {
                        index: told.len() as u64,
                        // An event that is listed under several logs needs a process for each.
                        process: event.process * places.len() as u64 + nth,
                        key: format!("{}@{}", event.key, place.short()),
                        ..event.clone()
                    });
                }
            }
        }
        told
    }

    /// Begins an operation.
    pub(crate) fn begin(&mut self, time: u64, number: usize, f: Function, key: u32, value: Value) {
        let process = self.free.pop_first().unwrap_or_else(|| {
            self.processes += 1;
            self.processes - 1
        });
        let event = Event {
            index: self.events.len() as u64,
            time,
            process,
            kind: Kind::Invoke,
            f,
            key: key.to_string(),
            value,
        };
        self.open.insert(number, event.clone());
        self.events.push(event);
    }

    /// Ends an operation. `place` is the group history that answered, if known, and `read` is the
    /// result of a read.
    pub(crate) fn end(
        &mut self,
        time: u64,
        number: usize,
        kind: Kind,
        place: Option<GenesisId>,
        read: Option<Value>,
    ) {
        let Some(begun) = self.open.remove(&number) else {
            return;
        };
        if let Some(place) = place {
            let end = self.events.len() as u64;
            self.places.extend([(begun.index, place), (end, place)]);
        }
        if kind != Kind::Info {
            self.free.insert(begun.process);
        }
        self.events.push(Event {
            index: self.events.len() as u64,
            time,
            kind,
            value: read.unwrap_or(begun.value.clone()),
            ..begun
        });
    }

    /// Ends all pending operations with an unknown outcome.
    pub(crate) fn finish(&mut self, time: u64) {
        let open: Vec<usize> = self.open.keys().copied().collect();
        for number in open {
            self.end(time, number, Kind::Info, None, None);
        }
    }
}
