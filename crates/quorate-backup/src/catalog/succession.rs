//! The order of a store's histories, which decides the default source of a restore.
//!
//! The catalog lists histories in the order in which they last held the lease. That order says
//! nothing about their age, because an old history can return. A history of another network is a
//! drill or a renamed group, and is never compared.

use super::{Catalog, history::History};
use crate::Time;

/// The attribute with the number of histories that the store had before a history's first lease.
pub(crate) const SEQUENCE: &str = "quorate.sequence";

/// The attribute in which the coordinator stores the history's epoch.
const EPOCH: &str = "quorate.epoch";

impl History {
    fn number(&self, attribute: &str) -> Option<u64> {
        self.info.attributes.get(attribute)?.parse().ok()
    }

    /// Orders histories of release 0.1.1, which have no sequence number. A group that was
    /// bootstrapped anew has epoch 0 like the first one, and differs from it by its later start.
    fn has_later_epoch(&self, other: &Self) -> bool {
        let began = |it: &Self| it.ranges().first().map(|range| range.first_time);
        let is_new_group = other.number(EPOCH) == Some(0) && began(other) > began(self);
        self.number(EPOCH) > other.number(EPOCH) && !is_new_group
    }

    /// Returns the time at which the history was restored or recovered, which its epoch shows.
    pub(crate) fn created(&self) -> Option<Time> {
        let millis = self.number(EPOCH).filter(|epoch| *epoch > 0)?;
        Time::from_timestamp_millis(millis.try_into().ok()?)
    }

    /// Returns true if this history has replaced `other`.
    pub(crate) fn supersedes(&self, other: &Self) -> bool {
        let is_newer = || match (self.number(SEQUENCE), other.number(SEQUENCE)) {
            (Some(own), Some(other)) => own > other,
            (Some(_), None) => !other.has_later_epoch(self),
            (None, _) => self.has_later_epoch(other),
        };
        self.info.network == other.info.network && is_newer()
    }
}

impl Catalog {
    /// Returns a restorable history that has replaced `history`, by a recovery or a restore. A
    /// restore uses a replaced history only if it is asked to.
    pub fn successor(&self, history: &History) -> Option<&History> {
        let mut histories = self.histories.iter().rev();
        histories.find(|it| it.supersedes(history) && it.restorable_index().is_some())
    }

    /// Returns the restorable histories in the order in which a restore prefers them: the network
    /// that held the lease last comes first, and within a network the newest history.
    pub(crate) fn by_preference(&self) -> Vec<&History> {
        let histories = self.histories.iter().rev();
        let restorable = Vec::from_iter(histories.filter(|it| it.restorable_index().is_some()));
        let successors = |it: &&History| restorable.iter().filter(|new| new.supersedes(it)).count();
        let mut sorted = restorable.clone();
        let network = |of: &History| {
            restorable
                .iter()
                .position(|it| it.info.network == of.info.network)
        };
        sorted.sort_by_cached_key(|it| (network(it), successors(it)));
        sorted
    }
}
