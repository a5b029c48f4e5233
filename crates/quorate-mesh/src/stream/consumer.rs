//! The handle that receives the items of a stream, and its options.

use std::{
    fmt,
    future::poll_fn,
    marker::PhantomData,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::Buf;
use futures::Stream;
use serde::de::DeserializeOwned;
use tokio::task::coop;

use super::{
    error::{OpenStreamError, RecvError},
    inbox::Batch,
    stats::{ConsumerStats, ProducerId},
    subject::SubjectFilter,
    subscribe::{Options, Subscriber},
    topic::Topic,
    until, wire,
};
use crate::{
    Mesh, MeshClosed, PeerFilter,
    catalog::OfferKind,
    limits::{STREAM_FILTERS, STREAM_QUEUE},
    value,
};

impl Mesh {
    /// Opens a consumer of a stream with the default options.
    ///
    /// # Errors
    ///
    /// The name is invalid, or this peer's catalog record has no room for it.
    pub fn consume<T>(&self, topic: impl Into<Topic<T>>) -> Result<Consumer<T>, OpenStreamError> {
        self.consumer(topic).open()
    }

    /// Returns the options for a new consumer of a stream.
    pub fn consumer<T>(&self, topic: impl Into<Topic<T>>) -> ConsumerBuilder<T> {
        ConsumerBuilder {
            mesh: self.clone(),
            topic: topic.into(),
            options: Options {
                filters: Vec::new(),
                requirement: PeerFilter::any(),
                replay: false,
                queue_bytes: STREAM_QUEUE,
            },
        }
    }
}

/// The options of a [`Consumer`].
#[derive(Debug)]
#[must_use = "call `open` to create the consumer"]
pub struct ConsumerBuilder<T> {
    mesh: Mesh,
    topic: Topic<T>,
    options: Options,
}

impl<T> ConsumerBuilder<T> {
    /// Selects the items whose subject matches a [`SubjectFilter`], such as `eu.*`.
    ///
    /// Several filters select the union. Producers do not send the other items.
    pub fn subject(mut self, filter: impl Into<String>) -> Self {
        self.options.filters.push(filter.into());
        self
    }

    /// Receives only from producers on peers that match `filter`, and any filters given earlier.
    ///
    /// The filter is checked again whenever the catalog changes.
    pub fn require(mut self, filter: PeerFilter) -> Self {
        self.options.requirement = self.options.requirement.and(filter);
        self
    }

    /// Also receives the items that producers sent earlier and still have in their buffers.
    pub fn replay(mut self) -> Self {
        self.options.replay = true;
        self
    }

    /// Sets how many bytes of each producer may wait in the queue, before one last batch.
    ///
    /// The default is [`STREAM_QUEUE`].
    pub fn queue_bytes(mut self, bytes: usize) -> Self {
        self.options.queue_bytes = bytes;
        self
    }

    /// Creates the consumer, which connects to producers in the background.
    ///
    /// # Errors
    ///
    /// The name or a subject filter is invalid, or this peer's catalog record has no room.
    pub fn open(self) -> Result<Consumer<T>, OpenStreamError> {
        let filters = &self.options.filters;
        if filters.len() > STREAM_FILTERS {
            return Err(OpenStreamError::TooManyFilters(filters.len()));
        }
        for filter in filters {
            filter.parse::<SubjectFilter>()?;
        }
        let name = self.topic.name();
        let offer = self.mesh.offer(OfferKind::Subscription, name)?;
        Ok(Consumer {
            subscriber: Subscriber::start(&self.mesh, name, self.options, offer),
            batch: None,
            undecodable: 0,
            item: PhantomData,
        })
    }
}

/// An item, with its origin.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Message<T> {
    /// The item.
    pub value: T,
    /// The item's subject, or the empty string.
    pub subject: String,
    /// The producer that sent the item.
    pub producer: ProducerId,
}

