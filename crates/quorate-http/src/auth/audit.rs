//! The audit log's queue, which a thread empties, so that a slow disk or reader delays no request.
//!
//! A line that cannot be written waits and is tried again. Lines are lost only if the queue is full
//! or the server stops. A failure is a problem of the peer, because the log cannot report it.

pub(crate) mod record;
pub(crate) mod refused_body;
mod sink;

use std::{
    fmt,
    io::{self, ErrorKind},
    mem,
    path::{self, Path, PathBuf},
    sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError},
    thread,
    time::Instant,
};

use quorate::{
    health::{Problem, ProblemKind},
    unstable::problems::{ProblemSource, problem},
};
use quorate_env::unstable::Locked as _;

use self::sink::Sink;
use crate::base::limits::{AUDIT_BYTES, AUDIT_PIPE_RETRY, AUDIT_RETRY, AUDIT_STALL, SHUTDOWN_TIME};

/// The target of the `tracing` events about the audit log.
const AUDIT_TARGET: &str = "quorate::http::audit";

/// An open audit log. Dropping it waits up to 1 s for the queued lines to be written.
pub struct Audit(Arc<Shared>);

/// Tells whether an audit log works. Each request to a server with a log has it as an extension.
#[derive(Clone)]
pub(crate) struct Health(Arc<Shared>);

#[derive(Default)]
struct Shared {
    path: PathBuf,
    queue: Mutex<Queue>,
    changed: Condvar,
}

#[derive(Default)]
struct Queue {
    /// At most [`AUDIT_BYTES`].
    lines: String,
    /// The lines after `lines` that did not fit.
    dropped: usize,
    /// The lines that did not fit since the start.
    dropped_total: usize,
    /// The lines that the thread has taken and not written, and the time of its last progress.
    in_flight: Option<(usize, Instant)>,
    /// The error of the last write.
    error: Option<String>,
    is_closed: bool,
    has_ended: bool,
}

impl Audit {
    /// Opens a file for appending, or a stream such as `/dev/stdout` or a FIFO. A new file is
    /// readable only by its owner.
    ///
    /// # Errors
    /// The file cannot be opened, or the thread cannot be started.
    pub fn open(path: impl AsRef<Path>) -> io::Result<Self> {
        let path = path::absolute(path)?;
        let mut sink = Sink::open(&path)?;
        let shared = Arc::new(Shared {
            path,
            ..Shared::default()
        });
        let writer = Arc::clone(&shared);
        let thread = thread::Builder::new().name("quorate-audit".to_owned());
        thread.spawn(move || {
            writer.write_until_closed(&mut sink);
            writer.lock().has_ended = true;
            writer.changed.notify_all();
        })?;
        Ok(Self(shared))
    }

    pub(crate) fn health(&self) -> Health {
        Health(Arc::clone(&self.0))
    }

    pub(crate) fn problem_source(&self) -> Arc<dyn ProblemSource> {
        self.0.clone()
    }

    /// Queues a line, or counts it as dropped if the queue is full.
    fn push(&self, line: &str) {
        let mut queue = self.0.lock();
        let was_idle = queue.is_idle();
        if queue.dropped == 0 && queue.lines.len() + line.len() <= AUDIT_BYTES {
            queue.lines.push_str(line);
        } else {
            queue.dropped += 1;
            queue.dropped_total += 1;
        }
        drop(queue);
        if was_idle {
            self.0.changed.notify_all();
        }
    }
}

impl Health {
    pub(crate) fn is_failing(&self) -> bool {
        self.0.lock().failure().is_some()
    }

    /// Returns the number of lines that were lost since the start.
    pub(crate) fn dropped_total(&self) -> usize {
        self.0.lock().dropped_total
    }
}

impl ProblemSource for Shared {
    fn report(&self, problems: &mut Vec<Problem>) {
        if let Some(failure) = self.lock().failure() {
            let message = format!(
                "cannot write the audit log {}: {failure}; requests continue, and lines are lost \
                 once {} MiB wait",
                self.path.display(),
                AUDIT_BYTES >> 20,
            );
            let next_step = "check its volume or its reader";
            problems.push(problem(ProblemKind::AuditLog, message, next_step));
        }
    }
}

