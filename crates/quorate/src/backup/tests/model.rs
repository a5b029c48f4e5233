//! The model: which writes each history has, and when they were made, by true time.
//!
//! Every write inserts a key of its own, so a state is a set of writes.

use std::collections::BTreeSet;

use chrono::TimeDelta;
use quorate_backup::Time;
use quorate_core::{GenesisId, Index};

/// The stated precision of a restore to a time, and the skew of the machines' clocks.
pub(super) const PRECISION: TimeDelta = TimeDelta::milliseconds(2_500);

pub(super) type Keys = BTreeSet<u64>;

#[derive(Clone, Debug)]
pub(super) struct Write {
    pub(super) key: u64,
    pub(super) sent: Time,
    /// The index and the time of the acknowledgement. Without one, the write may have any index.
    pub(super) acknowledged: Option<(Index, Time)>,
}

/// One sequence of writes that a group really had.
#[derive(Clone, Debug, Default)]
pub(super) struct Timeline {
    /// The keys that the history started with.
    pub(super) base: Keys,
    pub(super) writes: Vec<Write>,
}

impl Timeline {
    pub(super) fn acknowledged(&self) -> impl Iterator<Item = (&Write, Index, Time)> {
        let writes = self.writes.iter();
        writes.filter_map(|it| it.acknowledged.map(|(index, time)| (it, index, time)))
    }

    pub(super) fn had(&self, index: Index, keys: &Keys) -> bool {
        let (mut required, mut allowed) = (self.base.clone(), self.base.clone());
        for write in &self.writes {
            let at = write.acknowledged.map(|it| it.0);
            required.extend(at.filter(|at| *at <= index).map(|_| write.key));
            allowed.extend(at.is_none_or(|at| at <= index).then_some(write.key));
        }
        required.is_subset(keys) && keys.is_subset(&allowed)
    }

    /// Returns a write among `keys` that was sent after `time`.
    pub(super) fn later_write(&self, keys: &Keys, time: Time) -> Option<&Write> {
        let is_later = |it: &&Write| it.sent > time + PRECISION && keys.contains(&it.key);
        self.writes.iter().find(is_later)
    }

    /// Returns a write that was acknowledged before `time` and is not among `keys`.
    pub(super) fn lacking_write(&self, keys: &Keys, time: Time) -> Option<&Write> {
        let mut earlier = self.acknowledged().filter(|it| it.2 < time - PRECISION);
        earlier.find(|it| !keys.contains(&it.0.key)).map(|it| it.0)
    }
}

#[derive(Clone, Debug)]
pub(super) struct History {
    pub(super) genesis: GenesisId,
    pub(super) is_drill: bool,
    pub(super) timeline: Timeline,
    /// The timelines that ended when the directories were put back from a copy.
    pub(super) abandoned: Vec<Timeline>,
    /// The latest time at which a member was running.
    pub(super) last_running: Time,
    /// The latest time at which a majority of the voters was running.
    pub(super) last_quorum: Time,
}

impl History {
    /// Returns the timelines that had `keys` at `index`.
    pub(super) fn timelines_with(&self, index: Index, keys: &Keys) -> Vec<&Timeline> {
        let all = self.abandoned.iter().chain([&self.timeline]);
        all.filter(|it| it.had(index, keys)).collect()
    }
}
