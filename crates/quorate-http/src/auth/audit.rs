//! The audit log's file, which a thread appends to, so that a slow disk delays no request.
//!
//! The thread opens the file by its name for each batch of lines. A rotation therefore needs no
//! signal, whether it renames the file or truncates it.

pub(crate) mod record;

use std::{
    fmt,
    io::{self, Write as _},
    mem,
    path::{self, Path},
    sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError},
    thread,
};

use crate::base::{
    limits::{AUDIT_BYTES, SHUTDOWN_TIME},
    platform::{private, truncate, warn_if_shared},
};

/// An open audit log. Dropping it waits up to 1 s for the queued lines to be written.
pub struct Audit(Arc<Shared>);

#[derive(Default)]
struct Shared {
    queue: Mutex<Queue>,
    changed: Condvar,
}

#[derive(Default)]
struct Queue {
    /// At most [`AUDIT_BYTES`].
    lines: String,
    /// The lines after `lines` that did not fit.
    dropped: usize,
    is_closed: bool,
    is_flushed: bool,
}

impl Audit {
    /// Opens the file for appending. A new file is readable only by its owner.
    ///
    /// # Errors
    /// The file cannot be opened, or the thread cannot be started.
    pub fn open(path: impl AsRef<Path>) -> io::Result<Self> {
        let path = path::absolute(path)?;
        private().open(&path)?;
        warn_if_shared(path.parent().unwrap_or(&path));
        let shared = Arc::<Shared>::default();
        let writer = Arc::clone(&shared);
        let thread = thread::Builder::new().name("quorate-audit".to_owned());
        thread.spawn(move || writer.write_until_closed(&path))?;
        Ok(Self(shared))
    }

    /// Queues a line, or counts it as dropped if the queue is full.
    fn push(&self, line: &str) {
        let mut queue = self.0.lock();
        let was_idle = queue.lines.is_empty();
        match queue.lines.len() + line.len() <= AUDIT_BYTES {
            true => queue.lines.push_str(line),
            false => queue.dropped += 1,
        }
        drop(queue);
        if was_idle {
            self.0.changed.notify_all();
        }
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn write_until_closed(&self, path: &Path) {
        // The lines that failed writes have lost since the last successful one.
        let mut lost = 0;
        loop {
            let is_idle = |it: &mut Queue| it.lines.is_empty() && it.dropped == 0 && !it.is_closed;
            let queue = self.changed.wait_while(self.lock(), is_idle);
            let mut queue = queue.unwrap_or_else(PoisonError::into_inner);
            let (lines, dropped) = (mem::take(&mut queue.lines), mem::take(&mut queue.dropped));
            let is_last = queue.is_closed;
            drop(queue);
            match append(path, &[&record::gap(lost), &lines, &record::gap(dropped)]) {
                Ok(()) => lost = 0,
                Err(error) => {
                    if lost == 0 {
                        let path = path.display();
                        tracing::warn!(target: "quorate::http", "cannot write {path}: {error}");
                    }
                    lost += lines.lines().count() + dropped;
                }
            }
            if is_last {
                self.lock().is_flushed = true;
                return self.changed.notify_all();
            }
        }
    }
}

/// Appends all of `parts` or nothing, so that a full disk leaves no partial line.
fn append(path: &Path, parts: &[&str]) -> io::Result<()> {
    let mut file = private().open(path)?;
    let length = file.metadata()?.len();
    let written = file.write_all(parts.concat().as_bytes());
    written.inspect_err(|_| truncate(&file, path, length).unwrap_or_default())
}

impl Drop for Audit {
    fn drop(&mut self) {
        let (mut queue, changed) = (self.0.lock(), &self.0.changed);
        queue.is_closed = true;
        changed.notify_all();
        drop(changed.wait_timeout_while(queue, SHUTDOWN_TIME, |it| !it.is_flushed));
    }
}

impl fmt::Debug for Audit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Audit").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_states_how_many_lines_did_not_fit() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("audit");
        // Without a thread, nothing empties the queue.
        let audit = Audit(Arc::default());
        let line = "x".repeat(AUDIT_BYTES / 2 - 1) + "\n";
        (0..5).for_each(|_| audit.push(&line));
        audit.0.lock().is_closed = true;
        audit.0.write_until_closed(&path);
        let text = std::fs::read_to_string(path).unwrap();
        let last: serde_json::Value = serde_json::from_str(text.lines().nth(2).unwrap()).unwrap();
        assert_eq!(last["action"], "dropped");
        assert_eq!(last["lines"], 3);
    }
}
