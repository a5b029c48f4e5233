//! Limits how many connections wait in the runtime's run queue at a time.
//!
//! tokio runs tasks in the order in which they were woken. One write can wake 10,000 watchers, and
//! the death of a peer as many new connections. The group's driver and its links would wait for all
//! of them, which takes longer than an election timeout. A connection's wake-up therefore needs one
//! of a few places per worker thread, and waits here while all are taken.
//!
//! Large requests take milliseconds each. There are fewer places then, because a joiner's transfer
//! gets only one step for each pass through the run queue.
//!
//! A heartbeat passes several tasks, and tokio looks at sockets and timers only every few polls.
//! After a slow poll, all connections therefore pause briefly.

use std::{
    collections::VecDeque,
    future::poll_fn,
    mem,
    pin::pin,
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    task::{Context, Poll, Wake, Waker, ready},
};

use quorate_env::unstable::Locked as _;
use tokio::{
    runtime::Handle,
    time::{Instant, sleep_until},
};

use crate::base::limits::{RUN_QUEUE_TIME, SLOW_POLL, SLOW_POLL_PAUSE};

/// The number of recent polls that make up the mean time.
const SAMPLES: u128 = 256;

/// The places of one server. Each worker thread adds a shard, so that no lock is shared by all.
#[derive(Debug)]
pub(crate) struct RunQueue {
    shards: Vec<Arc<Mutex<Shard>>>,
    next: AtomicUsize,
}

#[derive(Debug)]
struct Shard {
    places: usize,
    taken: usize,
    /// Every wake-up uses the mean, and the arithmetic of a `Duration` costs several times more.
    mean_poll_nanos: u128,
    paused_until: Option<Instant>,
    waiting: VecDeque<Arc<Task>>,
}

impl Shard {
    fn record_poll(&mut self, began: Instant, ended: Instant) {
        let time = ended - began;
        self.mean_poll_nanos = (self.mean_poll_nanos * (SAMPLES - 1) + time.as_nanos()) / SAMPLES;
        self.paused_until = (time >= SLOW_POLL).then(|| ended + SLOW_POLL_PAUSE);
    }

    fn has_room(&self) -> bool {
        let queued_nanos = self.mean_poll_nanos.wrapping_mul(self.taken as u128);
        self.taken < self.places && queued_nanos < RUN_QUEUE_TIME.as_nanos()
    }
}

#[derive(Debug)]
struct Task {
    shard: Arc<Mutex<Shard>>,
    /// The runtime's waker.
    waker: Waker,
    /// Set from a wake-up to the next poll, and for good once the task has ended.
    is_woken: AtomicBool,
    has_place: AtomicBool,
    /// Only read and written under the shard's lock.
    has_ended: AtomicBool,
}

/// Ends a task when it is dropped.
struct Running(Arc<Task>);

impl RunQueue {
    /// Returns a queue with `places` for each worker thread.
    pub(crate) fn new(places: usize) -> Self {
        let workers = Handle::try_current().map_or(1, |it| it.metrics().num_workers());
        let shard = |_| {
            Arc::new(Mutex::new(Shard {
                places,
                taken: 0,
                mean_poll_nanos: 0,
                paused_until: None,
                waiting: VecDeque::new(),
            }))
        };
        Self {
            shards: (0..workers).map(shard).collect(),
            next: AtomicUsize::new(0),
        }
    }

    /// Returns a future that polls `future` only while it has a place. It must stay in one task,
    /// because it keeps the waker of its first poll.
    pub(crate) fn limit<F: Future>(&self, future: F) -> impl Future<Output = F::Output> + use<F> {
        let at = self.next.fetch_add(1, Ordering::Relaxed) % self.shards.len();
        let shard = Arc::clone(&self.shards[at]);
        // An `async` block would hold two copies of a future that is not boxed.
        let future = Box::pin(future);
        async move {
            let running = Running(Arc::new(Task {
                shard,
                waker: poll_fn(|cx| Poll::Ready(cx.waker().clone())).await,
                is_woken: false.into(),
                has_place: false.into(),
                has_ended: false.into(),
            }));
            let (task, mut future) = (&running.0, pin!(future));
            let waker = Waker::from(Arc::clone(task));
            waker.wake_by_ref();
            // A place that is used at once would be free again for every other new task.
            let mut is_first = true;
            let mut pause = None;
            poll_fn(|cx| {
                if mem::take(&mut is_first) || !task.has_place.load(Ordering::Acquire) {
                    return Poll::Pending;
                }
                let (began, shard) = (Instant::now(), task.shard.locked());
                if let Some(end) = shard.paused_until.filter(|end| began < *end) {
                    ready!(pause.insert(Box::pin(sleep_until(end))).as_mut().poll(cx));
                }
                task.has_place.store(false, Ordering::Release);
                task.is_woken.swap(false, Ordering::AcqRel);
                pass_on(shard);
                let polled = future.as_mut().poll(&mut Context::from_waker(&waker));
                let mut shard = task.shard.locked();
                shard.record_poll(began, Instant::now());
                admit_next(shard);
                polled
            })
            .await
        }
    }
}

