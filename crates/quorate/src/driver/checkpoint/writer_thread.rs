//! A thread with the normal priority, for the checkpoints that cannot wait.
//!
//! Encoding and hashing parts in a task would delay a driver on the same thread. A blocking task
//! would wait for the vault's file operations, which need threads of the same pool. A restore keeps
//! one thread for all its parts, so that the allocator reuses their buffers.

use std::thread;

use futures::future::BoxFuture;
use quorate_env::unstable as env;
use tokio::{
    runtime::Handle,
    sync::{mpsc, oneshot},
};

/// A handle to the thread, which ends with the last clone.
#[derive(Clone, Debug)]
pub(super) struct WriterThread(mpsc::Sender<BoxFuture<'static, ()>>);

impl WriterThread {
    pub(super) fn start() -> Self {
        let (sender, mut queue) = mpsc::channel::<BoxFuture<'static, ()>>(1);
        // A paused clock would run ahead of the thread.
        if !cfg!(test) && !env::is_simulated() {
            let runtime = Handle::current();
            let thread = thread::Builder::new().name("quorate-checkpoint".to_owned());
            drop(thread.spawn(move || {
                while let Some(work) = queue.blocking_recv() {
                    runtime.block_on(work);
                }
            }));
        }
        Self(sender)
    }

    /// Runs `work`, in a task if there is no thread. Returns `None` if it has panicked.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        let (reply, result) = oneshot::channel();
        let work = Box::pin(async move { drop(reply.send(work.await)) });
        if let Err(unsent) = self.0.send(work).await {
            tokio::spawn(unsent.0);
        }
        result.await.ok()
    }
}
