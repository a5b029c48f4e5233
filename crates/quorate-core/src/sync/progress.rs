//! The progress of a catch-up, for status output.

use super::session::Phase;
use crate::{cursor::Cursor, id::Member, time::Time};

/// The progress of a catch-up, for status output.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Progress {
    /// The current phase.
    pub phase: Phase,
    /// The anchor being restored, once one is chosen.
    pub anchor: Option<Cursor>,
    /// Whether enough voters state the digest.
    pub confirmed: bool,
    /// The number of items verified so far.
    pub verified: u64,
    /// The number of items in the snapshot.
    pub total: u64,
    /// The bytes of keys and values verified so far, including those for earlier anchors.
    pub bytes: u64,
    /// The size of the snapshot's keys and values, in bytes.
    pub total_bytes: u64,
    /// The number of responses that matched no request.
    pub strays: u64,
    /// All known providers.
    pub sources: Vec<SourceProgress>,
}

/// One provider's contribution to a catch-up.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct SourceProgress {
    /// The provider.
    pub member: Member,
    /// The number of items that it has delivered.
    pub items: u64,
    /// The bytes of keys and values that it has delivered.
    pub bytes: u64,
    /// Bytes per second of one fetch, smoothed.
    pub rate: u64,
    /// The number of fetches in flight to the provider.
    pub busy: usize,
    /// The end of the provider's backoff, if it is in backoff.
    pub aside_until: Option<Time>,
}
