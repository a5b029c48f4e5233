//! The low-priority thread that writes the periodic checkpoints of all peers in the process.
//!
//! A million entries take seconds to hash and encode. Even in slices, that work would delay the
//! drivers on a busy machine. The process therefore has one such thread, with a higher nice value
//! on Linux.
//!
//! Priority is not enough when the log shares the disk: writeback made writers wait ten times as
//! long. So while a group takes writes, its checkpoint runs for a seventh of the time, and only one
//! peer's checkpoint runs at once. An idle group is not throttled. Throttling also ends once a
//! checkpoint has taken 30 seconds, because the log grows in memory and on disk until it is done.
//!
//! The thread also hashes the states of idle groups.
//!
//! Work that a group waits for does not run here: loading a checkpoint, and writing that of an
//! installed snapshot.

use std::{
    future::{pending, poll_fn},
    pin::pin,
    sync::{
        OnceLock,
        atomic::{AtomicU64, Ordering},
        mpsc,
    },
    task::Poll,
    thread,
    time::Duration,
};

use tokio::{
    runtime::{Builder, Handle},
    sync::Semaphore,
    time::{Instant, sleep},
};

/// How long is worked at a stretch while others write, and how long is rested then.
const WORK: Duration = Duration::from_millis(10);
const REST: Duration = Duration::from_millis(60);

/// For how long rests are taken. A million entries of 100 bytes are kept within a third of it.
const THROTTLE_FOR: Duration = Duration::from_secs(30);

/// Whose turn it is.
static TURN: Semaphore = Semaphore::const_new(1);

/// Returns the way to the thread; nothing if the system would not start it.
pub(crate) fn handle() -> Option<&'static Handle> {
    static THREAD: OnceLock<Option<Handle>> = OnceLock::new();
    // The thread's runtime would not follow the paused clock of a test.
    if cfg!(test) {
        return None;
    }
    THREAD.get_or_init(start).as_ref()
}

/// Does `work`, with rests as long as `writes` grows.
pub(in crate::driver) async fn throttled<T>(
    work: impl Future<Output = T>,
    writes: &AtomicU64,
) -> T {
    let mut work = pin!(work);
    let first = Instant::now();
    loop {
        let turn = TURN.acquire().await;
        let before = writes.load(Ordering::Relaxed);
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
            return done;
        }
        if writes.load(Ordering::Relaxed) != before && first.elapsed() < THROTTLE_FOR {
            sleep(REST).await;
        }
        drop(turn);
    }
}

fn start() -> Option<Handle> {
    let (tell, told) = mpsc::sync_channel(1);
    let work = move || {
        lower_priority();
        let Ok(runtime) = Builder::new_current_thread().enable_time().build() else {
            return;
        };
        // Whoever asked waits for it.
        tell.send(runtime.handle().clone()).unwrap_or_default();
        runtime.block_on(pending::<()>());
    };
    let name = "quorate-background".to_owned();
    thread::Builder::new().name(name).spawn(work).ok()?;
    told.recv().ok()
}

/// Lets other threads go first, from now on; those that this one starts do so, too.
#[cfg(target_os = "linux")]
fn lower_priority() {
    const NICE: i32 = 10;
    let me = rustix::thread::gettid();
    if let Err(error) = rustix::process::setpriority_process(Some(me), NICE) {
        tracing::debug!(target: "quorate::disk", %error, "cannot lower the checkpoint priority");
    }
}

#[cfg(not(target_os = "linux"))]
fn lower_priority() {}
