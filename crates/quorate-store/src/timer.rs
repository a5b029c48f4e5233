//! The store's timers: when to seal the log, and when to retry a write that found no space.
//!
//! [`Store`] has no clock. The driver and the simulator both pair it with a [`StoreTimer`], so the
//! simulator tests the timing that production uses.

use quorate_core::Time;

use crate::{
    FileOpId, Store, StoreEffects,
    limits::{SEAL_BUSY, SEAL_IDLE, SPACE_RETRY},
};

/// Calls [`Store::seal`] and [`Store::retry`] when they are due. All methods are O(1).
///
/// The caller calls [`StoreTimer::update`] after it has used the store, and [`StoreTimer::tick`]
/// once [`StoreTimer::deadline`] has passed.
#[derive(Clone, Debug, Default)]
pub struct StoreTimer {
    /// When to seal if the store stays idle.
    seal_idle_at: Option<Time>,
    /// When to seal even if the store is busy.
    seal_busy_at: Option<Time>,
    retry_at: Option<Time>,
    /// The last request of a running retry. Whether there is space is unknown until it completes.
    retrying: Option<FileOpId>,
    /// Whether the last report said that there is no space.
    reported_full: bool,
}

impl StoreTimer {
    /// Starts the timers that the store's state calls for, and cancels the others.
    pub fn update(&mut self, now: Time, store: &Store) {
        let arm = |timer: &mut Option<Time>, wanted: bool, delay| {
            *timer = wanted.then(|| timer.unwrap_or_else(|| now.after(delay)));
        };
        arm(&mut self.seal_idle_at, store.needs_seal(), SEAL_IDLE);
        arm(&mut self.seal_busy_at, store.is_unsealed(), SEAL_BUSY);
        arm(&mut self.retry_at, store.is_short_of_space(), SPACE_RETRY);
    }

    /// Returns when [`Self::tick`] has something to do next.
    pub fn deadline(&self) -> Option<Time> {
        let timers = [self.seal_idle_at, self.seal_busy_at, self.retry_at];
        timers.into_iter().flatten().min()
    }

    /// Seals and retries as far as that is due at `now`.
    pub fn tick(&mut self, now: Time, store: &mut Store, effects: &mut StoreEffects) {
        let is_due = |timer: Option<Time>| timer.is_some_and(|at| at <= now);
        if is_due(self.seal_idle_at) || is_due(self.seal_busy_at) {
            (self.seal_idle_at, self.seal_busy_at) = (None, None);
            store.seal(effects);
        }
        if is_due(self.retry_at) {
            self.retry_at = None;
            store.retry(effects);
            self.retrying = effects.files.last().map(|request| request.id);
        }
    }

    /// Records that a file request has completed. Requests complete in order.
    pub fn completed(&mut self, id: FileOpId) {
        self.retrying = self.retrying.filter(|last| id < *last);
    }

    /// Returns whether there is space, if that has changed since the last call.
    ///
    /// Returns `None` during a retry, so that a disk that stays full is reported once.
    pub fn take_space_change(&mut self, store: &Store) -> Option<bool> {
        if self.retrying.is_some() {
            return None;
        }
        let full = store.is_short_of_space();
        (std::mem::replace(&mut self.reported_full, full) != full).then_some(!full)
    }
}