/// Receives the items that any producer of a stream sends after the consumer is opened.
///
/// The items of each producer arrive in order and at most once. A [`RecvError`] takes the place of
/// lost items, and the stream continues after it. The stream ends only when the consumer or its
/// mesh is closed. Dropping the consumer unsubscribes in the background.
pub struct Consumer<T> {
    subscriber: Arc<Subscriber>,
    /// The rest of the batch that was last taken from the queue.
    batch: Option<Batch>,
    undecodable: u64,
    item: PhantomData<fn() -> T>,
}

impl<T: DeserializeOwned> Consumer<T> {
    /// Waits for the next item. Returns `None` once the consumer is closed and empty. Cancel safe.
    pub async fn recv(&mut self) -> Option<Result<Message<T>, RecvError>> {
        poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await
    }

    /// Returns the next item if one has already arrived.
    pub fn try_recv(&mut self) -> Option<Result<Message<T>, RecvError>> {
        loop {
            if let Some(next) = self.next_in_batch() {
                return Some(next);
            }
            self.batch = self.subscriber.pop();
            self.batch.as_ref()?;
        }
    }

    fn next_in_batch(&mut self) -> Option<Result<Message<T>, RecvError>> {
        let batch = self.batch.as_mut()?;
        if let Some(notice) = batch.notice.take() {
            return Some(Err(notice));
        }
        let (producer, mut rest) = (batch.producer, &batch.records[..]);
        let (subject, encoded) = wire::take_record(&mut rest)?;
        let message = value::decode(encoded).map(|value| Message {
            value,
            subject: subject.to_owned(),
            producer,
        });
        batch.records.advance(batch.records.len() - rest.len());
        self.undecodable += u64::from(message.is_err());
        Some(message.map_err(|error| RecvError::Undecodable { producer, error }))
    }
}

impl<T> Consumer<T> {
    /// Returns the connected producers.
    pub fn producers(&self) -> Vec<ProducerId> {
        self.subscriber.lock().inbox.producers().collect()
    }

    /// Returns the consumer's counters.
    pub fn stats(&self) -> ConsumerStats {
        ConsumerStats {
            undecodable: self.undecodable,
            ..self.subscriber.lock().inbox.stats()
        }
    }

    /// Waits until at least `count` producers are connected. Cancel safe.
    ///
    /// # Errors
    ///
    /// The consumer or its mesh is closed.
    pub async fn wait_for_producers(&self, count: usize) -> Result<(), MeshClosed> {
        self.wait_until(|producers| producers.len() >= count).await
    }

    /// Waits until `condition` holds for the connected producers. Cancel safe.
    ///
    /// The condition is also checked when the catalog changes, so it can look up a peer's tags.
    ///
    /// # Errors
    ///
    /// The consumer or its mesh is closed.
    pub async fn wait_until(
        &self,
        mut condition: impl FnMut(&[ProducerId]) -> bool,
    ) -> Result<(), MeshClosed> {
        until(&self.subscriber.changed, || {
            if self.subscriber.has_ended() {
                return Some(Err(MeshClosed));
            }
            condition(&self.producers()).then_some(Ok(()))
        })
        .await
    }

    /// Unsubscribes, and waits up to a second until the producers know. Queued items stay readable.
    pub async fn close(&self) {
        let subscriber = &self.subscriber;
        subscriber.closing.cancel();
        until(&subscriber.changed, || subscriber.has_ended().then_some(())).await;
    }
}

impl<T: DeserializeOwned> Stream for Consumer<T> {
    type Item = Result<Message<T>, RecvError>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        let budget = ready!(coop::poll_proceed(cx));
        let mut next = this.try_recv();
        if next.is_none() {
            this.subscriber.reader.register(cx.waker());
            let has_ended = this.subscriber.has_ended();
            next = this.try_recv();
            if next.is_none() && !has_ended {
                return Poll::Pending;
            }
        }
        budget.made_progress();
        Poll::Ready(next)
    }
}

impl<T> Drop for Consumer<T> {
    fn drop(&mut self) {
        self.subscriber.closing.cancel();
    }
}

impl<T> fmt::Debug for Consumer<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Consumer")
            .field("name", &self.subscriber.name)
            .finish_non_exhaustive()
    }
}
