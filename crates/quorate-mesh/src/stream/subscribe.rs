//! The consumer's side of the network protocol.
//!
//! One task follows the catalog. It runs one task per peer that offers the stream, which asks for
//! that peer's producers and runs one session after another with each of them.

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use futures::task::AtomicWaker;
use quorate_core::PeerId;
use quorate_env::unstable::Locked as _;
use quorate_net::mesh::{Protocol, RecvStream, SendStream};
use tokio::{
    sync::{Notify, mpsc},
    task::JoinSet,
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;

use super::{
    inbox::{Batch, Inbox},
    random_id,
    stats::ProducerId,
    wire::{
        self, Feedback, LIST_FRAME, REPLY_FRAME, Reply, Request, SessionError, Start, Subscribe,
        Violation,
    },
};
use crate::{Mesh, PeerFilter, catalog::Offer, limits::STREAM_PRODUCERS};

const FIRST_BACKOFF: Duration = Duration::from_millis(20);
const MAX_BACKOFF: Duration = Duration::from_secs(1);

/// How long a closing consumer waits for a producer to confirm.
const UNSUBSCRIBE_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct Options {
    pub(super) filters: Vec<String>,
    pub(super) requirement: PeerFilter,
    pub(super) replay: bool,
    pub(super) queue_bytes: usize,
}

pub(super) struct State {
    pub(super) inbox: Inbox,
    /// Wakes the session of a producer when it has something to acknowledge.
    sessions: BTreeMap<ProducerId, Arc<Notify>>,
    has_ended: bool,
}

/// What a consumer's handle and tasks share.
pub(super) struct Subscriber {
    pub(super) name: String,
    mesh: Mesh,
    id: u64,
    options: Options,
    opened: Instant,
    state: Mutex<State>,
    pub(super) reader: AtomicWaker,
    /// Wakes the handle when the connected producers or the catalog change.
    pub(super) changed: Notify,
    session_ended: Notify,
    pub(super) closing: CancellationToken,
}

/// Ends the consumer's stream when its task ends or is dropped with the mesh.
struct Running(Arc<Subscriber>);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.lock().has_ended = true;
        self.0.reader.wake();
        self.0.changed.notify_waiters();
    }
}

impl Subscriber {
    pub(super) fn start(mesh: &Mesh, name: &str, options: Options, offer: Offer) -> Arc<Self> {
        let subscriber = Arc::new(Self {
            name: name.to_owned(),
            mesh: mesh.clone(),
            id: random_id(),
            opened: Instant::now(),
            state: Mutex::new(State {
                inbox: Inbox::new(options.queue_bytes),
                sessions: BTreeMap::new(),
                has_ended: false,
            }),
            options,
            reader: AtomicWaker::new(),
            changed: Notify::new(),
            session_ended: Notify::new(),
            closing: mesh.closing(),
        });
        let (running, delay) = (Running(Arc::clone(&subscriber)), mesh.delay_close());
        mesh.spawn(async move {
            running.0.follow_catalog(offer).await;
            drop((running, delay));
        });
        subscriber
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.locked()
    }

    pub(super) fn has_ended(&self) -> bool {
        self.lock().has_ended
    }

    /// Takes the oldest batch, and has its session announce the credit.
    pub(super) fn pop(&self) -> Option<Batch> {
        let mut state = self.lock();
        let batch = state.inbox.pop()?;
        if let Some(session) = state.sessions.get(&batch.producer) {
            session.notify_one();
        }
        Some(batch)
    }

    async fn follow_catalog(self: &Arc<Self>, offer: Offer) {
        let mut catalog = self.mesh.catalog().watch();
        let mut tasks = JoinSet::new();
        let mut followed: BTreeMap<PeerId, CancellationToken> = BTreeMap::new();
        let mut excluded = BTreeSet::new();
        while !self.closing.is_cancelled() {
            let snapshot = catalog.borrow_and_update().clone();
            let offers = (snapshot.iter()).filter(|peer| peer.streams().contains(&self.name));
            let requirement = &self.options.requirement;
            let offers: BTreeMap<PeerId, bool> = offers
                .filter_map(|peer| Some((peer.id(), requirement.decide(peer)?)))
                .collect();
            // A session outlives its peer's record, which can expire while the connection works.
            let connected: BTreeSet<_> = self.lock().inbox.producers().map(|it| it.peer).collect();
            for (peer, stop) in &followed {
                if !offers
                    .get(peer)
                    .copied()
                    .unwrap_or(connected.contains(peer))
                {
                    stop.cancel();
                }
            }
            excluded.retain(|peer| offers.contains_key(peer));
            for (&peer, &is_admitted) in &offers {
                if !is_admitted {
                    excluded.insert(peer);
                } else if let Entry::Vacant(entry) = followed.entry(peer) {
                    let mut since = self.opened;
                    if excluded.remove(&peer) {
                        self.lock().inbox.exclude(peer);
                        since = Instant::now();
                    }
                    let stop = entry.insert(self.closing.child_token()).clone();
                    tasks.spawn(Arc::clone(self).follow_peer(peer, since, stop));
                }
            }
            self.changed.notify_waiters();
            tokio::select! {
                Ok(()) = catalog.changed() => {}
                Some(Ok(peer)) = tasks.join_next() => drop(followed.remove(&peer)),
                () = self.session_ended.notified() => {}
                () = self.closing.cancelled() => {}
            }
        }
        drop(offer);
        while tasks.join_next().await.is_some() {}
    }

