//! Tells the core about the process's memory, and about the readers of evicted entries.

use quorate_core::{Now, PeerInput, unstable::MemoryInput};

use super::Driver;
use crate::base::memory::Pressure;

impl Driver {
    /// Runs after the turn's requests, so that no compaction overtakes a reader that has just
    /// begun.
    pub(super) fn report_memory(&mut self, now: Now) {
        let mut reports = Vec::new();
        self.hosts.retain_active(|group, host| {
            while let Some(report) = host.next_reader_report() {
                reports.push((group, report));
            }
            true
        });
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
