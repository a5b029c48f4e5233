//! Records the `tracing` events of the hosts, with their spans.

use std::{
    cell::OnceCell,
    fmt::{self, Write as _},
    sync::LazyLock,
};

use quorate_env::unstable::Host as _;
use tracing::{
    Dispatch, Event, Level, Metadata,
    dispatcher::{self, DefaultGuard},
    field::{Field, Visit},
    span,
    subscriber::Interest,
};
use tracing_subscriber::{
    Layer, Registry,
    layer::{Context, SubscriberExt as _},
};

use crate::{
    trace::{Kind, without_directory},
    world,
};

/// Sends this thread's `tracing` events to the trace, until the thread ends.
pub(crate) fn capture() {
    // All threads share the registry, because a span can move to a host's blocking thread.
    static DISPATCH: LazyLock<Dispatch> =
        LazyLock::new(|| Dispatch::new(Registry::default().with(Logs)));
    thread_local! {
        static GUARD: OnceCell<DefaultGuard> = const { OnceCell::new() };
    }
    // The guard's destructor needs tracing's own thread-local, which must therefore be older.
    let guard = dispatcher::set_default(&DISPATCH);
    GUARD.with(|cell| drop(cell.set(guard)));
}

struct Logs;

/// The text of fields, each after a space.
#[derive(Default)]
struct Fields(String);

impl Visit for Fields {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        let written = match field.name() {
            "message" => write!(self.0, " {value:?}"),
            name => write!(self.0, " {name}={value:?}"),
        };
        written.unwrap_or_default();
    }
}

impl Layer<Registry> for Logs {
    fn register_callsite(&self, _: &'static Metadata<'static>) -> Interest {
        Interest::sometimes()
    }

    fn enabled(&self, metadata: &Metadata<'_>, _: Context<'_, Registry>) -> bool {
        static LEVEL: LazyLock<Level> = LazyLock::new(|| {
            let level = std::env::var("QUORATE_LOG").ok();
            level
                .and_then(|text| text.parse().ok())
                .unwrap_or(Level::INFO)
        });
        *metadata.level() <= *LEVEL
    }

    fn on_new_span(
        &self,
        attributes: &span::Attributes<'_>,
        id: &span::Id,
        cx: Context<'_, Registry>,
    ) {
        let mut fields = Fields::default();
        attributes.record(&mut fields);
        if let Some(span) = cx.span(id) {
            span.extensions_mut().insert(fields);
        }
    }

    fn on_record(&self, id: &span::Id, values: &span::Record<'_>, cx: Context<'_, Registry>) {
        if let Some(span) = cx.span(id)
            && let Some(fields) = span.extensions_mut().get_mut::<Fields>()
        {
            values.record(fields);
        }
    }

    fn on_event(&self, event: &Event<'_>, cx: Context<'_, Registry>) {
        let Some(boot) = world::current().filter(|boot| boot.is_running()) else {
            return;
        };
        let target = event.metadata().target();
        let mut line = Fields(format!("{} {target}:", event.metadata().level()));
        event.record(&mut line);
        let mut line = line.0;
        let mut spans = Vec::new();
        for span in cx
            .event_scope(event)
            .into_iter()
            .flat_map(|scope| scope.from_root())
        {
            let extensions = span.extensions();
            let fields = extensions
                .get::<Fields>()
                .map_or("", |fields| fields.0.trim_start());
            spans.push(format!("{}{{{fields}}}", span.name()));
        }
        if !spans.is_empty() {
            line += &format!(" in {}", spans.join(":"));
        }
        // A program's text must not move the terminal's cursor, or pass for another line.
        let line = without_directory(&line).replace(char::is_control, " ");
        // The failures of jobs and schedules are the application's own.
        let is_library = target.starts_with("quorate") && target != "quorate::procedure";
        let kind = if is_library {
            Kind::LibraryLog(line)
        } else {
            Kind::Log(line)
        };
        boot.world.state().record(boot.process.host, kind);
    }
}
