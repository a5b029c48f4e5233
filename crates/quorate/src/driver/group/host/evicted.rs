//! Connects the readers of a group's evicted entries with the core.

use quorate_core::{
    GroupView, Index,
    unstable::{MemoryInput, readable_base, wanted_entries},
};

use super::Host;
use crate::{
    driver::{checkpoint::task::Outcome, log::Log},
    model::{evicted_log::EvictedLog, log_segment::Segment},
};

/// The host's state for the evicted entries.
#[derive(Debug, Default)]
pub(super) struct EvictedReads {
    pub(super) log: EvictedLog,
    /// The readers' position, as the core knows it.
    needed_after: Option<Index>,
    /// Whether entries are being read for the core.
    pub(super) is_reading: bool,
}

impl Host {
    /// Returns the applied entries after `after`.
    pub(in crate::driver) fn log_after(&self, view: &GroupView<'_>, after: Index) -> Segment {
        Segment::of(view, &self.evicted.log, after)
    }

    /// Locates newly evicted entries, and starts to read those that the core wants.
    pub(in crate::driver) fn follow_eviction(&mut self, view: &GroupView<'_>, log: &Log) {
        let Some(genesis) = view.genesis.filter(|_| readable_base(view) < view.base) else {
            return;
        };
        if !self.evicted.log.reaches(genesis, view.base)
            && let Some(files) = log.files(self.jobs.group, genesis, view.base)
        {
            self.evicted.log.set_files(files);
        }
        if let Some(after) = wanted_entries(view).filter(|_| !self.evicted.is_reading) {
            self.evicted.is_reading = true;
            let entries = self.evicted.log.read_segment(after);
            self.jobs.report(async move {
                Outcome::Read(Box::new(MemoryInput::Read {
                    genesis,
                    after,
                    entries: entries.await,
                }))
            });
        }
    }

    /// Returns the next news of the readers for the core.
    pub(in crate::driver) fn next_reader_report(&mut self) -> Option<MemoryInput> {
        if let Some((genesis, after)) = self.evicted.log.take_failure() {
            return Some(MemoryInput::Read {
                genesis,
                after,
                entries: None,
            });
        }
        let needed_after = self.evicted.log.needed_after();
        let known = std::mem::replace(&mut self.evicted.needed_after, needed_after);
        (known != needed_after).then_some(MemoryInput::Reading(needed_after))
    }

    /// Runs `work` in a task, whose outcome returns to the driver.
    pub(in crate::driver) fn report(&self, work: impl Future<Output = Outcome> + Send + 'static) {
        self.jobs.report(work);
    }
}
