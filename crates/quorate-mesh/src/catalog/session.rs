//! The task of one catalog session: a connection with one stream, which both peers write to.
//!
//! A session ends gracefully when one side finishes its half and the other follows. Any other end
//! is a failure, and makes the peer a suspect.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::PeerId;
use quorate_net::{
    Address,
    mesh::{Protocol, RecvStream, SendStream, StreamError},
};
use tokio::{
    sync::{OwnedSemaphorePermit, mpsc},
    time::{Instant, sleep, sleep_until, timeout},
};
use tracing::debug;

use super::Catalog;
use crate::limits::{SESSION_LINGER, SESSION_MESSAGE_BYTES, SESSION_MESSAGE_COST, SESSION_RATE};

/// How long a dial waits for the record of a peer that gossip has named by its id alone.
const RECORD_WAIT: Duration = Duration::from_secs(2);

/// A message to send, with its share of the session's byte limit.
pub(super) type Queued = (Bytes, OwnedSemaphorePermit);

/// What a session's task reports.
#[derive(Debug)]
pub(super) enum Report {
    Message(PeerId, Bytes),
    Ended {
        peer: PeerId,
        id: u64,
        has_failed: bool,
    },
}

/// How a session gets its stream.
pub(super) enum Origin {
    /// By a dial, at these addresses in addition to the catalog's.
    Dial(Catalog, Option<Vec<Address>>),
    Accepted(Box<(SendStream, RecvStream)>),
}

pub(super) struct SessionTask {
    pub(super) peer: PeerId,
    pub(super) id: u64,
    pub(super) queue: mpsc::Receiver<Queued>,
    pub(super) reports: mpsc::Sender<Report>,
}

impl SessionTask {
    pub(super) async fn run(self, origin: Origin) {
        let Self {
            peer,
            id,
            queue,
            reports,
        } = self;
        let report_end = async |result: Result<(), String>| {
            let has_failed = result.is_err();
            if let Err(reason) = result {
                debug!(?peer, reason, "a catalog session failed");
            }
            let ended = Report::Ended {
                peer,
                id,
                has_failed,
            };
            drop(reports.send(ended).await);
        };
        let (send, recv) = match open(peer, origin).await {
            Ok(stream) => stream,
            Err(reason) => return report_end(Err(reason)).await,
        };
        // The reader reports the end, upon which the queue is closed and the writer finishes.
        let reading = async { report_end(read(peer, recv, &reports).await).await };
        let writing = async { write(send, queue).await.unwrap_or_default() };
        let (mut reading, mut writing) = (Box::pin(reading), Box::pin(writing));
        tokio::select! {
            () = &mut reading => drop(timeout(SESSION_LINGER, writing).await),
            () = &mut writing => tokio::select! {
                () = reading => {}
                () = sleep(SESSION_LINGER) => report_end(Ok(())).await,
            },
        }
    }
}

async fn open(peer: PeerId, origin: Origin) -> Result<(SendStream, RecvStream), String> {
    let (catalog, last_known) = match origin {
        Origin::Accepted(stream) => return Ok(*stream),
        Origin::Dial(catalog, last_known) => (catalog, last_known),
    };
    let known = catalog.wait_for(|_| catalog.addresses(peer).or_else(|| last_known.clone()));
    let addresses = timeout(RECORD_WAIT, known).await.ok().and_then(Result::ok);
    let transport = &catalog.0.transport;
    let dialing = transport.dial(peer, addresses.unwrap_or_default(), Protocol::Catalog);
    let connection = dialing.await.map_err(|error| error.to_string())?;
    let opened = timeout(SESSION_LINGER, connection.open_bi()).await;
    let opened = opened.map_err(|_| "the peer accepts no stream")?;
    opened.map_err(|error| error.to_string())
}

async fn read(
    peer: PeerId,
    mut recv: RecvStream,
    reports: &mpsc::Sender<Report>,
) -> Result<(), String> {
    let (mut window_end, mut bytes) = (Instant::now(), 0);
    loop {
        let frame = recv.read_frame(SESSION_MESSAGE_BYTES).await;
        let Some(frame) = frame.map_err(|error| error.to_string())? else {
            return Ok(());
        };
        if bytes >= SESSION_RATE {
            sleep_until(window_end).await;
        }
        if Instant::now() >= window_end {
            (window_end, bytes) = (Instant::now() + Duration::from_secs(1), 0);
        }
        bytes += frame.len().max(SESSION_MESSAGE_COST);
        drop(reports.send(Report::Message(peer, frame)).await);
    }
}

async fn write(mut send: SendStream, mut queue: mpsc::Receiver<Queued>) -> Result<(), StreamError> {
    while let Some((message, _permit)) = queue.recv().await {
        send.write_frame(message).await?;
    }
    send.finish();
    // The connection closes with its last stream, which would discard undelivered messages.
    send.stopped().await
}
