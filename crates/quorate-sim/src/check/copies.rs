//! Checks the bytes that a restore receives per byte that it keeps.
//!
//! A restore that fetches the state several times violates no safety property, and on a thin link
//! it never ends. Without faults, a session needs each part of a snapshot once. A slow link is no
//! reason to fetch a part again.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_core::{GroupEvent, GroupId, Lane, SessionId, limits, wire::decode_bulk};

use crate::util::violation::Found;

/// The bytes that a session may be sent, in percent of those that it keeps.
const PERCENT: u64 = 120;

/// The bytes of a proof and a header, which each useful chunk may add.
const PROOF: u64 = 1 << 10;

/// Bytes per session beyond that: a slow provider's last piece, which another one sends too.
const SLACK: u64 = limits::PIECE;

/// Counts the chunks of one group's sessions.
#[derive(Debug)]
pub(crate) struct Copies {
    group: GroupId,
    sessions: BTreeMap<SessionId, Counts>,
}

#[derive(Debug, Default)]
struct Counts {
    sent: u64,
    kept: u64,
    useful_chunks: u64,
}

impl Copies {
    pub(crate) fn new(group: GroupId) -> Self {
        let sessions = BTreeMap::new();
        Self { group, sessions }
    }

    /// Counts a frame that a peer sends.
    pub(crate) fn count(&mut self, lane: Lane, frame: &Bytes) {
        if lane == Lane::Bulk
            && let Ok(chunk) = decode_bulk(frame.clone())
            && chunk.address.group == self.group
        {
            self.sessions.entry(chunk.session).or_default().sent += frame.len() as u64;
        }
    }

    /// Counts what a session has kept, and judges a session that has finished.
    pub(crate) fn observe(&mut self, event: &GroupEvent) -> Result<(), Found> {
        match event {
            GroupEvent::RestoreProgress { session, bytes, .. } => {
                let counts = self.sessions.entry(*session).or_default();
                counts.kept += bytes;
                counts.useful_chunks += 1;
                Ok(())
            }
            GroupEvent::Restored { session, .. } => {
                self.sessions.remove(session).unwrap_or_default().judge()
            }
            _ => Ok(()),
        }
    }
}

impl Counts {
    fn judge(&self) -> Result<(), Found> {
        let Self { sent, kept, .. } = self;
        let allowed = kept * PERCENT / 100 + self.useful_chunks * PROOF + SLACK;
        if *sent <= allowed {
            return Ok(());
        }
        let detail =
            format!("a restore was sent {sent} bytes and has kept {kept}; the limit is {allowed}");
        Err(Found::new("one-copy", detail))
    }
}
