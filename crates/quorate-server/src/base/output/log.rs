//! The level and the format of everything that a server writes to stderr.
//!
//! Three kinds of lines pass through here: messages from [`super::say`], the peer's event log, and
//! `tracing` events. The event log already reports most of what an operator needs from the library
//! and iroh, so their events appear only at the levels `debug` and `trace`. The exceptions are
//! `ALWAYS_LOGGED`, the program's own events, and the warnings of a library's `platform` module,
//! which name a promise that the system cannot keep.
//!
//! A server that shares its process does not own stderr, and sends its lines to `tracing` instead.

use std::{
    fmt::{self, Write as _},
    sync::{
        OnceLock,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use chrono::{Local, SecondsFormat, Utc};
use clap::{Args, ValueEnum};
use quorate::unstable::problems::PROBLEM_TARGET;
use quorate_api::escape;
use serde::Serialize;
use serde_json::{Map, Value};
use tracing::{
    Metadata, Subscriber,
    field::{Field, Visit},
};
use tracing_subscriber::{
    filter::{Targets, filter_fn},
    layer::{Context, Layer, SubscriberExt as _},
};

use crate::base::outcome::redact;

use super::background;

/// The target of the command's own lines.
const TARGET: &str = "quorate::up";

/// The target of the HTTP server's notices.
const HTTP_TARGET: &str = "quorate::http";

/// The targets of the libraries' events for which the server has no line of its own.
const ALWAYS_LOGGED: [&str; 6] = [
    PROBLEM_TARGET,
    HTTP_TARGET,
    "quorate::http::audit",
    "quorate::memory",
    "quorate::disk::read",
    "quorate::procedure",
];

static USES_STDERR: AtomicBool = AtomicBool::new(false);

/// The name of the program's crate.
static OWN_CRATE: OnceLock<String> = OnceLock::new();

static OPTIONS: OnceLock<LogOptions> = OnceLock::new();

/// The `tracing` events that the level asks for.
static TRACED: OnceLock<Targets> = OnceLock::new();

/// The options that control the log.
#[derive(Clone, Copy, Debug, Args)]
pub struct LogOptions {
    /// The least severe level that is logged.
    #[arg(long, value_name = "LEVEL", default_value = "info", ignore_case = true)]
    log_level: Level,
    /// The format of the log on stderr.
    #[arg(
        long,
        value_name = "FORMAT",
        default_value = "text",
        ignore_case = true
    )]
    log_format: Format,
}

/// The severity of a line.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, ValueEnum, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Level {
    /// Alarms, and the error that stops the peer.
    Error,
    /// Also outages, unreachable peers and refusals.
    #[value(alias = "warning")]
    Warn,
    /// Also leader changes, membership changes and catch-ups.
    Info,
    /// Also the debug events of the library and of iroh.
    Debug,
    /// Also their trace events, which slow the peer down.
    Trace,
}

