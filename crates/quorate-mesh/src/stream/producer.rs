//! The handle that sends items to a stream, and its options.

use std::{
    fmt,
    marker::PhantomData,
    pin::Pin,
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicU64, Ordering},
    },
    task::{Context, Poll, ready},
    time::Duration,
};

use futures::Sink;
use quorate_core::PeerId;
use serde::{Serialize, de::DeserializeOwned};
use tokio::{sync::Notify, task::coop, time::Instant};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::{
    buffer::Item,
    error::{OpenStreamError, SendError},
    publication::Publication,
    send_queue::{SendQueue, SlowConsumer},
    serve::Producers,
    stats::{ConsumerInfo, ProducerId, ProducerStats},
    subject::check_subject,
    topic::Topic,
    until,
};
use crate::{
    Mesh, PeerFilter,
    catalog::OfferKind,
    limits::{STREAM_BUFFER, STREAM_ITEM, STREAM_RECONNECT_TIMEOUT},
    value,
};

impl Mesh {
    /// Opens a producer of a stream with the default options.
    ///
    /// # Errors
    ///
    /// The name is invalid, or this peer's catalog record has no room for it.
    pub fn produce<T>(&self, topic: impl Into<Topic<T>>) -> Result<Producer<T>, OpenStreamError> {
        self.producer(topic).open()
    }

    /// Returns the options for a new producer of a stream.
    pub fn producer<T>(&self, topic: impl Into<Topic<T>>) -> ProducerBuilder<T> {
        ProducerBuilder {
            mesh: self.clone(),
            topic: topic.into(),
            policy: SlowConsumer::default(),
            buffer_bytes: STREAM_BUFFER,
            reconnect_timeout: STREAM_RECONNECT_TIMEOUT,
            min_consumers: 0,
            requirement: None,
        }
    }
}

/// The options of a [`Producer`].
#[derive(Debug)]
#[must_use = "call `open` to create the producer"]
pub struct ProducerBuilder<T> {
    mesh: Mesh,
    topic: Topic<T>,
    policy: SlowConsumer,
    buffer_bytes: usize,
    reconnect_timeout: Duration,
    min_consumers: usize,
    requirement: Option<PeerFilter>,
}

impl<T> ProducerBuilder<T> {
    /// Sets the policy for slow consumers. The default is [`SlowConsumer::Block`].
    pub fn slow_consumer(mut self, policy: SlowConsumer) -> Self {
        self.policy = policy;
        self
    }

    /// Sets the size of the buffer that holds unacknowledged items and serves replays.
    ///
    /// The default is [`STREAM_BUFFER`]. The buffer can exceed it by one item per sending task.
    pub fn buffer_bytes(mut self, bytes: usize) -> Self {
        self.buffer_bytes = bytes;
        self
    }

    /// Sets how long a consumer that lost its connection still counts as a slow consumer.
    ///
    /// The default is [`STREAM_RECONNECT_TIMEOUT`]. A consumer that returns later still resumes
    /// without a gap if the buffer holds its items.
    pub fn reconnect_timeout(mut self, timeout: Duration) -> Self {
        self.reconnect_timeout = timeout;
        self
    }

    /// Makes sending wait whenever fewer than `count` consumers are connected. The default is 0.
    pub fn min_consumers(mut self, count: usize) -> Self {
        self.min_consumers = count;
        self
    }

    /// Serves only consumers on peers that match `filter`, and any filters given earlier.
    ///
    /// The filter is checked again whenever the catalog changes.
    pub fn require(mut self, filter: PeerFilter) -> Self {
        self.requirement = Some(self.requirement.unwrap_or_default().and(filter));
        self
    }

    /// Creates the producer and announces it in the catalog.
    ///
    /// # Errors
    ///
    /// The name is invalid, or this peer's catalog record has no room for it.
    pub fn open(self) -> Result<Producer<T>, OpenStreamError> {
        let producers = self.mesh.service::<Producers>();
        let offer = self.mesh.offer(OfferKind::Stream, self.topic.name())?;
        let publication = Arc::new(Publication {
            name: self.topic.name().to_owned(),
            catalog: self.mesh.catalog().clone(),
            requirement: self.requirement,
            reconnect_timeout: self.reconnect_timeout,
            started: Instant::now(),
            queue: Mutex::new(SendQueue::new(self.buffer_bytes, self.policy)),
            absent: Mutex::default(),
            sendable: Notify::new(),
            changed: Notify::new(),
            sessions_changed: Notify::new(),
            closing: CancellationToken::new(),
        });
        let registration = producers.register(Arc::clone(&publication), offer);
        let id = ProducerId {
            peer: self.mesh.peer(),
            instance: registration.id,
        };
        let dropped = CancellationToken::new();
        let closing = self.mesh.closing();
        let maintain = Arc::clone(&publication).maintain(registration, dropped.clone(), closing);
        self.mesh.spawn(maintain);
        let shared = Shared {
            publication,
            id,
            min_consumers: self.min_consumers,
            reported: AtomicU64::new(0),
            _on_drop: dropped.drop_guard(),
        };
        Ok(Producer::new(Arc::new(shared)))
    }
}

