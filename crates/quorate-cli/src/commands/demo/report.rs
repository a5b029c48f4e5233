//! The demo's result as JSON.

use std::collections::BTreeMap;

use serde::Serialize;

/// What `--json` prints.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Report {
    /// Whether the demo finished and all of its checks passed.
    pub(crate) ok: bool,
    /// How many peers bootstrapped the group.
    pub(crate) peers: usize,
    /// How many entries were loaded before the late peer came.
    pub(crate) entries: u64,
    /// The id of the leader at the end.
    pub(crate) leader: String,
    /// The term of that leader.
    pub(crate) term: u64,
    /// The cursor of the snapshot that the late peer restored.
    pub(crate) anchor: Anchor,
    /// The providers of that snapshot, with the amount that each sent.
    pub(crate) providers: Vec<Provider>,
    /// The time from the late peer's start until it had caught up.
    pub(crate) catch_up_ms: u64,
    /// The writes that were acknowledged during the catch-up.
    pub(crate) writes_during_catch_up: u64,
    /// From the start of the process to the first committed write.
    pub(crate) formation_ms: u64,
    /// The digest of every running peer at one cursor.
    pub(crate) digests: BTreeMap<String, String>,
    /// Whether all digests are equal.
    pub(crate) digests_equal: bool,
}

/// A cursor as a JSON object.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize)]
pub(crate) struct Anchor {
    pub(crate) term: u64,
    pub(crate) index: u64,
}

/// The part of the snapshot that one provider sent.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub(crate) struct Provider {
    pub(crate) peer: String,
    pub(crate) items: u64,
    pub(crate) bytes: u64,
}
