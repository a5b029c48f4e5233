//! A history in Jepsen's JSON format: an array with one event per line.

use std::{fs, path::Path, sync::Mutex, time::Instant};

use quorate_client::{Error, ErrorKind};
use serde_json::{Value, json};

/// The end of an operation.
pub(super) enum End {
    /// The operation took effect. The value includes what it has read.
    Ok(Value),
    /// Its condition did not hold.
    Refused,
    Error(Error),
}

impl End {
    /// Returns Jepsen's name. The checkers thereby also test the promise that a write has changed
    /// nothing unless its error is `OutcomeUnknown`.
    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::Ok(_) => "ok",
            Self::Refused => "fail",
            Self::Error(error) => match error.kind() {
                ErrorKind::OutcomeUnknown => "info",
                ErrorKind::Unavailable | ErrorKind::Other => "fail",
                _ => panic!("no fault explains this: {error}"),
            },
        }
    }
}

/// The events so far, in the order of real time.
pub(super) struct Record {
    began: Instant,
    lines: Mutex<Vec<String>>,
}

impl Record {
    pub(super) fn new() -> Self {
        Self {
            began: Instant::now(),
            lines: Mutex::default(),
        }
    }

    /// Appends `event` with its type, position and time.
    pub(super) fn push(&self, kind: &str, mut event: Value) {
        let mut lines = self.lines.lock().unwrap();
        event["type"] = json!(kind);
        event["index"] = json!(lines.len());
        event["time"] = json!(self.began.elapsed().as_nanos() as u64);
        lines.push(event.to_string());
    }

    pub(super) fn save(&self, path: &Path) {
        let lines = self.lines.lock().unwrap();
        fs::write(path, format!("[\n{}\n]\n", lines.join(",\n"))).unwrap();
    }
}