impl Level {
    fn of(event: &Metadata<'_>) -> Self {
        match *event.level() {
            tracing::Level::ERROR => Self::Error,
            tracing::Level::WARN => Self::Warn,
            tracing::Level::INFO => Self::Info,
            tracing::Level::DEBUG => Self::Debug,
            tracing::Level::TRACE => Self::Trace,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
enum Format {
    /// Lines for people.
    Text,
    /// One JSON object per line, with time, level, target and message.
    Json,
}

/// A line of the JSON format.
#[derive(Serialize)]
struct Record<'a> {
    time: String,
    level: Level,
    target: &'a str,
    message: &'a str,
    #[serde(skip_serializing_if = "Map::is_empty")]
    fields: Map<String, Value>,
}

/// Writes all later lines to stderr.
pub fn use_stderr() {
    USES_STDERR.store(true, Relaxed);
}

/// Logs the `tracing` events of the crate with this name, at the configured level.
pub(crate) fn include_crate(name: &str) {
    OWN_CRATE.get_or_init(|| name.replace('-', "_"));
}

/// Applies `options` to all later lines.
pub fn configure(options: LogOptions) {
    OPTIONS.get_or_init(|| options);
    if is_json() {
        std::panic::set_hook(Box::new(|panic| {
            super::say(format_args!("error: {panic}"));
            background::flush();
        }));
    }
    let (ours, others) = match options.log_level {
        Level::Debug => (tracing::Level::DEBUG, tracing::Level::WARN),
        Level::Trace => (tracing::Level::TRACE, tracing::Level::DEBUG),
        _ => return subscribe(),
    };
    let targets = Targets::new().with_targets([("quorate", ours), ("iroh", ours)]);
    TRACED.get_or_init(|| targets.with_default(others));
    subscribe();
}

/// Starts to log `tracing` events. The filter's answer is cached, so [`configure`] must precede the
/// first event.
pub fn subscribe() {
    let is_wanted = |event: &Metadata<'_>| {
        let is_traced = |it: &Targets| it.would_enable(event.target(), event.level());
        let is_of_platform = event.module_path().is_some_and(is_platform_module);
        let level = Level::of(event);
        let is_own = event.target().split("::").next() == OWN_CRATE.get().map(String::as_str);
        let is_exception = is_own
            || ALWAYS_LOGGED.contains(&event.target())
            || (is_of_platform && level == Level::Warn);
        TRACED.get().is_some_and(is_traced) || (is_exception && is_enabled(level))
    };
    let subscriber = tracing_subscriber::registry()
        .with(Tracing)
        .with(filter_fn(is_wanted));
    // Only a second call can fail, and the first subscriber then stays.
    tracing::subscriber::set_global_default(subscriber).unwrap_or_default();
}

fn is_platform_module(path: &str) -> bool {
    path.starts_with("quorate") && path.split("::").any(|it| it == "platform")
}

/// Returns true if a progress line may be drawn between the lines of the log.
pub(super) fn allows_progress() -> bool {
    !is_json() && is_enabled(Level::Info)
}

/// Logs an event of the peer with its time. A prefix such as `ALARM: ` overrides `level`.
pub fn event(level: Level, text: &str) {
    let (level, message) = classify(text).unwrap_or((level, text));
    if !USES_STDERR.load(Relaxed) {
        trace(level, message);
        return;
    }
    if !is_enabled(level) {
        return;
    }
    super::write_stderr(match is_json() {
        true => json(level, TARGET, message, Map::new()),
        false => format!("{}  {}\n", Local::now().format("%H:%M:%S"), redact(text)),
    });
}

/// Formats a message with its line feed. Returns `None` if it does not belong on stderr.
pub(super) fn message(text: &str) -> Option<String> {
    let (level, message) = classify(text).unwrap_or((Level::Info, text));
    if !USES_STDERR.load(Relaxed) {
        trace(level, message);
        return None;
    }
    is_enabled(level).then(|| match is_json() {
        true => json(level, TARGET, message, Map::new()),
        false => format!("{text}\n"),
    })
}

fn trace(level: Level, message: &str) {
    let message = redact(message);
    match level {
        Level::Error => tracing::error!(target: TARGET, "{message}"),
        Level::Warn => tracing::warn!(target: TARGET, "{message}"),
        Level::Info => tracing::info!(target: TARGET, "{message}"),
        Level::Debug | Level::Trace => tracing::debug!(target: TARGET, "{message}"),
    }
}

/// Returns the level that the prefix of `text` stands for, and the message for JSON.
fn classify(text: &str) -> Option<(Level, &str)> {
    match text.split_once(": ")? {
        // The word stays, because operators search for it.
        ("ALARM", _) => Some((Level::Error, text)),
        ("error", message) => Some((Level::Error, message)),
        ("warning", message) => Some((Level::Warn, message)),
        ("note", message) => Some((Level::Info, message)),
        _ => None,
    }
}

fn is_enabled(level: Level) -> bool {
    OPTIONS.get().is_none_or(|it| level <= it.log_level)
}

fn is_json() -> bool {
    OPTIONS
        .get()
        .is_some_and(|it| it.log_format == Format::Json)
}

fn json(level: Level, target: &str, message: &str, mut fields: Map<String, Value>) -> String {
    let (message, hint) = message.split_once("\nhint: ").unwrap_or((message, ""));
    if !hint.is_empty() {
        fields.insert("hint".to_owned(), redact(hint).into());
    }
    escape::inert(&super::line(&Record {
        time: Utc::now().to_rfc3339_opts(SecondsFormat::Millis, true),
        level,
        target,
        message: &redact(message),
        fields,
    }))
}

/// Writes `tracing` events to the log.
struct Tracing;

impl<S: Subscriber> Layer<S> for Tracing {
    fn on_event(&self, event: &tracing::Event<'_>, _: Context<'_, S>) {
        let mut fields = Fields::default();
        event.record(&mut fields);
        let Fields { message, others } = fields;
        let (level, target) = (*event.metadata().level(), event.metadata().target());
        if is_json() {
            let level = Level::of(event.metadata());
            return super::write_stderr(json(level, target, &message, others));
        }
        if matches!(target, PROBLEM_TARGET | HTTP_TARGET) {
            let text = escape::inert(&message).replace('\n', "\\n");
            return self::event(Level::of(event.metadata()), &text);
        }
        let now = Local::now().format("%H:%M:%S%.3f");
        let mut line = format!("{now}  {level} {target}: {}", redact(&message));
        for (name, value) in others {
            write!(line, " {name}={value}").unwrap_or_default();
        }
        // An event may quote what another peer sent.
        super::write_stderr(escape::inert(&line).replace('\n', "\\n") + "\n");
    }
}

#[derive(Default)]
struct Fields {
    message: String,
    others: Map<String, Value>,
}

impl Visit for Fields {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.record_str(field, &format!("{value:?}"));
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        match field.name() {
            "message" => value.clone_into(&mut self.message),
            name => drop(self.others.insert(name.to_owned(), redact(value).into())),
        }
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.others.insert(field.name().to_owned(), value.into());
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.others.insert(field.name().to_owned(), value.into());
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.others.insert(field.name().to_owned(), value.into());
    }
}
