//! Queues for the calls of one closure that contend for one key, range or collection.
//!
//! Of all attempts that have read the same value, only one can change it. So a call that has met a
//! conflict queues for the read that failed, and a peer has one attempt in flight for each queue.
//!
//! If the first call of a queue still loses, the queue asks for
//! [precedence](crate::model::precedence), and its next calls share that request.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, Weak},
    time::Duration,
};

use bytes::Bytes;
use quorate_core::Cursor;
use quorate_env::unstable::Locked as _;
use tokio::sync::OwnedMutexGuard;

use crate::{
    api::{
        collection::{handle::Handle, source::NamedPart},
        transaction::reservation::{Cost, Reservation},
    },
    limits::CONTENDED_COMMITS,
    model::precedence::footprint::Footprint,
};

/// The queues, each of which lives as long as a call is in it.
#[derive(Default)]
pub(super) struct Contention(Mutex<BTreeMap<NamedPart, Weak<tokio::sync::Mutex<Queue>>>>);

/// The state that a call leaves for the next one in its queue.
#[derive(Default)]
struct Queue {
    /// The last attempt's entry. A follower can learn an outcome before it has applied the entry.
    cursor: Option<Cursor>,
    latency: Option<Duration>,
    reservation: Option<Reservation>,
    /// The commits under `reservation`.
    commits: u32,
}

/// The first place in a queue.
pub(super) struct Turn {
    queue: OwnedMutexGuard<Queue>,
    /// The attempts that the call has lost in this place.
    losses: u32,
    /// The call's own requests for precedence.
    requests: u32,
}

impl Contention {
    /// Returns one of `parts` that has a queue.
    pub(super) fn find<'a>(&self, parts: &'a [NamedPart]) -> Option<&'a NamedPart> {
        let queues = self.0.locked();
        parts.iter().find(|part| {
            queues
                .get(part)
                .is_some_and(|queue| queue.strong_count() > 0)
        })
    }

    /// Waits for the first place in the queue of `part`. Cancel-safe.
    pub(super) async fn turn(&self, part: NamedPart) -> Turn {
        Turn {
            queue: self.queue(part).lock_owned().await,
            losses: 0,
            requests: 0,
        }
    }

    fn queue(&self, part: NamedPart) -> Arc<tokio::sync::Mutex<Queue>> {
        let mut queues = self.0.locked();
        if let Some(queue) = queues.get(&part).and_then(Weak::upgrade) {
            return queue;
        }
        let queue = Arc::default();
        queues.retain(|_, other| other.strong_count() > 0);
        queues.insert(part, Arc::downgrade(&queue));
        queue
    }
}

impl Turn {
    pub(super) fn cursor(&self) -> Option<Cursor> {
        self.queue.cursor
    }

    /// Returns the id of the queue's request for precedence.
    pub(super) fn request(&self) -> Option<u64> {
        self.queue.reservation.as_ref().map(Reservation::id)
    }

    /// Waits for precedence if an attempt like `command` would lose without it. Cancel-safe.
    pub(super) async fn reserve(&mut self, handle: &Handle, command: &Bytes, mut cost: Cost) {
        cost.commit = self.queue.latency.unwrap_or(cost.commit);
        let footprint = Footprint::of(command);
        let is_losing = self.losses > 0 || cost.is_slow();
        let is_usable = self.queue.reservation.as_ref().is_some_and(|own| {
            self.queue.commits < CONTENDED_COMMITS
                && own.has_time_for(cost)
                && (!is_losing || own.covers(&footprint))
        });
        if !is_usable {
            let ended = self.queue.reservation.take().map(|own| own.id());
            let precedence = &handle.group_shared.precedence;
            let has_rivals = precedence
                .borrow()
                .rivals(&footprint)
                .any(|id| Some(id) != ended);
            if is_losing || has_rivals {
                let failed = self.requests.min(self.losses);
                self.queue.reservation =
                    Reservation::request(handle, footprint, cost, failed).await;
                self.queue.commits = 0;
                self.requests += 1;
            }
        }
        if let Some(own) = &self.queue.reservation {
            own.granted(cost).await;
        }
    }

    /// Records an attempt that took `latency`.
    pub(super) fn record(&mut self, cursor: Cursor, latency: Duration, is_conflict: bool) {
        let queue = &mut *self.queue;
        queue.cursor = Some(cursor);
        // One attempt during an election must not make the next request long.
        let most = queue
            .latency
            .map_or(latency, |last| last * 2 + Duration::from_millis(1));
        queue.latency = Some(latency.min(most));
        if is_conflict {
            self.losses += 1;
        } else {
            queue.commits = queue.commits.saturating_add(1);
        }
    }
}