/// What the clones of a producer share.
struct Shared {
    publication: Arc<Publication>,
    id: ProducerId,
    min_consumers: usize,
    /// The unacknowledged items that an error has already reported.
    reported: AtomicU64,
    _on_drop: DropGuard,
}

impl Shared {
    /// Returns `None` if a send has to wait.
    fn readiness(&self, queue: &mut SendQueue) -> Option<Result<(), SendError>> {
        if self.publication.closing.is_cancelled() {
            return Some(Err(SendError::Closed));
        }
        let has_consumers = queue.consumers().take(self.min_consumers).count();
        (has_consumers == self.min_consumers && queue.make_room()).then_some(Ok(()))
    }

    /// Appends `item` and takes it out of the option, or returns `None` if the send has to wait.
    fn try_push(&self, item: &mut Option<Item>) -> Option<Result<(), SendError>> {
        let mut queue = self.publication.lock();
        let ready = self.readiness(&mut queue)?;
        if let (Ok(()), Some(item)) = (&ready, item.take()) {
            self.push(queue, item);
        }
        Some(ready)
    }

    fn push(&self, mut queue: MutexGuard<'_, SendQueue>, mut item: Item) {
        // The time is taken under the lock, so that the buffer is sorted by it.
        item.sent = self.publication.started.elapsed();
        queue.push(item);
        drop(queue);
        self.publication.sendable.notify_waiters();
    }

    async fn ready(self: Arc<Self>) -> Result<(), SendError> {
        let publication = &self.publication;
        until(&publication.changed, || {
            self.readiness(&mut publication.lock())
        })
        .await
    }

    async fn delivered(&self) -> Result<(), SendError> {
        self.publication.delivered().await;
        let total = self.publication.lock().stats().unacknowledged;
        match total.saturating_sub(self.reported.fetch_max(total, Ordering::Relaxed)) {
            0 => Ok(()),
            items => Err(SendError::Unacknowledged { items }),
        }
    }

    async fn close(self: Arc<Self>) -> Result<(), SendError> {
        self.publication
            .update(|_| self.publication.closing.cancel());
        let delivered = self.delivered().await;
        self.publication.finish();
        delivered
    }
}

type Wait = Pin<Box<dyn Future<Output = Result<(), SendError>> + Send + Sync>>;

/// Sends items of type `T` to every consumer of a stream, in order.
///
/// Clones are the same producer. After the last clone is dropped, buffered items are still
/// delivered for a few seconds; [`close`](Self::close) waits for that and reports the result.
///
/// As a [`Sink`], the producer sends items without a subject. Flushing returns at once, because
/// items leave in the background; [`delivered`](Self::delivered) waits for the consumers.
pub struct Producer<T> {
    shared: Arc<Shared>,
    ready: Option<Wait>,
    closed: Option<Wait>,
    item: PhantomData<fn(T)>,
}

impl<T: Serialize + DeserializeOwned> Producer<T> {
    /// Sends an item without a subject. See [`send_to`](Self::send_to).
    ///
    /// # Errors
    ///
    /// The item is too large or cannot be encoded, or the producer is closed.
    pub async fn send(&self, item: T) -> Result<(), SendError> {
        self.send_to("", item).await
    }

    /// Sends an item with a subject, such as `eu.paris`, by which consumers can filter.
    ///
    /// Returns once the item is in the buffer. Waits only under [`SlowConsumer::Block`] and for
    /// [`ProducerBuilder::min_consumers`]. Cancel safe: a cancelled send has sent nothing.
    ///
    /// # Errors
    ///
    /// The item is too large or cannot be encoded, the subject is invalid, or the producer is
    /// closed. The item was not sent.
    pub async fn send_to(&self, subject: &str, item: T) -> Result<(), SendError> {
        let mut item = Some(encode(subject, &item)?);
        // A loop of sends must let the sessions run, or they would count as slow.
        coop::consume_budget().await;
        let changed = &self.shared.publication.changed;
        until(changed, || self.shared.try_push(&mut item)).await
    }

    /// Sends an item if that needs no waiting. An empty `subject` means none.
    ///
    /// # Errors
    ///
    /// [`SendError::WouldBlock`], or an error of [`send_to`](Self::send_to).
    pub fn try_send(&self, subject: &str, item: &T) -> Result<(), SendError> {
        let pushed = self.shared.try_push(&mut Some(encode(subject, item)?));
        pushed.unwrap_or(Err(SendError::WouldBlock))
    }
}