    /// Receives the items that the producers of `peer` send after `since`, until `stop`.
    async fn follow_peer(
        self: Arc<Self>,
        peer: PeerId,
        since: Instant,
        stop: CancellationToken,
    ) -> PeerId {
        let (found, mut listed) = mpsc::channel(1);
        let mut tasks = JoinSet::new();
        let mut followed = BTreeSet::new();
        let list = async {
            let mut backoff = FIRST_BACKOFF;
            loop {
                if let Err(error) = self.list(peer, since, &found, &mut backoff).await {
                    tracing::debug!(%peer, stream = self.name, %error, "cannot list producers");
                }
                wait(&mut backoff).await;
            }
        };
        let follow = async {
            loop {
                tokio::select! {
                    Some((producer, first)) = listed.recv() => {
                        if followed.len() < STREAM_PRODUCERS && followed.insert(producer) {
                            let this = Arc::clone(&self);
                            tasks.spawn(this.follow_producer(producer, first, stop.clone()));
                        }
                    }
                    Some(Ok(producer)) = tasks.join_next() => drop(followed.remove(&producer)),
                }
            }
        };
        stop.run_until_cancelled(futures::future::join(list, follow))
            .await;
        while tasks.join_next().await.is_some() {}
        peer
    }

    async fn request(
        &self,
        peer: PeerId,
        request: &Request,
    ) -> Result<(SendStream, RecvStream), SessionError> {
        let connection = self.mesh.connect(peer, Protocol::Streams).await?;
        let (mut send, recv) = connection.open_bi().await?;
        send.write_frame(wire::encode(request)).await?;
        Ok((send, recv))
    }

    /// Passes the producers of `peer` to `found`, each with its start, until the connection ends.
    async fn list(
        &self,
        peer: PeerId,
        since: Instant,
        found: &mpsc::Sender<(ProducerId, Start)>,
        backoff: &mut Duration,
    ) -> Result<(), SessionError> {
        let name = self.name.clone();
        let (_send, mut recv) = self.request(peer, &Request::List { name }).await?;
        while let Some(frame) = recv.read_frame(LIST_FRAME).await? {
            let (Reply::Producers(producers), _) = wire::decode(&frame)? else {
                return Err(Violation("expected a list of producers").into());
            };
            *backoff = FIRST_BACKOFF;
            // The producer read its clock before now, so the result is never later than `since`.
            let age = since.elapsed().as_micros() as u64;
            for (instance, clock) in producers {
                let first = Start::Since {
                    micros: clock.saturating_sub(age),
                    replay: self.options.replay,
                };
                let producer = ProducerId { peer, instance };
                found.send((producer, first)).await.unwrap_or_default();
            }
        }
        Ok(())
    }

    /// Runs sessions with a producer until it is gone, or until `stop`.
    async fn follow_producer(
        self: Arc<Self>,
        producer: ProducerId,
        first: Start,
        stop: CancellationToken,
    ) -> ProducerId {
        let mut backoff = FIRST_BACKOFF;
        while !stop.is_cancelled() {
            let subscription = self.lock().inbox.subscribe(producer, first);
            if let Some((start, credit)) = subscription {
                let request = Request::Subscribe(Subscribe {
                    producer: producer.instance,
                    consumer: self.id,
                    filters: self.options.filters.join(" "),
                    start,
                    credit,
                });
                match self.session(producer, &request, &stop).await {
                    Ok(()) => backoff = FIRST_BACKOFF,
                    Err(error) => tracing::debug!(%producer, %error, "a stream session ended"),
                }
                let mut state = self.lock();
                state.sessions.remove(&producer);
                self.session_ended.notify_one();
                if !state.inbox.disconnect(producer) {
                    break;
                }
            }
            stop.run_until_cancelled(wait(&mut backoff)).await;
        }
        producer
    }

    async fn session(
        &self,
        producer: ProducerId,
        request: &Request,
        stop: &CancellationToken,
    ) -> Result<(), SessionError> {
        let opened = stop.run_until_cancelled(self.request(producer.peer, request));
        let Some((mut send, mut recv)) = opened.await.transpose()? else {
            return Ok(());
        };
        let wake = Arc::new(Notify::new());
        self.lock().sessions.insert(producer, Arc::clone(&wake));
        let read = async {
            let mut is_first = true;
            while let Some(frame) = recv.read_frame(REPLY_FRAME).await? {
                let continues = self.lock().inbox.receive(producer, &frame)?;
                self.reader.wake();
                wake.notify_one();
                if std::mem::take(&mut is_first) {
                    self.changed.notify_waiters();
                }
                if !continues {
                    break;
                }
            }
            Ok(())
        };
        let write = async {
            // A write fails once the producer has closed, while its last frames are still unread.
            let written = self.send_feedback(producer, &mut send, &wake, stop).await;
            written.unwrap_or_default();
            std::future::pending().await
        };
        let give_up = async {
            stop.cancelled().await;
            sleep(UNSUBSCRIBE_TIMEOUT).await;
        };
        tokio::select! {
            ended = read => ended,
            ended = write => ended,
            () = give_up => Ok(()),
        }
    }

    async fn send_feedback(
        &self,
        producer: ProducerId,
        send: &mut SendStream,
        wake: &Notify,
        stop: &CancellationToken,
    ) -> Result<(), SessionError> {
        while stop.run_until_cancelled(wake.notified()).await.is_some() {
            let feedback = self.lock().inbox.feedback(producer);
            if let Some(feedback) = feedback {
                send.write_frame(wire::encode(&feedback)).await?;
            }
        }
        let last = wire::encode(&Feedback::Unsubscribe);
        Ok(send.write_frame(last).await?)
    }
}

async fn wait(backoff: &mut Duration) {
    sleep(*backoff).await;
    *backoff = MAX_BACKOFF.min(*backoff * 2);
}