impl Queue {
    fn is_idle(&self) -> bool {
        self.lines.is_empty() && self.dropped == 0 && self.in_flight.is_none()
    }

    fn failure(&self) -> Option<&str> {
        match (&self.error, self.in_flight) {
            (Some(error), _) => Some(error),
            _ if self.dropped > 0 => Some("it is too slow"),
            (_, Some((_, since))) if since.elapsed() >= AUDIT_STALL => Some("it accepts no data"),
            _ => None,
        }
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.locked()
    }

    fn write_until_closed(&self, sink: &mut Sink) {
        loop {
            let is_idle = |it: &mut Queue| it.is_idle() && !it.is_closed;
            let queue = self.changed.wait_while(self.lock(), is_idle);
            let mut queue = queue.unwrap_or_else(PoisonError::into_inner);
            if queue.is_idle() {
                return;
            }
            let (lines, dropped) = (mem::take(&mut queue.lines), mem::take(&mut queue.dropped));
            queue.in_flight = Some((0, Instant::now()));
            drop(queue);
            if !self.write(sink, (lines + &record::gap(dropped)).as_bytes()) {
                return;
            }
        }
    }

    /// Tries until `lines` are written. Returns false if the log was closed before.
    fn write(&self, sink: &mut Sink, mut lines: &[u8]) -> bool {
        let mut left = count_lines(lines);
        self.lock().in_flight = Some((left, Instant::now()));
        while left > 0 {
            let written = sink.write(lines);
            let mut queue = self.lock();
            let pause = match written {
                Ok(length) => {
                    left -= count_lines(&lines[..length]);
                    lines = &lines[length..];
                    queue.in_flight = (left > 0).then(|| (left, Instant::now()));
                    queue.error = None;
                    None
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => Some(AUDIT_PIPE_RETRY),
                Err(error) => {
                    queue.error = Some(error.to_string());
                    Some(AUDIT_RETRY)
                }
            };
            let is_closed = queue.is_closed;
            drop(queue);
            match pause {
                // The thread must not outlive the log for a reader that never comes.
                Some(_) if is_closed && self.lock().failure().is_some() => return false,
                Some(pause) => drop(self.changed.wait_timeout(self.lock(), pause)),
                None => {}
            }
        }
        true
    }
}

fn count_lines(text: &[u8]) -> usize {
    text.split(|byte| *byte == b'\n').count() - 1
}

impl Drop for Audit {
    fn drop(&mut self) {
        let (mut queue, changed) = (self.0.lock(), &self.0.changed);
        queue.is_closed = true;
        changed.notify_all();
        let waited = changed.wait_timeout_while(queue, SHUTDOWN_TIME, |it| !it.has_ended);
        let (queue, _) = waited.unwrap_or_else(PoisonError::into_inner);
        let taken = queue.in_flight.map_or(0, |it| it.0);
        let lost = taken + count_lines(queue.lines.as_bytes()) + queue.dropped;
        drop(queue);
        if lost > 0 {
            let path = self.0.path.display();
            tracing::warn!(target: AUDIT_TARGET, lost, "the audit log {path} lacks its last lines");
        }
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
    fn the_log_and_its_health_state_how_many_lines_did_not_fit() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("audit");
        // Without a thread, nothing empties the queue.
        let audit = Audit(Arc::default());
        let (health, line) = (audit.health(), "x".repeat(AUDIT_BYTES / 2 - 1) + "\n");
        (0..5).for_each(|_| audit.push(&line));
        assert!(warning(&health).unwrap().contains("too slow"));
        audit.0.lock().is_closed = true;
        audit.0.write_until_closed(&mut Sink::open(&path).unwrap());
        assert_eq!((warning(&health), health.dropped_total()), (None, 3));
        let text = std::fs::read_to_string(path).unwrap();
        let last: serde_json::Value = serde_json::from_str(text.lines().nth(2).unwrap()).unwrap();
        assert_eq!(last["action"], "dropped");
        assert_eq!(last["lines"], 3);
    }

    fn warning(health: &Health) -> Option<String> {
        let mut problems = Vec::new();
        health.0.report(&mut problems);
        problems.first().map(Problem::to_string)
    }
}
