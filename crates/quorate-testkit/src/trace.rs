//! The record of a run: messages, the states of a group, faults, log lines and panics.

use std::{
    cell::OnceCell,
    collections::VecDeque,
    fmt::{self, Write as _},
    hash::{DefaultHasher, Hash as _, Hasher as _},
    panic,
    sync::{LazyLock, Once},
    time::Duration,
};

use quorate_env::unstable::{Host as _, Priority, Status};
use tracing::{
    Level, Metadata, Subscriber,
    field::Field,
    span,
    subscriber::{DefaultGuard, Interest},
};

use crate::{fault::Planned, limits::EVENTS, world};

/// The start of the name of a run's temporary directory, which [`RANDOM_CHARACTERS`] follow.
pub(crate) const DIRECTORY: &str = "quorate-testkit-run-";
pub(crate) const RANDOM_CHARACTERS: usize = 8;

#[derive(Default)]
pub(crate) struct Trace {
    pub(crate) events: VecDeque<Event>,
    /// The number of all events, including those that were dropped.
    pub(crate) count: u64,
    hasher: DefaultHasher,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Event {
    pub(crate) at: Duration,
    pub(crate) host: usize,
    pub(crate) kind: Kind,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Kind {
    /// A message has arrived.
    Message(Summary),
    Status(Box<Status>),
    Log(String),
    Started,
    Stopped,
    /// A fault has begun.
    Fault(Box<Planned>),
}

/// What a trace has of a message.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Summary {
    pub(crate) from: usize,
    pub(crate) sent: Duration,
    pub(crate) priority: Priority,
    pub(crate) bytes: usize,
    pub(crate) hash: u64,
}

impl Trace {
    pub(crate) fn record(&mut self, at: Duration, host: usize, kind: Kind) {
        let event = Event { at, host, kind };
        event.hash(&mut self.hasher);
        self.count += 1;
        if self.events.len() == EVENTS {
            self.events.pop_front();
        }
        self.events.push_back(event);
    }

    pub(crate) fn hash(&self) -> u64 {
        self.hasher.finish()
    }

    /// Returns the events for people: all but messages, and states with the same role and term.
    pub(crate) fn log(&self, hosts: usize) -> Vec<&Event> {
        let mut roles = vec![None; hosts];
        let is_news = |event: &&Event| match &event.kind {
            Kind::Message(_) => false,
            Kind::Status(it) => {
                roles[event.host].replace((it.role, it.term)) != Some((it.role, it.term))
            }
            _ => true,
        };
        self.events.iter().filter(is_news).collect()
    }
}

impl Event {
    pub(crate) fn text(&self, names: &[String]) -> String {
        match &self.kind {
            Kind::Message(it) => {
                let (bytes, from, hash) = (it.bytes, &names[it.from], it.hash);
                format!("receives {bytes} bytes from {from}, with the hash {hash:016x}")
            }
            Kind::Status(it) => {
                format!("is {} in term {}, at index {}", it.role, it.term, it.last)
            }
            Kind::Log(line) => line.clone(),
            Kind::Started => "starts".to_owned(),
            Kind::Stopped => "stops".to_owned(),
            Kind::Fault(it) => format!("FAULT {it}"),
        }
    }

    pub(crate) fn line(&self, names: &[String]) -> String {
        let (at, name) = (self.at.as_secs_f64(), &names[self.host]);
        let width = names.iter().map(String::len).max().unwrap_or(0);
        format!("{at:8.3} s  {name:width$}  {}", self.text(names))
    }
}

/// Replaces the random part of the run's directory, which would make two runs differ.
pub(crate) fn without_directory(text: &str) -> String {
    let mut parts = text.split(DIRECTORY);
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |all, part| {
        all + DIRECTORY + "*" + part.get(RANDOM_CHARACTERS..).unwrap_or(part)
    })
}

/// Sends this thread's `tracing` events to the trace, until the thread ends.
pub(crate) fn capture_logs() {
    thread_local! {
        static GUARD: OnceCell<DefaultGuard> = const { OnceCell::new() };
    }
    // The guard's destructor needs tracing's own thread-local, which must therefore be older.
    let guard = tracing::subscriber::set_default(Logs);
    GUARD.with(|it| drop(it.set(guard)));
}

/// Makes a panic on a host fail its run. tokio would catch the panic of a task, and so hide it.
pub(crate) fn capture_panics() {
    static INSTALL: Once = Once::new();
    INSTALL.call_once(|| {
        let previous = panic::take_hook();
        panic::set_hook(Box::new(move |panic| {
            let Some(boot) = world::current().filter(|it| it.world.is_unlocked()) else {
                return previous(panic);
            };
            let place = panic.location().map(ToString::to_string);
            let kind = format!("a panic at {}", place.unwrap_or_default());
            let mut message = without_directory(panic.payload_as_str().unwrap_or_default());
            if message.contains("IO is disabled") {
                message += "\nA simulated host has no real sockets, so a client needs `addresses`.";
            }
            if boot.is_running() {
                let host = Some(boot.process.host);
                boot.world.state().fail(host, kind, message);
            }
        }));
    });
}

/// A subscriber that ignores spans.
struct Logs;

impl Subscriber for Logs {
    fn register_callsite(&self, _: &'static Metadata<'static>) -> Interest {
        Interest::sometimes()
    }

    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        static LEVEL: LazyLock<Level> = LazyLock::new(|| {
            let level = std::env::var("QUORATE_LOG").ok();
            level.and_then(|it| it.parse().ok()).unwrap_or(Level::INFO)
        });
        metadata.is_event() && *metadata.level() <= *LEVEL
    }

    fn event(&self, event: &tracing::Event<'_>) {
        let Some(boot) = world::current().filter(|it| it.is_running()) else {
            return;
        };
        let mut line = format!(
            "{} {}:",
            event.metadata().level(),
            event.metadata().target()
        );
        event.record(&mut |field: &Field, value: &dyn fmt::Debug| {
            let written = match field.name() {
                "message" => write!(line, " {value:?}"),
                name => write!(line, " {name}={value:?}"),
            };
            written.unwrap_or_default();
        });
        // A program's text must not move the terminal's cursor, or pass for another line.
        let line = without_directory(&line).replace(char::is_control, " ");
        boot.world
            .state()
            .record(boot.process.host, Kind::Log(line));
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}

    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}

    fn enter(&self, _: &span::Id) {}

    fn exit(&self, _: &span::Id) {}
}
