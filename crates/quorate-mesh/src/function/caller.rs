//! The typed API for calling a function.

use std::{
    fmt,
    marker::PhantomData,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use futures::{
    Stream, StreamExt as _,
    stream::{self, BoxStream, FuturesUnordered},
};
use quorate_core::PeerId;
use serde::{Serialize, de::DeserializeOwned};
use tokio::time::{Instant, timeout_at};

use super::{
    CallError, Function, Functions, UnknownCause,
    exchange::{Exchange, Message, Request, Route},
    failover::Setback,
};
use crate::{
    Mesh, PeerFilter, PeerInfo,
    limits::{CALL_PAYLOAD, LONGEST_CALL},
    value,
};

impl Mesh {
    /// Returns a caller of `function`. All callers of a peer share their connections.
    pub fn caller<Req, Res, E>(&self, function: &Function<Req, Res, E>) -> Caller<Req, Res, E> {
        Caller {
            route: Route {
                mesh: self.clone(),
                pool: Arc::clone(&self.service::<Functions>().pool),
                function: function.name().into(),
                idempotent: function.idempotent,
                filter: PeerFilter::any(),
            },
            timeout: function.timeout,
            types: PhantomData,
        }
    }
}

/// Calls a function on the peers that offer it. Cheap to clone. See [`Mesh::caller`].
pub struct Caller<Req, Res, E = String> {
    route: Route,
    timeout: Duration,
    types: PhantomData<fn(Req, Res, E)>,
}

impl<Req, Res, E> Caller<Req, Res, E> {
    /// Sets the time from the start of each call to its deadline, up to a year.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Uses only handlers whose peers match `filter`, in addition to earlier requirements.
    #[must_use]
    pub fn require(mut self, filter: PeerFilter) -> Self {
        self.route.filter = self.route.filter.and(filter);
        self
    }

    /// Returns the peers that currently offer the function and meet the requirements.
    pub fn handlers(&self) -> Vec<PeerInfo> {
        let catalog = self.route.mesh.catalog().snapshot();
        let handlers = self.route.handlers(&catalog);
        handlers.into_iter().cloned().collect()
    }
}

impl<Req, Res, E> Caller<Req, Res, E>
where
    Req: Serialize + DeserializeOwned,
    Res: DeserializeOwned + Send + 'static,
    E: DeserializeOwned + Send + 'static,
{
    /// Calls the handler with the lowest round trip and load, and waits for one if there is none.
    ///
    /// A call costs one round trip on an open connection. It moves to another handler if it surely
    /// did not run, or if the function is [idempotent](Function::idempotent).
    ///
    /// Dropping the future cancels the handler. The call may have run by then.
    ///
    /// # Errors
    /// The handler's own error, or the reason why there is no reply. See [`CallError`].
    pub async fn call(&self, request: &Req) -> Result<Res, CallError<E>> {
        call_once(&self.route, &self.encode(request, false)?).await
    }

    /// Calls one handler like [`call`](Self::call), and returns its replies as they arrive.
    ///
    /// The call starts when the stream is first polled. The deadline covers the whole stream. There
    /// is no failover after the first reply. A handler that does not stream yields one reply.
    pub fn call_stream(&self, request: &Req) -> Replies<Res, E> {
        let state = match self.encode(request, true) {
            Ok(request) => Streaming::Unsent(self.route.clone(), request),
            Err(error) => return Replies(stream::iter([Err(error)]).boxed()),
        };
        Replies(stream::unfold(Some(state), next_reply).fuse().boxed())
    }

    /// Calls every current handler, after waiting for the first one if there is none.
    ///
    /// The calls run while the returned stream is polled, and share one deadline.
    ///
    /// # Errors
    /// The request cannot be encoded, or no handler appeared before the deadline.
    pub async fn call_all(&self, request: &Req) -> Result<AllReplies<Res, E>, CallError<E>> {
        let request = self.encode(request, false)?;
        let catalog = self.route.mesh.catalog();
        let found = catalog.wait_for(|catalog| {
            let handlers = self.route.handlers(catalog);
            let peers: Vec<PeerId> = handlers.into_iter().map(PeerInfo::id).collect();
            (!peers.is_empty()).then_some(peers)
        });
        let Ok(Ok(peers)) = timeout_at(request.deadline, found).await else {
            let cause = self.route.absence(&catalog.snapshot());
            return Err(CallError::Unavailable(cause));
        };
        let calls = peers.into_iter().map(|peer| {
            let (route, mut request) = (self.route.clone(), request.clone());
            request.only = Some(peer);
            async move { (peer, call_once(&route, &request).await) }
        });
        Ok(AllReplies(calls.collect::<FuturesUnordered<_>>().boxed()))
    }

    fn encode(&self, request: &Req, accepts_stream: bool) -> Result<Request, CallError<E>> {
        Ok(Request {
            payload: value::encode(request, CALL_PAYLOAD).map_err(CallError::Request)?,
            deadline: Instant::now() + self.timeout.min(LONGEST_CALL),
            accepts_stream,
            only: None,
        })
    }
}

async fn call_once<Res: DeserializeOwned, E: DeserializeOwned>(
    route: &Route,
    request: &Request,
) -> Result<Res, CallError<E>> {
    let (exchange, message) = route.start(request).await?;
    let peer = exchange.peer();
    decode(peer, message).unwrap_or_else(|| {
        let reason = "the handler sent no reply".to_owned();
        Err(CallError::Reply { peer, reason })
    })
}

enum Streaming {
    Unsent(Route, Request),
    Open(Exchange),
}

async fn next_reply<Res: DeserializeOwned, E: DeserializeOwned>(
    state: Option<Streaming>,
) -> Option<(Result<Res, CallError<E>>, Option<Streaming>)> {
    let (exchange, message) = match state? {
        Streaming::Unsent(route, request) => match route.start(&request).await {
            Ok(started) => started,
            Err(error) => return Some((Err(error), None)),
        },
        Streaming::Open(mut exchange) => match exchange.next().await {
            Ok(message) => (exchange, message),
            Err(setback) => {
                let cause = match setback {
                    Setback::Unknown(cause) => cause,
                    Setback::NotSent | Setback::Refused(..) => UnknownCause::ConnectionLost,
                };
                let peer = exchange.peer();
                return Some((Err(CallError::Unknown { peer, cause }), None));
            }
        },
    };
    let reply = decode(exchange.peer(), message)?;
    let state = reply.is_ok().then_some(Streaming::Open(exchange));
    Some((reply, state))
}

/// Returns `None` at the end of the replies.
fn decode<Res: DeserializeOwned, E: DeserializeOwned>(
    peer: PeerId,
    message: Message,
) -> Option<Result<Res, CallError<E>>> {
    let reason = match message {
        Message::End => return None,
        Message::Reply(reply) => match value::decode(&reply) {
            Ok(reply) => return Some(Ok(reply)),
            Err(error) => format!("cannot decode the reply: {error}"),
        },
        Message::Error(error) => match value::decode(&error) {
            Ok(error) => return Some(Err(CallError::Application(error))),
            Err(error) => format!("cannot decode the handler's error: {error}"),
        },
        Message::Panicked(message) => return Some(Err(CallError::Panicked { peer, message })),
        Message::Unusable(reason) => reason,
    };
    Some(Err(CallError::Reply { peer, reason }))
}

impl<Req, Res, E> Clone for Caller<Req, Res, E> {
    fn clone(&self) -> Self {
        Self {
            route: self.route.clone(),
            ..*self
        }
    }
}

impl<Req, Res, E> fmt::Debug for Caller<Req, Res, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Caller")
            .field("function", &self.route.function)
            .field("timeout", &self.timeout)
            .finish_non_exhaustive()
    }
}

/// The replies to one call, in order. An error is the last item.
///
/// `next` is cancel safe. Dropping the stream cancels the handler.
#[must_use = "a call starts when its stream is polled"]
pub struct Replies<Res, E = String>(BoxStream<'static, Result<Res, CallError<E>>>);

impl<Res, E> Stream for Replies<Res, E> {
    type Item = Result<Res, CallError<E>>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_next_unpin(cx)
    }
}

impl<Res, E> fmt::Debug for Replies<Res, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Replies").finish_non_exhaustive()
    }
}

/// One result per handler, in the order of arrival.
///
/// `next` is cancel safe. Dropping the stream cancels the remaining calls.
#[must_use = "the calls start when their stream is polled"]
pub struct AllReplies<Res, E = String>(BoxStream<'static, <Self as Stream>::Item>);

impl<Res, E> Stream for AllReplies<Res, E> {
    type Item = (PeerId, Result<Res, CallError<E>>);

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_next_unpin(cx)
    }
}

impl<Res, E> fmt::Debug for AllReplies<Res, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AllReplies").finish_non_exhaustive()
    }
}
