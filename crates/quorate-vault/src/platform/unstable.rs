//! File operations for Quorate's own crates, without a stable API.

use std::{
    fs::{self, OpenOptions},
    io::{self, Write as _},
    panic::resume_unwind,
    path::Path,
    sync::{Arc, Mutex},
};

use quorate_env::unstable::{self as env, Locked as _};
use tokio::runtime::Handle;

use super::{sync_all, sync_directory};

/// Runs file operations on a blocking thread, so that a disk that hangs stops no other task.
///
/// The work runs in place outside a tokio runtime, and on a simulated host, whose only blocking
/// thread may be the caller's. Dropping the future does not stop the work.
pub async fn unblock<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    let Some(runtime) = Handle::try_current().ok().filter(|_| !env::is_simulated()) else {
        return work();
    };
    // A runtime that shuts down drops its queued jobs, but still waits for a caller in `block_on`.
    let work = Arc::new(Mutex::new(Some(work)));
    let run = move || {
        let work = work.locked().take();
        work.expect("the work runs once")()
    };
    match runtime.spawn_blocking(run.clone()).await {
        Ok(result) => result,
        Err(error) if error.is_panic() => resume_unwind(error.into_panic()),
        Err(_) => run(),
    }
}

/// Creates or replaces the file at `path`, atomically and durably.
///
/// The bytes are first written to `draft`, which must be in the same directory and is opened with
/// `options`. A failure or a crash can leave the draft behind.
pub fn replace_file(
    path: &Path,
    draft: &Path,
    options: &mut OpenOptions,
    bytes: &[u8],
) -> io::Result<()> {
    env::check_disk()?;
    let mut file = options
        .write(true)
        .create(true)
        .truncate(true)
        .open(draft)?;
    file.write_all(bytes)?;
    sync_all(&file)?;
    fs::rename(draft, path)?;
    let directory = path.parent().filter(|it| !it.as_os_str().is_empty());
    sync_directory(directory.unwrap_or(Path::new(".")))
}
