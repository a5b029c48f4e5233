//! Helpers for work that runs off the caller's task.

use std::panic::resume_unwind;

use futures::{Stream, StreamExt, stream::BoxStream};
use tokio::task::{AbortHandle, JoinHandle};

/// Runs CPU-bound or blocking work on the blocking pool.
pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    join(tokio::task::spawn_blocking(work)).await
}

/// Starts `work` at once, in a task that is aborted when the returned future is dropped.
pub(crate) fn spawn<F>(work: F) -> impl Future<Output = F::Output> + Send
where
    F: Future<Output: Send> + Send + 'static,
{
    struct AbortOnDrop(AbortHandle);

    impl Drop for AbortOnDrop {
        fn drop(&mut self) {
            self.0.abort();
        }
    }

    let task = tokio::spawn(work);
    let guard = AbortOnDrop(task.abort_handle());
    async move {
        let _guard = guard;
        join(task).await
    }
}

/// Runs `work` on up to `window` items at once and yields the results in order. Each item has its
/// own task, so the work continues while the consumer is busy.
pub(crate) fn prefetch<T, F>(
    items: impl Stream<Item = T> + Send + 'static,
    window: usize,
    work: impl Fn(T) -> F + Send + 'static,
) -> BoxStream<'static, F::Output>
where
    F: Future<Output: Send> + Send + 'static,
{
    items
        .map(move |it| spawn(work(it)))
        .buffered(window)
        .boxed()
}

async fn join<T>(task: JoinHandle<T>) -> T {
    match task.await.map_err(tokio::task::JoinError::try_into_panic) {
        Ok(output) => output,
        Err(Ok(panic)) => resume_unwind(panic),
        // The runtime is shutting down and is about to drop the caller too.
        Err(Err(_)) => std::future::pending().await,
    }
}
