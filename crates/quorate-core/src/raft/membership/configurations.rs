//! The configurations in the log (Raft, section 6; dissertation, section 4.1).
//!
//! A configuration takes effect when it is appended, and is rolled back when it is truncated.
//! Stored configurations are decoded here, so no other code takes a hold for a member.

use crate::{
    configuration::{
        Configuration,
        holds::{Decoded, Holds},
    },
    cursor::Index,
    entries::Entries,
    entry::{Body, Entry},
    id::Member,
};

/// The configuration at the log's base and those after it, by index.
///
/// The list is never empty. A joiner's first configuration has no members.
#[derive(Clone, Hash, Debug)]
pub(crate) struct Configurations {
    history: Vec<(Index, Decoded)>,
    me: Member,
    /// Whether this peer is a voter of the latest configuration. Cached, because every step asks.
    votes: bool,
}

impl Configurations {
    /// Collects the configurations of a recovered log.
    pub(crate) fn recovered(
        me: Member,
        base: Index,
        at_base: Configuration,
        entries: &[Entry],
    ) -> Self {
        let votes = at_base.is_voter(me);
        let mut configurations = Self {
            history: vec![(base, Decoded::from_stored(at_base))],
            me,
            votes,
        };
        configurations.collect(base.next(), entries);
        configurations
    }

    /// Returns the latest configuration and its index.
    pub(crate) fn latest(&self) -> (Index, &Configuration) {
        let (index, latest) = self
            .history
            .last()
            .expect("there is always the one at the base");
        (*index, &latest.members)
    }

    /// Returns true if this peer is a voter of the latest configuration.
    pub(crate) fn votes(&self) -> bool {
        self.votes
    }

    /// Returns true if this peer is known to be a voter of the previous configuration.
    pub(crate) fn voted(&self) -> bool {
        let before = self.history.iter().rev().nth(1);
        before.is_some_and(|(_, before)| before.members.is_voter(self.me))
    }

    /// Returns the configuration in effect at `index`.
    pub(crate) fn at(&self, index: Index) -> &Configuration {
        &self.decoded_at(index).members
    }

    /// Returns the configuration in effect at `index` as the log stores it, with its holds.
    pub(crate) fn stored_at(&self, index: Index) -> Configuration {
        self.decoded_at(index).to_stored()
    }

    /// Returns the holds of the latest configuration.
    pub(crate) fn holds(&self) -> &Holds {
        &self.decoded_at(Index(u64::MAX)).holds
    }

    fn decoded_at(&self, index: Index) -> &Decoded {
        let after = self.history.partition_point(|(at, _)| *at <= index);
        &self.history[after.saturating_sub(1)].1
    }

    /// Records the configurations among `entries`, which start at `first`. Returns true if there
    /// was one.
    pub(crate) fn note(&mut self, first: Index, entries: &Entries) -> bool {
        !entries.are_plain() && self.collect(first, entries)
    }

    fn collect(&mut self, first: Index, entries: &[Entry]) -> bool {
        let before = self.history.len();
        for (offset, entry) in (0..).zip(entries) {
            if let Body::Configuration(configuration) = &entry.body {
                self.history.push((
                    Index(first.0 + offset),
                    Decoded::from_stored((**configuration).clone()),
                ));
            }
        }
        self.votes = self.latest().1.is_voter(self.me);
        self.history.len() > before
    }

    /// Drops the configurations after `last`. Returns true if there was one.
    pub(crate) fn truncate(&mut self, last: Index) -> bool {
        let before = self.history.len();
        self.history.retain(|(index, _)| *index <= last);
        self.votes = self.latest().1.is_voter(self.me);
        self.history.len() < before
    }

    /// Drops the configurations that are no longer in effect at `base`.
    pub(crate) fn compact_log(&mut self, base: Index) {
        let after = self.history.partition_point(|(at, _)| *at <= base);
        self.history.drain(..after.saturating_sub(1));
    }

    /// Replaces all configurations with that of a snapshot.
    pub(crate) fn reset(&mut self, base: Index, configuration: Configuration) {
        self.votes = configuration.is_voter(self.me);
        self.history = vec![(base, Decoded::from_stored(configuration))];
    }
}