impl Task {
    /// Gives the task a place. The lock keeps the task from ending meanwhile.
    fn schedule(&self, mut shard: MutexGuard<'_, Shard>) {
        shard.taken += 1;
        self.has_place.store(true, Ordering::Release);
        drop(shard);
        self.waker.wake_by_ref();
    }
}

impl Wake for Task {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.is_woken.swap(true, Ordering::AcqRel) {
            return;
        }
        let mut shard = self.shard.locked();
        if self.has_ended.load(Ordering::Relaxed) {
            return;
        }
        if !shard.has_room() {
            return shard.waiting.push_back(Arc::clone(self));
        }
        self.schedule(shard);
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let shard = self.0.shard.locked();
        self.0.is_woken.store(true, Ordering::Release);
        self.0.has_ended.store(true, Ordering::Relaxed);
        if self.0.has_place.swap(false, Ordering::AcqRel) {
            pass_on(shard);
        }
    }
}

/// Frees a place.
fn pass_on(mut shard: MutexGuard<'_, Shard>) {
    shard.taken -= 1;
    admit_next(shard);
}

/// Gives a place to the task that has waited longest, if there is room.
fn admit_next(mut shard: MutexGuard<'_, Shard>) {
    while shard.has_room()
        && let Some(next) = shard.waiting.pop_front()
    {
        if !next.has_ended.load(Ordering::Relaxed) {
            return next.schedule(shard);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::{
        sync::{Semaphore, watch},
        task::{JoinSet, yield_now},
    };

    use super::*;

    const PLACES: usize = 128;

    #[tokio::test(start_paused = true)]
    async fn another_task_runs_long_before_all_woken_connections_have() {
        assert_eq!(
            connections_before_another_task(Duration::ZERO).await,
            PLACES
        );
        assert_eq!(connections_before_another_task(RUN_QUEUE_TIME / 4).await, 4);
    }

    #[tokio::test(start_paused = true)]
    async fn a_chain_of_other_tasks_completes_after_a_slow_poll() {
        let (queue, began) = (RunQueue::new(PLACES), Instant::now());
        tokio::time::advance(SLOW_POLL).await;
        queue.shards[0]
            .lock()
            .unwrap()
            .record_poll(began, Instant::now());
        let connection = tokio::spawn(queue.limit(async {}));
        for _ in 0..20 {
            tokio::spawn(async {}).await.unwrap();
        }
        assert!(!connection.is_finished());
        connection.await.unwrap();
    }

    async fn connections_before_another_task(mean_poll_time: Duration) -> usize {
        let (queue, start) = (RunQueue::new(PLACES), watch::Sender::new(false));
        let (parked, done) = (Arc::new(Semaphore::new(0)), Arc::new(AtomicUsize::new(0)));
        let mut connections = JoinSet::new();
        for _ in 0..10_000 {
            let (mut start, parked, done) = (start.subscribe(), parked.clone(), done.clone());
            connections.spawn(queue.limit(async move {
                parked.add_permits(1);
                start.changed().await.unwrap();
                done.fetch_add(1, Ordering::Relaxed);
            }));
        }
        drop(parked.acquire_many(10_000).await);
        queue.shards[0].lock().unwrap().mean_poll_nanos = mean_poll_time.as_nanos();
        start.send_replace(true);
        let driver = tokio::spawn(async move { done.load(Ordering::Relaxed) });
        assert_eq!(connections.join_all().await.len(), 10_000);
        driver.await.unwrap()
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn tasks_that_end_or_are_aborted_return_their_places() {
        let (queue, mut connections) = (RunQueue::new(PLACES), JoinSet::new());
        for number in 0..5_000 {
            let connection = connections.spawn(queue.limit(async move {
                for _ in 0..number % 7 {
                    yield_now().await;
                }
                // This wake-up is pending when the task ends.
                poll_fn(|cx| Poll::Ready(cx.waker().clone())).await.wake();
            }));
            if number % 3 == 0 {
                connection.abort();
            }
        }
        while connections.join_next().await.is_some() {}
        for shard in &queue.shards {
            let shard = shard.lock().unwrap();
            assert_eq!((shard.taken, shard.waiting.len()), (0, 0));
        }
    }
}
