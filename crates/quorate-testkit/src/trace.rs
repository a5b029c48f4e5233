//! The record of a run: messages, the states of a group, faults, log lines and panics.

use std::{
    collections::VecDeque,
    hash::{DefaultHasher, Hash as _, Hasher as _},
    panic,
    sync::Once,
    time::Duration,
};

use quorate_env::unstable::{Host as _, Priority, Status};

use crate::{fault::Planned, limits::EVENTS, world};

/// The start of the name of a run's temporary directory, which [`RANDOM_CHARACTERS`] follow.
pub(crate) const DIRECTORY: &str = "quorate-testkit-run-";
pub(crate) const RANDOM_CHARACTERS: usize = 8;

const NO_IO: &str = "\nA simulated host has no real sockets and no signals. Use `Host::listen`, \
    `Host::connect` or `Host::stop_requested`, and give a Quorate client its `addresses`.";

#[derive(Default)]
pub(crate) struct Trace {
    pub(crate) events: VecDeque<Event>,
    /// The number of all events, including those that were dropped.
    pub(crate) count: u64,
    /// The time of the last event that an idle group does not have.
    pub(crate) last_activity: Duration,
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
    /// A log line of the application.
    Log(String),
    /// A log line of Quorate.
    LibraryLog(String),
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
        if !matches!(
            kind,
            Kind::Message(Summary {
                priority: Priority::Control,
                ..
            })
        ) {
            self.last_activity = at;
        }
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
    /// Returns true for the application's log lines, and for the faults, starts and stops that
    /// explain them.
    pub(crate) fn concerns_application(&self) -> bool {
        matches!(
            self.kind,
            Kind::Log(_) | Kind::Started | Kind::Stopped | Kind::Fault(_)
        )
    }

    pub(crate) fn text(&self, names: &[String]) -> String {
        match &self.kind {
            Kind::Message(it) => {
                let (bytes, from, hash) = (it.bytes, &names[it.from], it.hash);
                format!("receives {bytes} bytes from {from}, with the hash {hash:016x}")
            }
            Kind::Status(it) => {
                format!("is {} in term {}, at index {}", it.role, it.term, it.last)
            }
            Kind::Log(line) | Kind::LibraryLog(line) => line.clone(),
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
            if message.contains("IO is disabled") || message.contains("no signal driver") {
                message += NO_IO;
            }
            if boot.is_running() {
                let host = Some(boot.process.host);
                boot.world.state().fail(host, kind, message);
            }
        }));
    });
}
