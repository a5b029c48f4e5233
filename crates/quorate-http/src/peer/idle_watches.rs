//! One timer for all watches, which wakes only those that have something to do.
//!
//! An idle watch must notice a revoked token and a lost quorum, and must show its client that it is
//! alive. With a timer each, 10,000 idle watches would take a tenth of a core.

use std::{
    mem,
    sync::{Arc, Mutex, Weak},
};

use quorate_env::unstable::Locked as _;
use tokio::{
    sync::Notify,
    task::coop::consume_budget,
    time::{Instant, sleep},
};

use crate::{base::limits::WATCH_CHECK, peer::local_peer::LocalPeer};

/// The open watches. `None` while there is none, and so no task that checks them.
#[derive(Default)]
pub(crate) struct IdleWatches(Mutex<Option<Vec<Weak<Timer>>>>);

/// The timer of one watch.
pub(crate) struct Timer {
    due: Mutex<Instant>,
    is_admitted: Box<dyn Fn() -> bool + Send + Sync>,
    fired: Notify,
}

impl IdleWatches {
    /// Returns a timer that fires at each check while it is due, while `is_admitted` is false, and
    /// while the peer does not follow its group.
    pub(crate) fn add(
        self: &Arc<Self>,
        peer: &Arc<LocalPeer>,
        is_admitted: impl Fn() -> bool + Send + Sync + 'static,
    ) -> Arc<Timer> {
        let timer = Arc::new(Timer {
            due: Mutex::new(Instant::now()),
            is_admitted: Box::new(is_admitted),
            fired: Notify::new(),
        });
        let start = || {
            tokio::spawn(Arc::clone(self).run(Arc::downgrade(peer)));
            Vec::new()
        };
        (self.0.locked().get_or_insert_with(start)).push(Arc::downgrade(&timer));
        timer
    }

    async fn run(self: Arc<Self>, peer: Weak<LocalPeer>) {
        loop {
            sleep(WATCH_CHECK).await;
            let is_healthy = (peer.upgrade())
                .is_some_and(|it| it.check_participating().is_ok() && it.why().is_none());
            let timers = self.0.locked().as_mut().map(mem::take).unwrap_or_default();
            let (now, mut open) = (Instant::now(), Vec::with_capacity(timers.len()));
            for weak in timers {
                consume_budget().await;
                let Some(timer) = weak.upgrade() else {
                    continue;
                };
                if !is_healthy || *timer.due.locked() <= now || !(timer.is_admitted)() {
                    timer.fired.notify_one();
                }
                open.push(weak);
            }
            let mut timers = self.0.locked();
            open.extend(timers.take().into_iter().flatten());
            if open.is_empty() {
                return;
            }
            *timers = Some(open);
        }
    }
}

impl Timer {
    /// Waits for the first check at or after `due`, or for an earlier one that finds a problem.
    /// Cancel-safe.
    pub(crate) async fn wait(&self, due: Instant) {
        *self.due.locked() = due;
        self.fired.notified().await;
    }
}

impl std::fmt::Debug for IdleWatches {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("IdleWatches").finish_non_exhaustive()
    }
}
