//! Output that never blocks its caller, for a process that handles signals.
//!
//! A write blocks while a pipe is full or a terminal is paused. By default SIGTERM ends the process
//! anyway, but `quorate up` handles the signal, and could not react while it is in a write. After
//! [`start`], a thread therefore writes stderr from a bounded queue. A full queue drops its oldest
//! lines, and the log then says how many.
//!
//! Non-blocking descriptors would not do: `O_NONBLOCK` also affects every other process that shares
//! the pipe or the terminal.

use std::{
    collections::VecDeque,
    io::{self, Write},
    mem,
    sync::{Arc, Condvar, Mutex, OnceLock, PoisonError, mpsc},
    thread,
    time::Duration,
};

use quorate_env::unstable::Locked as _;

/// Bytes of lines that may wait for stderr: a few thousand lines.
const QUEUE_BYTES: usize = 256 << 10;

/// How long the process waits for a blocked stream before it continues or exits.
const BLOCKED_WAIT: Duration = Duration::from_secs(1);

/// Moves a terminal's cursor to the start of the line and erases the line.
const ERASE_LINE: &str = "\r\x1b[2K";

static STDERR: OnceLock<Arc<Queue>> = OnceLock::new();

/// Routes [`super::say`] through the queue from now on. Call [`flush`] before the process exits.
///
/// # Errors
/// The thread cannot be started.
pub fn start() -> io::Result<()> {
    let queue = Queue::spawn(io::stderr())?;
    STDERR.get_or_init(|| queue);
    Ok(())
}

/// Returns the queue of stderr, once [`start`] was called.
pub(super) fn stderr() -> Option<&'static Queue> {
    STDERR.get().map(Arc::as_ref)
}

/// Shows a status line below the log, or removes the line. Stderr must be a terminal.
pub(crate) fn set_status(status: Option<String>) {
    if let Some(queue) = stderr().filter(|_| super::log::allows_progress()) {
        queue.update(|state| state.status = Some(status));
    }
}

/// Waits until the queue is written, for at most `BLOCKED_WAIT`.
pub fn flush() {
    if let Some(queue) = stderr() {
        queue.update(|state| state.status = Some(None));
        queue.wait_idle(BLOCKED_WAIT);
    }
}

/// Writes `text` to stdout from a thread of its own.
///
/// Waits for at most `BLOCKED_WAIT`, so that on a terminal the text comes before later lines of
/// stderr. If stdout is blocked for longer, the text appears when the reader continues.
///
/// # Errors
/// The thread cannot be started.
pub fn print(text: String) -> io::Result<()> {
    let (done, written) = mpsc::sync_channel(1);
    thread::Builder::new()
        .name("stdout".to_owned())
        .spawn(move || {
            // A peer keeps running when stdout is closed or full.
            super::print(text.as_bytes()).unwrap_or_default();
            done.send(()).unwrap_or_default();
        })?;
    written.recv_timeout(BLOCKED_WAIT).unwrap_or_default();
    Ok(())
}

/// Lines that wait for the thread that writes them.
#[derive(Default)]
pub(super) struct Queue {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    lines: VecDeque<String>,
    /// The total length of `lines`.
    bytes: usize,
    /// The number of lines that were dropped from the front of `lines`.
    dropped: u64,
    /// A change of the status line that is not drawn yet. A newer change replaces it.
    status: Option<Option<String>>,
    is_writing: bool,
}

impl State {
    fn is_idle(&self) -> bool {
        self.lines.is_empty() && self.status.is_none() && !self.is_writing
    }
}

impl Queue {
    fn spawn(stream: impl Write + Send + 'static) -> io::Result<Arc<Self>> {
        let queue = Arc::new(Self::default());
        let shared = Arc::clone(&queue);
        let thread = thread::Builder::new().name("stderr".to_owned());
        thread.spawn(move || shared.write_to(stream))?;
        Ok(queue)
    }

    /// Adds a line that ends in a line feed.
    pub(super) fn push(&self, line: String) {
        self.update(|state| {
            while state.bytes + line.len() > QUEUE_BYTES
                && let Some(oldest) = state.lines.pop_front()
            {
                state.bytes -= oldest.len();
                state.dropped += 1;
            }
            state.bytes += line.len();
            state.lines.push_back(line);
        });
    }

    fn update(&self, change: impl FnOnce(&mut State)) {
        change(&mut self.state.locked());
        self.changed.notify_all();
    }

    fn wait_idle(&self, limit: Duration) {
        let is_busy = |state: &mut State| !state.is_idle();
        drop(
            self.changed
                .wait_timeout_while(self.state.locked(), limit, is_busy),
        );
    }

    fn write_to(&self, mut stream: impl Write) {
        let mut status: Option<String> = None;
        loop {
            let batch = {
                let state = self
                    .changed
                    .wait_while(self.state.locked(), |it| it.is_idle());
                let mut state = state.unwrap_or_else(PoisonError::into_inner);
                let batch = mem::take(&mut *state);
                state.is_writing = true;
                batch
            };
            let mut text = String::new();
            if status.is_some() {
                text += ERASE_LINE;
            }
            if batch.dropped > 0 {
                let lines = crate::base::words::count(batch.dropped, "line");
                let warning = format!("warning: stderr was blocked: {lines} of the log dropped");
                text.extend(super::log::message(&warning));
            }
            text.extend(batch.lines);
            status = batch.status.unwrap_or(status);
            if let Some(status) = &status {
                // Line wrapping is off meanwhile, because only one row is erased later.
                text += &format!("\x1b[?7l{status}\x1b[?7h");
            }
            // A peer keeps running when stderr is closed or full.
            stream.write_all(text.as_bytes()).unwrap_or_default();
            self.update(|state| state.is_writing = false);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A stream whose writes block until the test receives them.
    struct Rendezvous(mpsc::SyncSender<String>);

    impl Write for Rendezvous {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            let text = String::from_utf8(bytes.to_vec()).unwrap();
            self.0.send(text).map_err(io::Error::other)?;
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn queue() -> (Arc<Queue>, mpsc::Receiver<String>) {
        let (sender, receiver) = mpsc::sync_channel(0);
        (Queue::spawn(Rendezvous(sender)).unwrap(), receiver)
    }

    #[test]
    fn a_blocked_stream_drops_the_oldest_lines_and_says_how_many() {
        crate::base::output::log::use_stderr();
        let (queue, written) = queue();
        queue.push("first\n".to_owned());
        while !queue.state.locked().is_writing {
            thread::yield_now();
        }
        let line = |number: usize| format!("{number:1023}\n");
        let fit = QUEUE_BYTES / line(0).len();
        (0..fit + 3).for_each(|number| queue.push(line(number)));
        assert_eq!(written.recv().unwrap(), "first\n");
        let mut expected = "warning: stderr was blocked: 3 lines of the log dropped\n".to_owned();
        expected.extend((3..fit + 3).map(line));
        assert_eq!(written.recv().unwrap(), expected);
    }

    #[test]
    fn the_status_line_stays_below_the_log() {
        let (queue, written) = queue();
        let status = "\x1b[?7lhalf\x1b[?7h";
        queue.update(|state| state.status = Some(Some("half".to_owned())));
        assert_eq!(written.recv().unwrap(), status);
        queue.push("line\n".to_owned());
        assert_eq!(
            written.recv().unwrap(),
            format!("{ERASE_LINE}line\n{status}")
        );
        queue.update(|state| state.status = Some(None));
        assert_eq!(written.recv().unwrap(), ERASE_LINE);
    }
}
