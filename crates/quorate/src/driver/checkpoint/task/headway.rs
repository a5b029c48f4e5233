//! Tells the driver that the work on a requested checkpoint advances.
//!
//! Verifying and writing take as long as the state is large, so a request times out only on
//! silence. The driver asks for one report at a time, and only while a request waits. Automatic
//! checkpoints therefore never wake it.

use std::sync::atomic::{AtomicBool, Ordering};

use quorate_core::{GroupId, unstable::Scrub};
use quorate_vault::unstable::Observer;
use tokio::sync::mpsc;

use super::{GroupOutcome, Outcome};

/// The sender of one group's reports.
#[derive(Debug)]
pub(super) struct Headway {
    group: GroupId,
    is_wanted: AtomicBool,
    told: mpsc::Sender<GroupOutcome>,
}

impl Headway {
    pub(super) fn new(group: GroupId, told: mpsc::Sender<GroupOutcome>) -> Self {
        Self {
            group,
            is_wanted: AtomicBool::new(false),
            told,
        }
    }

    /// Asks for a report of the next progress.
    pub(super) fn want(&self) {
        self.is_wanted.store(true, Ordering::Release);
    }
}

impl Observer for Headway {
    fn advanced(&self) {
        if self.is_wanted.swap(false, Ordering::AcqRel) {
            let report = (self.group, Outcome::Scrub(Scrub::Advanced));
            if self.told.try_send(report).is_err() {
                self.want();
            }
        }
    }
}
