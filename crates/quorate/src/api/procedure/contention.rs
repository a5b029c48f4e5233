//! Queues for the calls that contend for one key, range or collection.
//!
//! Of all attempts that have read the same value, only one can change it. So a call that has met a
//! conflict queues for the read that failed, and a peer has one attempt in flight for each queue.
//!
//! The leader learns of a commit first, so its next attempt would always beat a follower's. A queue
//! therefore delays an attempt after a run of commits. If that attempt still succeeds, no other
//! peer was waiting, and the next run is longer.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, Weak},
    time::Duration,
};

use quorate_core::Cursor;
use quorate_env::unstable as env;
use tokio::sync::OwnedMutexGuard;

use super::locked;
use crate::{api::collection::source::NamedPart, limits::CONTENDED_COMMITS};

/// The queues, each of which lives as long as a call is in it.
#[derive(Default)]
pub(super) struct Contention(Mutex<BTreeMap<NamedPart, Weak<tokio::sync::Mutex<Queue>>>>);

/// The first place in a queue.
pub(super) type Turn = OwnedMutexGuard<Queue>;

/// The state that a call leaves for the next one in its queue.
pub(super) struct Queue {
    /// The last attempt's entry. A follower can learn an outcome before it has applied the entry.
    pub(super) cursor: Cursor,
    latency: Duration,
    /// The commits since the last delay.
    commits: u32,
    run_length: u32,
}

impl Contention {
    /// Returns one of `parts` that has a queue.
    pub(super) fn find<'a>(&self, parts: &'a [NamedPart]) -> Option<&'a NamedPart> {
        let queues = locked(&self.0);
        parts.iter().find(|part| {
            queues
                .get(part)
                .is_some_and(|queue| queue.strong_count() > 0)
        })
    }

    /// Waits for the first place in the queue of `part`. Cancel-safe.
    pub(super) fn turn(&self, part: NamedPart) -> impl Future<Output = Turn> + use<> {
        let mut queues = locked(&self.0);
        let queue = queues
            .get(&part)
            .and_then(Weak::upgrade)
            .unwrap_or_else(|| {
                let queue = Arc::new(tokio::sync::Mutex::new(Queue {
                    cursor: Cursor::ZERO,
                    latency: Duration::ZERO,
                    commits: 0,
                    run_length: CONTENDED_COMMITS.start,
                }));
                queues.retain(|_, other| other.strong_count() > 0);
                queues.insert(part, Arc::downgrade(&queue));
                queue
            });
        queue.lock_owned()
    }
}

impl Queue {
    /// Returns the time by which the next attempt is delayed, if a run has ended.
    pub(super) fn delay(&self) -> Option<Duration> {
        (self.commits >= self.run_length).then(|| self.latency * (2 + (env::random() % 3) as u32))
    }

    /// Records an attempt that took `latency`.
    pub(super) fn record(&mut self, cursor: Cursor, latency: Duration, is_conflict: bool) {
        self.cursor = cursor;
        // The latency of an attempt during an election must not become a delay.
        self.latency = if self.commits == 0 {
            latency
        } else {
            self.latency.min(latency)
        };
        if self.commits >= self.run_length {
            self.commits = 0;
            self.run_length = CONTENDED_COMMITS.end.min(self.run_length * 2);
        }
        if is_conflict {
            self.run_length = CONTENDED_COMMITS.start;
        } else {
            self.commits += 1;
        }
    }
}
