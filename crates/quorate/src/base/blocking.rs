//! Blocking jobs that wait for futures.

use quorate_env::unstable as env;
use tokio::{
    runtime::{Builder, Handle},
    task::{JoinHandle, spawn_blocking},
};

/// Runs `work` on a blocking thread, with a runtime on which it may call `block_on`.
///
/// A simulated host has one blocking thread, so a job there cannot wait for another job. The work
/// then gets a runtime of its own.
pub(crate) fn spawn<T: Send + 'static>(
    work: impl FnOnce(&Handle) -> T + Send + 'static,
) -> JoinHandle<T> {
    let shared = Handle::current();
    spawn_blocking(move || {
        let own = env::is_simulated().then(|| Builder::new_current_thread().enable_time().build());
        let own = own.and_then(Result::ok);
        work(own.as_ref().map_or(&shared, |it| it.handle()))
    })
}
