//! Registers a closure as the handler of a function, and erases its types.

use std::{collections::btree_map::Entry, fmt, sync::Arc};

use bytes::Bytes;
use futures::{FutureExt as _, Stream, StreamExt as _, stream::BoxStream};
use quorate_env::unstable::Locked as _;
use serde::{Serialize, de::DeserializeOwned};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use super::{CallContext, Function, Functions, ServeError};
use crate::{
    Mesh, PayloadError, PeerFilter,
    catalog::{Offer, OfferKind},
    limits::{CALL_LINGER, CALL_PAYLOAD, CALL_QUEUE, CALL_SLOTS},
    value,
};

/// A closure's encoded results: replies, or the application's error.
pub(super) type Results = BoxStream<'static, Result<Result<Bytes, Bytes>, PayloadError>>;

/// Decodes a request and passes it to the closure.
type Start = Box<dyn Fn(CallContext, &[u8]) -> Result<Results, PayloadError> + Send + Sync>;

/// A handler, as the tasks that answer calls see it.
pub(super) struct Registration {
    pub(super) start: Start,
    pub(super) streams: bool,
    pub(super) callers: Option<PeerFilter>,
    /// One permit per running call.
    pub(super) slots: Semaphore,
    /// One permit per call that waits for a slot.
    pub(super) queue: Semaphore,
    /// Cancelled once no more calls may start.
    pub(super) draining: CancellationToken,
    /// Cancelled once running calls must end.
    pub(super) stopped: CancellationToken,
}

impl Mesh {
    /// Prepares a handler of `function` on this peer.
    pub fn handler<Req, Res, E>(
        &self,
        function: &Function<Req, Res, E>,
    ) -> HandlerBuilder<Req, Res, E> {
        HandlerBuilder {
            mesh: self.clone(),
            function: function.clone(),
            callers: None,
        }
    }
}

/// The options of a handler. See [`Mesh::handler`].
#[derive(Debug)]
#[must_use = "a handler starts with `serve` or `serve_stream`"]
pub struct HandlerBuilder<Req, Res, E = String> {
    mesh: Mesh,
    function: Function<Req, Res, E>,
    callers: Option<PeerFilter>,
}

impl<Req, Res, E> HandlerBuilder<Req, Res, E>
where
    Req: DeserializeOwned + 'static,
    Res: Serialize + DeserializeOwned + 'static,
    E: Serialize + DeserializeOwned + 'static,
{
    /// Sets how many calls run at a time. Further calls go to other handlers, or wait.
    pub fn concurrency(mut self, limit: u32) -> Self {
        self.function.concurrency = limit;
        self
    }

    /// Accepts calls only from peers that match `filter`, in addition to earlier requirements.
    pub fn require(mut self, filter: PeerFilter) -> Self {
        self.callers = Some(self.callers.unwrap_or_default().and(filter));
        self
    }

    /// Offers the function in the catalog, and answers each call with `handler`.
    ///
    /// # Errors
    /// The name is invalid or already served by this peer, or the concurrency limit is zero.
    pub fn serve<F, Fut>(self, handler: F) -> Result<Handler, ServeError>
    where
        F: Fn(CallContext, Req) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<Res, E>> + Send + 'static,
    {
        self.register(false, move |context, request| {
            handler(context, request).into_stream()
        })
    }

    /// Like [`serve`](Self::serve), but answers each call with a stream of replies.
    ///
    /// An error ends the stream. The stream is polled only while the caller keeps up.
    ///
    /// # Errors
    /// As for [`serve`](Self::serve).
    pub fn serve_stream<F, S>(self, handler: F) -> Result<Handler, ServeError>
    where
        F: Fn(CallContext, Req) -> S + Send + Sync + 'static,
        S: Stream<Item = Result<Res, E>> + Send + 'static,
    {
        self.register(true, handler)
    }

    fn register<F, S>(self, streams: bool, handler: F) -> Result<Handler, ServeError>
    where
        F: Fn(CallContext, Req) -> S + Send + Sync + 'static,
        S: Stream<Item = Result<Res, E>> + Send + 'static,
    {
        let slots = self.function.concurrency.min(CALL_SLOTS);
        if slots == 0 {
            return Err(ServeError::ZeroConcurrency);
        }
        let start: Start = Box::new(move |context, request| {
            let results = handler(context, value::decode(request)?);
            let encoded = results.map(|result| match result {
                Ok(reply) => value::encode(&reply, CALL_PAYLOAD).map(Ok),
                Err(error) => value::encode(&error, CALL_PAYLOAD).map(Err),
            });
            Ok(encoded.boxed())
        });
        let registration = Registration {
            start,
            streams,
            callers: self.callers,
            slots: Semaphore::new(slots as usize),
            queue: Semaphore::new(CALL_QUEUE),
            draining: CancellationToken::new(),
            stopped: CancellationToken::new(),
        };
        Handler::start(&self.mesh, self.function.name(), slots, registration)
    }
}

/// A running handler. Dropping it withdraws the function and cancels the running calls.
#[must_use = "dropping a handler stops it"]
pub struct Handler {
    name: String,
    slots: u32,
    offer: Option<Offer>,
    registration: Arc<Registration>,
    functions: Arc<Functions>,
}

impl Handler {
    fn start(
        mesh: &Mesh,
        name: &str,
        slots: u32,
        registration: Registration,
    ) -> Result<Self, ServeError> {
        let functions = mesh.service::<Functions>();
        let registration = Arc::new(registration);
        match functions.handlers.locked().entry(name.to_owned()) {
            Entry::Occupied(_) => return Err(ServeError::Duplicate(name.to_owned())),
            Entry::Vacant(entry) => entry.insert(Arc::clone(&registration)),
        };
        let mut handler = Self {
            name: name.to_owned(),
            slots,
            offer: None,
            registration,
            functions,
        };
        handler.offer = Some(mesh.offer(OfferKind::Function, name)?);
        Ok(handler)
    }

    /// Returns the number of calls that are running.
    pub fn running(&self) -> usize {
        self.slots as usize - self.registration.slots.available_permits()
    }

    /// Withdraws the function, and waits until the running calls have ended and their callers have
    /// the replies. New and queued calls go to other handlers.
    ///
    /// A call can run until its deadline. Dropping this future cancels the remaining calls.
    pub async fn shutdown(mut self) {
        self.offer = None;
        self.registration.draining.cancel();
        // A reply that was written just before is not confirmed, and needs time to leave.
        let linger = tokio::time::sleep(CALL_LINGER);
        let _idle = tokio::join!(self.registration.slots.acquire_many(self.slots), linger);
    }
}

impl Drop for Handler {
    fn drop(&mut self) {
        self.registration.draining.cancel();
        self.registration.stopped.cancel();
        self.functions.handlers.locked().remove(&self.name);
    }
}

impl fmt::Debug for Handler {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Handler")
            .field("function", &self.name)
            .field("running", &self.running())
            .finish_non_exhaustive()
    }
}