fn encode<T: Serialize + DeserializeOwned>(subject: &str, item: &T) -> Result<Item, SendError> {
    check_subject(subject)?;
    Ok(Item {
        sent: Duration::ZERO,
        subject: subject.into(),
        value: value::encode(item, STREAM_ITEM)?,
    })
}

impl<T> Producer<T> {
    fn new(shared: Arc<Shared>) -> Self {
        Self {
            shared,
            ready: None,
            closed: None,
            item: PhantomData,
        }
    }

    /// Returns the identity that consumers see in each message.
    pub fn id(&self) -> ProducerId {
        self.shared.id
    }

    /// Returns the connected consumers.
    pub fn consumers(&self) -> Vec<ConsumerInfo> {
        self.shared.publication.lock().consumers().collect()
    }

    /// Returns the producer's counters.
    pub fn stats(&self) -> ProducerStats {
        self.shared.publication.lock().stats()
    }

    /// Waits until at least `count` consumers are connected. Cancel safe.
    ///
    /// # Errors
    ///
    /// The producer is closed.
    pub async fn wait_for_consumers(&self, count: usize) -> Result<(), SendError> {
        self.wait_until(|consumers| consumers.len() >= count).await
    }

    /// Waits until `condition` holds for the connected consumers. Cancel safe.
    ///
    /// The condition is also checked when the catalog changes, so it can look up a peer's tags.
    ///
    /// # Errors
    ///
    /// The producer is closed.
    pub async fn wait_until(
        &self,
        mut condition: impl FnMut(&[ConsumerInfo]) -> bool,
    ) -> Result<(), SendError> {
        let publication = &self.shared.publication;
        until(&publication.changed, || {
            if publication.closing.is_cancelled() {
                return Some(Err(SendError::Closed));
            }
            condition(&self.consumers()).then_some(Ok(()))
        })
        .await
    }

    /// Waits until every peer that the catalog lists as a consumer is connected, for at most
    /// [`STREAM_CONNECT_GRACE`](crate::limits::STREAM_CONNECT_GRACE). Cancel safe.
    ///
    /// Returns the peers that did not connect. They are unreachable, or require other tags.
    pub async fn wait_for_known_consumers(&self) -> Vec<PeerId> {
        let publication = &self.shared.publication;
        publication.wait_for_listed_consumers().await;
        publication.missing_consumers().into_iter().collect()
    }

    /// Waits until each item sent so far is in the queue of every consumer that selects it.
    ///
    /// Starts with [`wait_for_known_consumers`](Self::wait_for_known_consumers), and succeeds if
    /// there is no consumer. A stalled consumer delays it without limit. Cancel safe.
    ///
    /// # Errors
    ///
    /// [`SendError::Unacknowledged`] if a consumer was lost since the last call, before it had
    /// acknowledged its items.
    pub async fn delivered(&self) -> Result<(), SendError> {
        self.shared.delivered().await
    }

    /// Refuses further items from all clones, waits as [`delivered`](Self::delivered) does, and
    /// withdraws the producer.
    ///
    /// # Errors
    ///
    /// As for [`delivered`](Self::delivered).
    pub async fn close(&self) -> Result<(), SendError> {
        Arc::clone(&self.shared).close().await
    }
}

impl<T: Serialize + DeserializeOwned> Sink<T> for Producer<T> {
    type Error = SendError;

    fn poll_ready(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<(), SendError>> {
        let Self { shared, ready, .. } = self.get_mut();
        let budget = ready!(coop::poll_proceed(cx));
        let now = shared.readiness(&mut shared.publication.lock());
        let result = match now {
            Some(result) => result,
            None => {
                let wait = ready.get_or_insert_with(|| Box::pin(Arc::clone(shared).ready()));
                ready!(wait.as_mut().poll(cx))
            }
        };
        *ready = None;
        budget.made_progress();
        Poll::Ready(result)
    }

    fn start_send(self: Pin<&mut Self>, item: T) -> Result<(), SendError> {
        let item = encode("", &item)?;
        let queue = self.shared.publication.lock();
        if self.shared.publication.closing.is_cancelled() {
            return Err(SendError::Closed);
        }
        self.shared.push(queue, item);
        Ok(())
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Result<(), SendError>> {
        Poll::Ready(Ok(()))
    }

    fn poll_close(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<(), SendError>> {
        let Self { shared, closed, .. } = self.get_mut();
        let wait = closed.get_or_insert_with(|| Box::pin(Arc::clone(shared).close()));
        let result = ready!(wait.as_mut().poll(cx));
        *closed = None;
        Poll::Ready(result)
    }
}

impl<T> Clone for Producer<T> {
    fn clone(&self) -> Self {
        Self::new(Arc::clone(&self.shared))
    }
}

impl<T> fmt::Debug for Producer<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Producer")
            .field("name", &self.shared.publication.name)
            .field("id", &self.shared.id)
            .finish_non_exhaustive()
    }
}
