//! Functions: typed calls to handlers that the catalog finds.
//!
//! | Module | Job |
//! |---|---|
//! | `handler`, `context` | Registering a closure, and what the closure sees |
//! | `dispatch` | Answering the calls on one incoming stream |
//! | `caller` | The typed API for calls |
//! | `exchange` | Running one call: its attempts and its replies |
//! | `failover`, `selection` | The decisions of a call, sans-IO |
//! | `pool` | Connections, idle streams and load, per peer |
//! | `message` | The wire format |

mod caller;
mod context;
mod dispatch;
mod error;
mod exchange;
mod failover;
mod handler;
mod message;
mod pool;
mod selection;
#[cfg(test)]
mod tests;

use std::{
    borrow::Cow,
    collections::BTreeMap,
    fmt,
    marker::PhantomData,
    sync::{Arc, Mutex, atomic::AtomicU32},
    time::Duration,
};

use quorate_net::mesh::Protocol;

pub use self::{
    caller::{AllReplies, Caller, Replies},
    context::CallContext,
    error::{CallError, ServeError, UnavailableCause, UnknownCause},
    handler::{Handler, HandlerBuilder},
    message::reencode as reencode_call_frame,
};
use crate::{
    Mesh,
    limits::{CALL_CONCURRENCY, CALL_TIMEOUT},
    mesh::{Incoming, Service},
};

/// The declaration of a function: its name, its request, reply and error types, and its defaults.
///
/// Callers and handlers are matched by the name alone. Values are encoded like the values of a map.
///
/// ```
/// # use std::time::Duration;
/// # use quorate_mesh::Function;
/// const COUNT_WORDS: Function<String, u64> = Function::new("count-words")
///     .idempotent()
///     .timeout(Duration::from_secs(5));
/// ```
pub struct Function<Req, Res, E = String> {
    name: Cow<'static, str>,
    idempotent: bool,
    timeout: Duration,
    concurrency: u32,
    types: PhantomData<fn(Req, Res, E)>,
}

impl<Req, Res, E> Function<Req, Res, E> {
    /// Declares a function. A name has 1 to 128 bytes and no control characters.
    pub const fn new(name: &'static str) -> Self {
        Self::with_name(Cow::Borrowed(name))
    }

    /// Declares a function whose name is known only at run time.
    pub fn named(name: impl Into<String>) -> Self {
        Self::with_name(Cow::Owned(name.into()))
    }

    const fn with_name(name: Cow<'static, str>) -> Self {
        Self {
            name,
            idempotent: false,
            timeout: CALL_TIMEOUT,
            concurrency: CALL_CONCURRENCY,
            types: PhantomData,
        }
    }

    /// Declares that running a call twice is harmless, so it fails over even if it may have run.
    #[must_use]
    pub const fn idempotent(mut self) -> Self {
        self.idempotent = true;
        self
    }

    /// Sets the default time from the start of a call to its deadline, instead of 30 seconds.
    #[must_use]
    pub const fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Sets the default number of calls that one handler runs at a time, instead of 64.
    #[must_use]
    pub const fn concurrency(mut self, limit: u32) -> Self {
        self.concurrency = limit;
        self
    }

    /// Returns the function's name.
    pub fn name(&self) -> &str {
        &self.name
    }
}

impl<Req, Res, E> Clone for Function<Req, Res, E> {
    fn clone(&self) -> Self {
        Self {
            name: self.name.clone(),
            ..*self
        }
    }
}

impl<Req, Res, E> fmt::Debug for Function<Req, Res, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Function")
            .field("name", &self.name)
            .field("idempotent", &self.idempotent)
            .field("timeout", &self.timeout)
            .field("concurrency", &self.concurrency)
            .finish()
    }
}

/// The state that all handlers and callers of one peer share.
#[derive(Default)]
struct Functions {
    handlers: Mutex<BTreeMap<String, Arc<handler::Registration>>>,
    /// The calls that this peer's handlers are running or have queued.
    load: AtomicU32,
    pool: Arc<pool::Pool>,
}

impl Service for Functions {
    const PROTOCOL: Protocol = Protocol::Functions;

    async fn accept(self: Arc<Self>, mesh: Mesh, incoming: Incoming) {
        dispatch::serve_stream(&self, &mesh, incoming).await;
    }
}
