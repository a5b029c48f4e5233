//! The tokio runtime of a peer.
//!
//! On a small machine a peer runs all its tasks on one thread, and leaves the other CPU to the WAL
//! thread, checkpoints and the kernel. That runtime is first-in, first-out: every connection that
//! is ready queues its write before the driver runs, so the writes share an AppendEntries and an
//! fsync. On the multi-threaded runtime the batches are smaller, and most handoffs wake another
//! thread.
//!
//! A task must never block, and cannot use `block_in_place`, because the runtime may have only one
//! thread.

use std::{env, io, num::NonZero, thread, time::Duration};

use tokio::runtime::{Builder, Runtime};

/// The most CPUs on which `quorate up` runs its tasks on one thread.
const FEW_CPUS: usize = 2;

/// Builds the runtime of `quorate up`. `TOKIO_WORKER_THREADS` selects the multi-threaded one.
pub fn for_this_machine() -> io::Result<Runtime> {
    let cpus = thread::available_parallelism().map_or(1, NonZero::get);
    let has_workers = env::var_os("TOKIO_WORKER_THREADS").is_some();
    for_machine(cpus, has_workers)
}

fn for_machine(cpus: usize, has_workers: bool) -> io::Result<Runtime> {
    if cpus <= FEW_CPUS && !has_workers {
        build(Builder::new_current_thread())
    } else {
        multi_threaded()
    }
}

/// Builds a runtime with one worker thread per CPU.
pub fn multi_threaded() -> io::Result<Runtime> {
    build(Builder::new_multi_thread())
}

fn build(mut builder: Builder) -> io::Result<Runtime> {
    // An idle blocking thread keeps pages of the allocator.
    builder.thread_keep_alive(Duration::from_millis(100));
    // At tokio's default event interval, a busy runtime lets small frames wait in the sockets.
    builder.event_interval(7).enable_all().build()
}

#[cfg(test)]
mod tests {
    use tokio::runtime::RuntimeFlavor::{CurrentThread, MultiThread};

    use super::*;

    #[test]
    fn only_a_small_machine_without_a_setting_gets_one_thread() {
        let flavor = |cpus, has_workers| {
            let runtime = for_machine(cpus, has_workers).unwrap();
            runtime.handle().runtime_flavor()
        };
        assert_eq!(flavor(2, false), CurrentThread);
        assert_eq!(flavor(2, true), MultiThread);
        assert_eq!(flavor(3, false), MultiThread);
    }
}
