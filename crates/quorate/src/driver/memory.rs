//! Tells the core about the process's memory, and about the readers of evicted entries.

use quorate_core::{
    Now, PeerInput,
    unstable::{CatchUpInput, MemoryInput, wanted_difference},
};
use quorate_state::unstable::difference;

use super::Driver;
use crate::base::memory::Pressure;

impl Driver {
    /// Runs after the turn's requests, so that no compaction overtakes a reader that has just
    /// begun.
    pub(super) fn report_memory(&mut self, now: Now) {
        let (mut reports, mut estimates) = (Vec::new(), Vec::new());
        self.hosts.retain_active(|group, host| {
            let view = self.peer.view(group);
            if let Some(after) = view.and_then(|view| wanted_difference(&view)) {
                estimates.push((group, difference(host.replica(), after)));
            }
            while let Some(report) = host.next_reader_report() {
                reports.push((group, report));
            }
            true
        });
        for (group, estimate) in estimates {
            let input = Box::new(CatchUpInput::Difference(estimate));
            self.step(now, PeerInput::CatchUp(group, input));
        }
        if now.time >= self.next_memory_check {
            self.next_memory_check = now.time.after(self.shared.memory.next_check());
            if self.shared.memory.pressure() == Pressure::Extreme {
                let providers = self.hosts.keys().filter(|group| {
                    self.peer
                        .view(**group)
                        .is_some_and(|view| view.snapshots().len() > 0)
                });
                reports.extend(providers.map(|group| (*group, MemoryInput::Shortage)));
            }
        }
        for (group, report) in reports {
            self.step(now, PeerInput::Memory(group, Box::new(report)));
        }
    }
}
