//! Captures the `tracing` events of one test while other tests run in the same process.
//!
//! One global subscriber sends each event to the capture of the current thread, if there is one.
//! `tracing::subscriber::set_default` would lose events: a thread without a subscriber that reaches
//! a call site first can disable that call site for all threads.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    fmt::Debug,
    sync::{Arc, Mutex, Once},
};

use tracing::{
    Event, Level, Metadata, Subscriber,
    field::Field,
    level_filters::LevelFilter,
    span::{Attributes, Id, Record},
};

static INSTALLED: Once = Once::new();

thread_local! {
    static CURRENT: RefCell<Option<Capture>> = const { RefCell::new(None) };
}

/// The events that Quorate's crates have logged during one test.
#[derive(Clone, Default)]
pub(crate) struct Capture(Arc<Mutex<Vec<Logged>>>);

#[derive(Clone, Debug)]
pub(crate) struct Logged {
    pub(crate) level: Level,
    pub(crate) target: &'static str,
    pub(crate) fields: BTreeMap<&'static str, String>,
}

impl Capture {
    /// Runs `test` on a new runtime, and captures the events of its tasks, including blocking ones.
    pub(crate) fn run(test: impl AsyncFnOnce(&Self)) {
        INSTALLED.call_once(|| tracing::subscriber::set_global_default(ByThread).unwrap());
        tracing::callsite::rebuild_interest_cache();
        let capture = Self::default();
        let shared = capture.clone();
        let attach = move || CURRENT.set(Some(shared.clone()));
        attach();
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_all().on_thread_start(attach).build();
        runtime.unwrap().block_on(test(&capture));
        CURRENT.set(None);
    }

    /// Returns the events since the last call.
    pub(crate) fn take(&self) -> Vec<Logged> {
        std::mem::take(&mut self.0.lock().unwrap())
    }
}

struct ByThread;

impl Subscriber for ByThread {
    fn max_level_hint(&self) -> Option<LevelFilter> {
        // No call site may register between this subscriber's creation and its installation.
        (!INSTALLED.is_completed()).then_some(LevelFilter::OFF)
    }

    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.target().starts_with("quorate") && metadata.is_event()
    }

    fn event(&self, event: &Event<'_>) {
        let Ok(Some(capture)) = CURRENT.try_with(|it| it.borrow().clone()) else {
            return;
        };
        let mut logged = Logged {
            level: *event.metadata().level(),
            target: event.metadata().target(),
            fields: BTreeMap::new(),
        };
        event.record(&mut |field: &Field, value: &dyn Debug| {
            logged.fields.insert(field.name(), format!("{value:?}"));
        });
        capture.0.lock().unwrap().push(logged);
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}
