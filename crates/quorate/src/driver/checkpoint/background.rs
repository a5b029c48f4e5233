//! One thread of the process for work that nobody waits for: the checkpoints of all its peers.
//!
//! A million entries take seconds of hashing and encoding. In slices beside the drivers that would
//! still take from them whatever the slices take, and on a busy machine writers would wait for as
//! long as a checkpoint is written. So the thread gives way to every other one, as far as the
//! system lets it say so (a thread's nice value, on Linux), and there is one, however many peers
//! write.
//!
//! That is not enough where the log shares the disk, and the system writes back what it was given:
//! writers waited ten times as long. So while a group is written to, its checkpoint is worked on
//! for a seventh of the time, and of several peers only one has its turn. Where nobody writes there
//! are no pauses. Nor are there any once one checkpoint has taken long: until it is there, the log
//! that leads to it stays in memory and on the disk, and grows with every write.
//!
//! What somebody does wait for (the state of a start, a restored snapshot that must be kept) is not
//! done here.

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
const AT_EASE: Duration = Duration::from_secs(30);

/// Whose turn it is.
static TURN: Semaphore = Semaphore::const_new(1);

/// Returns the way to the thread; nothing if the system would not start it.
pub(in crate::driver) fn handle() -> Option<&'static Handle> {
    static THREAD: OnceLock<Option<Handle>> = OnceLock::new();
    THREAD.get_or_init(start).as_ref()
}

/// Does `work`, with rests as long as `writes` grows.
pub(in crate::driver) async fn with_rests<T>(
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
        if writes.load(Ordering::Relaxed) != before && first.elapsed() < AT_EASE {
            sleep(REST).await;
        }
        drop(turn);
    }
}

fn start() -> Option<Handle> {
    let (tell, told) = mpsc::sync_channel(1);
    let work = move || {
        give_way();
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
fn give_way() {
    const NICE: i32 = 10;
    let me = rustix::thread::gettid();
    if let Err(error) = rustix::process::setpriority_process(Some(me), NICE) {
        tracing::debug!(target: "quorate::disk", %error, "checkpoints do not give way to others");
    }
}

#[cfg(not(target_os = "linux"))]
fn give_way() {}
