//! The producer's side of the network protocol: lists producers and serves subscriptions.

use std::{collections::BTreeMap, sync::Arc};

use bytes::{BufMut, Bytes};
use quorate_core::PeerId;
use quorate_net::mesh::{Protocol, RecvStream, SendStream};
use tokio::{sync::watch, time::timeout};

use super::{
    publication::Publication,
    random_id,
    send_queue::{Next, Session},
    until,
    wire::{self, Feedback, REQUEST_FRAME, Reply, Request, SessionError, Subscribe},
};
use crate::{
    Mesh,
    catalog::Offer,
    limits::{STREAM_PRODUCERS, STREAM_REQUEST_TIMEOUT},
    mesh::{Incoming, Service},
};

/// The producers of one peer, by id.
#[derive(Default, Debug)]
pub(super) struct Producers(watch::Sender<BTreeMap<u64, Arc<Publication>>>);

/// Keeps a producer reachable and in the catalog. Dropping it finishes the producer.
pub(super) struct Registration {
    producers: Arc<Producers>,
    publication: Arc<Publication>,
    pub(super) id: u64,
    _offer: Offer,
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.publication.finish();
        self.producers.0.send_modify(|all| {
            all.remove(&self.id);
        });
    }
}

impl Service for Producers {
    const PROTOCOL: Protocol = Protocol::Streams;

    async fn accept(self: Arc<Self>, mesh: Mesh, incoming: Incoming) {
        let peer = incoming.peer;
        if let Err(error) = self.serve(&mesh, incoming).await {
            tracing::debug!(%peer, %error, "a session with a consumer ended");
        }
    }
}

impl Producers {
    pub(super) fn register(
        self: Arc<Self>,
        publication: Arc<Publication>,
        offer: Offer,
    ) -> Registration {
        let id = random_id();
        self.0.send_modify(|all| {
            all.insert(id, Arc::clone(&publication));
        });
        Registration {
            producers: self,
            publication,
            id,
            _offer: offer,
        }
    }

    async fn serve(&self, mesh: &Mesh, incoming: Incoming) -> Result<(), SessionError> {
        let (peer, mut send, mut recv) = (incoming.peer, incoming.send, incoming.recv);
        let first = timeout(STREAM_REQUEST_TIMEOUT, recv.read_frame(REQUEST_FRAME)).await;
        let Some(frame) = first.unwrap_or(Ok(None))? else {
            return Ok(());
        };
        match wire::decode(&frame)?.0 {
            Request::List { name } => self.list(&name, &mut send).await?,
            Request::Subscribe(request) => {
                let _delay = mesh.delay_close();
                let publication = self.0.borrow().get(&request.producer).cloned();
                match publication {
                    Some(it) => subscription(&it, peer, &request, &mut send, &mut recv).await?,
                    None => send.write_frame(wire::encode(&Reply::Gone)).await?,
                }
                // The last frame counts the missed items, and must arrive before the mesh closes.
                send.finish();
                send.stopped().await.unwrap_or_default();
            }
        }
        send.finish();
        Ok(())
    }

    async fn list(&self, name: &str, send: &mut SendStream) -> Result<(), SessionError> {
        let mut producers = self.0.subscribe();
        let mut listed = Vec::new();
        loop {
            let current: Vec<(u64, u64)> = (producers.borrow_and_update().iter())
                .filter(|(_, it)| it.name == name)
                .map(|(id, it)| (*id, it.started.elapsed().as_micros() as u64))
                .take(STREAM_PRODUCERS)
                .collect();
            let ids: Vec<u64> = current.iter().map(|(id, _)| *id).collect();
            if ids != listed {
                listed = ids;
                let reply = wire::encode(&Reply::Producers(current));
                send.write_frame(reply).await?;
            }
            tokio::select! {
                Ok(()) = producers.changed() => {}
                _ = send.stopped() => return Ok(()),
            }
        }
    }
}

/// Serves one subscription, which waits until its peer meets the requirement and there is a place.
async fn subscription(
    publication: &Publication,
    peer: PeerId,
    request: &Subscribe,
    send: &mut SendStream,
    recv: &mut RecvStream,
) -> Result<(), SessionError> {
    let mut was_excluded = false;
    let admission = until(&publication.changed, || {
        let record = publication.catalog.get(peer);
        let is_admitted = match &record {
            Some(record) => publication.admits(record),
            None => publication.requirement.is_none(),
        };
        // A record that does not list the consumer yet may also lack its latest tags.
        let current = record.filter(|it| it.subscriptions().contains(&publication.name));
        was_excluded |= current.is_some_and(|it| publication.excludes(&it));
        let mut queue = publication.lock();
        if queue.is_finished() {
            return Some(None);
        }
        let can_start = is_admitted && queue.has_place_for(peer, request.consumer);
        can_start.then(|| Some(queue.subscribe(peer, request, was_excluded)))
    });
    let admitted = tokio::select! {
        admitted = admission => admitted.transpose()?,
        _ = recv.read_frame(REQUEST_FRAME) => return Ok(()),
    };
    let Some((session, start)) = admitted else {
        return Ok(send.write_frame(wire::encode(&Reply::Gone)).await?);
    };
    publication.sessions_changed.notify_one();
    let ended = tokio::select! {
        ended = send_items(publication, session, start, send) => ended,
        ended = read_feedback(publication, session, recv) => ended,
    };
    let now = publication.started.elapsed();
    publication.update(|queue| queue.disconnect(session, now));
    publication.sessions_changed.notify_one();
    ended
}

async fn send_items(
    publication: &Publication,
    session: Session,
    start: u64,
    send: &mut SendStream,
) -> Result<(), SessionError> {
    send.write_frame(wire::encode(&Reply::Accepted(start)))
        .await?;
    loop {
        let next = until(&publication.sendable, || {
            match publication.lock().next(session) {
                Next::Send(reply, records, tail) => Some(Some((reply, records, tail))),
                Next::Stop => Some(None),
                Next::Wait => None,
            }
        });
        let Some((reply, records, tail)) = next.await else {
            return Ok(());
        };
        let reply = wire::encode(&reply);
        let mut head = Vec::with_capacity(size_of::<u32>() + reply.len());
        head.put_u32((reply.len() + records.len() + tail.len()) as u32);
        head.put_slice(&reply);
        let mut chunks = vec![Bytes::from(head), records.into(), tail];
        chunks.retain(|chunk| !chunk.is_empty());
        send.write_chunks(&mut chunks).await?;
    }
}

async fn read_feedback(
    publication: &Publication,
    session: Session,
    recv: &mut RecvStream,
) -> Result<(), SessionError> {
    while let Some(frame) = recv.read_frame(REQUEST_FRAME).await? {
        match wire::decode(&frame)?.0 {
            Feedback::Ack { position, credit } => {
                publication.update(|queue| queue.acknowledge(session, position, credit));
            }
            Feedback::Unsubscribe => {
                publication.update(|queue| queue.unsubscribe(session));
                break;
            }
        }
    }
    Ok(())
}
