//! Tracks the writes and deletes in flight, for cancel safety.
//!
//! A caller can drop an operation's future at any time, but the store's request continues. A
//! pending delete could then remove a file that the next operation has written again. So the
//! checkpointer owns the requests in flight, and the next operation waits for them first.

use std::{
    fmt,
    future::poll_fn,
    mem,
    sync::{Mutex, PoisonError},
    task::Poll,
};

use futures::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};

use crate::objects::Name;

/// The requests in flight on a store.
#[derive(Default)]
pub(crate) struct Flight {
    /// The mutex is never locked. It only makes the type `Sync`.
    under_way: Mutex<FuturesUnordered<BoxFuture<'static, Landed>>>,
}

/// The result of one write or delete.
#[derive(Debug)]
pub(crate) struct Landed {
    pub(crate) name: Name,
    pub(crate) result: object_store::Result<()>,
}

impl Flight {
    /// Adds a request. It makes progress only while the flight is polled, as in [`Flight::land`].
    pub(crate) fn start(
        &mut self,
        name: Name,
        operation: BoxFuture<'static, object_store::Result<()>>,
    ) {
        let landed = operation.map(move |result| Landed { name, result });
        self.inner().push(landed.boxed());
    }

    /// Returns the number of requests in flight.
    pub(crate) fn len(&mut self) -> usize {
        self.inner().len()
    }

    /// Waits for the next request to finish. Returns `None` if none is in flight.
    pub(crate) async fn land(&mut self) -> Option<Landed> {
        self.inner().next().await
    }

    /// Polls the requests so that new ones start, and yields once to other tasks unless a request
    /// has finished. Returns that request, if any.
    pub(crate) async fn advance(&mut self) -> Option<Landed> {
        let mut waited = false;
        poll_fn(|context| {
            if let Poll::Ready(Some(landed)) = self.inner().poll_next_unpin(context) {
                return Poll::Ready(Some(landed));
            }
            if mem::replace(&mut waited, true) {
                return Poll::Ready(None);
            }
            context.waker().wake_by_ref();
            Poll::Pending
        })
        .await
    }

    /// Waits for all requests in flight, and ignores their results.
    pub(crate) async fn settle(&mut self) {
        while self.land().await.is_some() {}
    }

    /// Waits for all requests in flight, and then runs one request.
    pub(crate) async fn alone(
        &mut self,
        name: Name,
        operation: BoxFuture<'static, object_store::Result<()>>,
    ) -> object_store::Result<()> {
        self.settle().await;
        self.start(name, operation);
        self.land().await.map_or(Ok(()), |landed| landed.result)
    }

    fn inner(&mut self) -> &mut FuturesUnordered<BoxFuture<'static, Landed>> {
        let under_way = self.under_way.get_mut();
        under_way.unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for Flight {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Flight")
    }
}
