//! The low-priority thread that writes the periodic checkpoints of all peers in the process.
//!
//! A million entries take seconds to hash and encode. Even in slices, that work would delay the
//! drivers on a busy machine. The process therefore has one such thread, with a higher nice value
//! on Linux.
//!
//! Priority is not enough when the log shares the disk: writeback made writers wait ten times as
//! long. So while a group takes writes, its checkpoint runs in slices that are shorter than a
//! write, and only one peer's checkpoint runs at once. An idle group is not throttled. Throttling
//! also ends once a checkpoint has taken 30 seconds, because the log grows until it is done.
//!
//! A slow checkpoint costs memory, because writes copy what its fork still holds. A checkpoint that
//! has become *urgent* for that reason goes on unthrottled, on a thread with the normal priority.
//!
//! The thread also hashes the states of idle groups, and verifies checkpoints on request.
//!
//! Work that a group waits for does not run here: loading a checkpoint, and writing that of an
//! installed snapshot.

use std::{
    future::{pending, poll_fn},
    pin::{Pin, pin},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering},
        mpsc,
    },
    task::Poll,
    thread,
    time::Duration,
};

use quorate_env::unstable as env;
use tokio::{
    runtime::{Builder, Handle},
    sync::Semaphore,
    time::{Instant, sleep},
};

use super::writer_thread::WriterThread;
use crate::{
    base::memory::{Memory, Pressure},
    limits::IDLE_THREAD,
    platform::lower_priority,
};

/// The length of one work slice, and of the pause after it while the group takes writes.
const WORK: Duration = Duration::from_millis(1);
const REST: Duration = Duration::from_millis(15);

/// How long a checkpoint is throttled. A checkpoint of a million entries of 100 bytes finishes
/// within this time.
const THROTTLE_FOR: Duration = Duration::from_secs(30);

/// Lets only one throttled checkpoint run at a time.
static TURN: Semaphore = Semaphore::const_new(1);

/// The inputs to the throttle of one group's checkpoints.
#[derive(Debug)]
pub(super) struct Pace {
    /// Counts applied batches.
    writes: AtomicU64,
    is_urgent: AtomicBool,
    memory: Arc<Memory>,
}

impl Pace {
    pub(super) fn new(memory: Arc<Memory>) -> Self {
        Self {
            writes: AtomicU64::new(0),
            is_urgent: AtomicBool::new(false),
            memory,
        }
    }

    pub(super) fn note_writes(&self) {
        self.writes.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn set_urgent(&self, is_urgent: bool) {
        self.is_urgent.store(is_urgent, Ordering::Relaxed);
    }

    pub(super) fn is_urgent(&self) -> bool {
        self.is_urgent.load(Ordering::Relaxed) || self.memory.pressure() > Pressure::Normal
    }
}

/// Returns the thread's runtime, or `None` if the thread could not be started.
pub(crate) fn handle() -> Option<&'static Handle> {
    static THREAD: OnceLock<Option<Handle>> = OnceLock::new();
    // The thread's runtime would not follow the paused clock of a test.
    if cfg!(test) || env::is_simulated() {
        return None;
    }
    THREAD.get_or_init(start).as_ref()
}

/// Runs `work` on the `background` thread until it is urgent. Returns `None` if it has panicked.
pub(super) async fn run<T: Send + 'static>(
    background: &Handle,
    work: impl Future<Output = T> + Send + 'static,
    pace: Arc<Pace>,
) -> Option<T> {
    let mut work = Box::pin(work);
    let slow = background.spawn(async move { throttled(work.as_mut(), &pace).await.ok_or(work) });
    let work = match slow.await.ok()? {
        Ok(done) => return Some(done),
        Err(unfinished) => unfinished,
    };
    // A thread cannot raise its priority again.
    WriterThread::start().run(work).await
}

/// Runs `work` in slices, and pauses after each slice during which the group has taken writes.
/// Returns `None` as soon as the work is urgent.
async fn throttled<T>(mut work: Pin<&mut impl Future<Output = T>>, pace: &Pace) -> Option<T> {
    let first = Instant::now();
    loop {
        let turn = TURN.acquire().await;
        let before = pace.writes.load(Ordering::Relaxed);
        let mut over = pin!(sleep(WORK));
        let began = Instant::now();
        let stretch = poll_fn(|context| {
            // Work that wakes itself is polled dozens of times before the runtime looks at timers.
            if began.elapsed() >= WORK {
                return Poll::Ready(None);
            }
            match work.as_mut().poll(context) {
                Poll::Ready(done) => Poll::Ready(Some(done)),
                Poll::Pending => over.as_mut().poll(context).map(|()| None),
            }
        });
        if let Some(done) = stretch.await {
            return Some(done);
        }
        if pace.is_urgent() {
            return None;
        }
        if pace.writes.load(Ordering::Relaxed) != before && first.elapsed() < THROTTLE_FOR {
            sleep(REST).await;
        }
        drop(turn);
    }
}

fn start() -> Option<Handle> {
    let (tell, told) = mpsc::sync_channel(1);
    let work = move || {
        lower_priority();
        let Ok(runtime) = Builder::new_current_thread()
            .enable_time()
            .thread_keep_alive(IDLE_THREAD)
            .build()
        else {
            return;
        };
        // The caller is blocked on the receiver, so the send does not fail.
        tell.send(runtime.handle().clone()).unwrap_or_default();
        runtime.block_on(pending::<()>());
    };
    let name = "quorate-background".to_owned();
    thread::Builder::new().name(name).spawn(work).ok()?;
    told.recv().ok()
}
