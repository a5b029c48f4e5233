//! Checks the bytes of entries that are sent per byte committed.
//!
//! On reliable links without faults, every follower needs every entry once. A leader that resends
//! entries which are still queued in front of a slow link violates no safety property, and can
//! still fill the link for good.
//!
//! The bound applies to each incarnation, and not to each peer. A peer without a disk restarts as a
//! new incarnation with an empty log, as in a rolling upgrade, and needs every entry again.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_core::{
    GroupId, Incarnation, Index, Lane,
    unstable::decode_relayed,
    wire::{Replication, decode_replication, entry_size},
};

use crate::{scenario::Scenario, util::violation::Found};

/// Entry bytes that may be sent to one follower, in percent of the committed bytes. The excess is
/// for the tail of a log that is resent on a new link or by a new leader.
const PERCENT: u64 = 125;

/// Bytes per follower that may be sent beyond that: probes, and one window of delegated entries.
const SLACK: u64 = 1 << 20;

/// Counts the entries of one group that all peers send.
#[derive(Debug)]
pub(crate) struct Amplification {
    group: GroupId,
    /// The bytes that were sent to each follower.
    sent: BTreeMap<Incarnation, u64>,
    /// The size of the latest entry that was sent for each index.
    sizes: Vec<u64>,
}

impl Amplification {
    /// Returns a counter if nothing in the scenario gives a reason to resend entries.
    pub(crate) fn of(scenario: &Scenario, group: GroupId) -> Option<Self> {
        scenario.is_reliable().then(|| Self {
            group,
            sent: BTreeMap::new(),
            sizes: Vec::new(),
        })
    }

    /// Counts a frame that a peer sends.
    pub(crate) fn count(&mut self, lane: Lane, frame: &Bytes) {
        if lane != Lane::Entries(self.group) {
            return;
        }
        let (address, previous, entries) = match decode_replication(frame.clone()) {
            Ok((address, Replication::Append(it))) => (address, it.previous, it.entries),
            Ok((address, Replication::Replayed(it))) => (address, it.previous, it.entries),
            Ok(_) => return,
            Err(_) => match decode_relayed(frame.clone()) {
                Ok(Some((address, it))) => (address, it.previous, it.entries),
                _ => return,
            },
        };
        let sent = self.sent.entry(address.to).or_default();
        let first = previous.index.0 as usize;
        let end = self.sizes.len().max(first + entries.len());
        self.sizes.resize(end, 0);
        for (size, entry) in self.sizes[first..].iter_mut().zip(&entries) {
            *size = entry_size(entry) as u64;
            *sent += *size;
        }
    }

    /// Compares the bytes sent with the bytes of the entries up to `commit`.
    pub(crate) fn judge(&self, commit: Index) -> Result<(), Found> {
        let committed: u64 = self.sizes.iter().take(commit.0 as usize).sum();
        let allowed = committed * PERCENT / 100 + SLACK;
        let Some(sent) = self.sent.values().max().filter(|sent| **sent > allowed) else {
            return Ok(());
        };
        Err(Found::new(
            "bounded-amplification",
            format!(
                "{sent} bytes of entries were sent to one follower for {committed} committed \
                 bytes; the limit is {allowed}"
            ),
        ))
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::{
        Body, Bootstrap, Cursor, Entry, GenesisId, Incarnation, Term,
        wire::{Address, Append, encode_replication},
    };

    use super::*;
    use crate::scenario::Storage;

    #[test]
    fn an_entry_that_is_sent_again_and_again_to_one_incarnation_is_a_violation() {
        let group = GroupId([1; 16]);
        let scenario = Scenario::calm(0, Storage::Memory, &[Bootstrap::Alone, Bootstrap::Join]);
        let mut counter = Amplification::of(&scenario, group).unwrap();
        let (term, body) = (Term(1), Body::Command(vec![0; 1_000_000].into()));
        let address = |incarnation| Address {
            group,
            genesis: GenesisId([1; 16]),
            to: Incarnation(incarnation),
        };
        let append = Replication::Append(Append {
            term,
            run: 1,
            previous: Cursor::ZERO,
            commit: Index(0),
            read: 0,
            entries: vec![Entry { term, body }].into(),
        });
        for (incarnation, allowed) in [(1, true), (2, true), (3, true), (1, true), (1, false)] {
            let frame = encode_replication(&address(incarnation), &append);
            counter.count(Lane::Entries(group), &frame);
            assert_eq!(counter.judge(Index(1)).is_ok(), allowed);
        }
    }
}
