//! Moves the conversion of large JSON off the runtime's threads.
//!
//! A megabyte of small elements takes longer to convert than an election timeout, and the driver
//! may share its thread with the requests. `block_in_place` needs the multi-threaded runtime, and
//! the conversions borrow too much to be jobs of their own. A request therefore announces its
//! conversion, and its whole future is polled once on a blocking thread.

use std::{
    cell::Cell,
    future::{pending, poll_fn},
    panic::resume_unwind,
    pin::Pin,
    sync::LazyLock,
    task::{Context, Poll},
    thread::available_parallelism,
};

use quorate_env::unstable as env;
use tokio::{sync::Semaphore, task::spawn_blocking};

use crate::base::limits::LARGE_JSON;

/// Where the current thread polls the future of a [`scope`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Place {
    /// No such future is being polled.
    Nowhere,
    Runtime,
    /// On the runtime, and the future has asked for a blocking thread.
    Leaving,
    BlockingThread,
}

/// Restores the thread's earlier place, also after a panic.
struct Restore(Place);

thread_local! {
    static PLACE: Cell<Place> = const { Cell::new(Place::Nowhere) };
}

/// The conversions that may run at once. The other half of the processors stays with the peer.
static TURNS: LazyLock<Semaphore> = LazyLock::new(|| {
    Semaphore::new(available_parallelism().map_or(1, |count| count.get().div_ceil(2)))
});

/// Runs `future`, within which [`before_converting`] has its effect.
pub(crate) async fn scope<F>(future: F) -> F::Output
where
    F: Future<Output: Send> + Send + 'static,
{
    let mut future = Box::pin(future);
    loop {
        let on_runtime = poll_fn(|cx| match poll_at(Place::Runtime, future.as_mut(), cx) {
            (Poll::Ready(output), _) => Poll::Ready(Ok(output)),
            (Poll::Pending, Place::Leaving) => Poll::Ready(Err(cx.waker().clone())),
            (Poll::Pending, _) => Poll::Pending,
        });
        let waker = match on_runtime.await {
            Ok(output) => return output,
            Err(waker) => waker,
        };
        let turn = TURNS.acquire().await;
        let job = spawn_blocking(move || {
            let cx = &mut Context::from_waker(&waker);
            let (polled, _) = poll_at(Place::BlockingThread, future.as_mut(), cx);
            drop(turn);
            (polled, future)
        });
        // The next pass polls the future again, so no wake-up during the job is lost.
        future = match job.await {
            Ok((Poll::Ready(output), _)) => return output,
            Ok((Poll::Pending, future)) => future,
            Err(error) if error.is_panic() => resume_unwind(error.into_panic()),
            // The runtime is stopping, and will drop this task.
            Err(_) => pending().await,
        };
    }
}

/// Continues on a blocking thread until the next wait, if `bytes` of JSON take long to convert.
/// The caller's memory must be counted, because it may wait behind other conversions. Cancel-safe.
pub(crate) async fn before_converting(bytes: usize) {
    // A simulated host's time stands still while it computes.
    if bytes <= LARGE_JSON || env::is_simulated() {
        return;
    }
    poll_fn(|cx| match PLACE.get() {
        Place::Nowhere | Place::BlockingThread => Poll::Ready(()),
        Place::Runtime | Place::Leaving => {
            PLACE.set(Place::Leaving);
            cx.waker().wake_by_ref();
            Poll::Pending
        }
    })
    .await;
}

/// Polls `future`, and returns the place that it has left behind.
fn poll_at<F: Future>(
    place: Place,
    future: Pin<&mut F>,
    cx: &mut Context<'_>,
) -> (Poll<F::Output>, Place) {
    let _restore = Restore(PLACE.replace(place));
    let polled = future.poll(cx);
    (polled, PLACE.get())
}

impl Drop for Restore {
    fn drop(&mut self) {
        PLACE.set(self.0);
    }
}

#[cfg(test)]
mod tests {
    use std::{sync::mpsc, thread};

    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn the_runtime_goes_on_during_a_large_conversion() {
        let runtime = thread::current().id();
        let (started, has_started) = oneshot::channel();
        let (finish, may_finish) = mpsc::sync_channel(1);
        let (wake, woken) = oneshot::channel();
        let converting = scope(async move {
            before_converting(LARGE_JSON).await;
            assert_eq!(thread::current().id(), runtime);
            before_converting(LARGE_JSON + 1).await;
            assert_ne!(thread::current().id(), runtime);
            started.send(()).unwrap();
            may_finish.recv().unwrap();
            woken.await.unwrap()
        });
        let other = async {
            has_started.await.unwrap();
            finish.send(()).unwrap();
            tokio::task::yield_now().await;
            wake.send(7).unwrap();
        };
        assert_eq!(tokio::join!(converting, other).0, 7);
    }
}
