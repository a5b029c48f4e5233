//! Runs one call: executes the steps that [`Failover`] decides, and reads the handler's messages.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use quorate_core::PeerId;
use quorate_net::mesh::{Protocol, StreamError, UNAVAILABLE};
use tokio::time::{Instant, sleep_until, timeout_at};

use super::{
    error::{CallError, UnavailableCause, UnknownCause},
    failover::{Failover, Setback, Step},
    message::{self, Answer, Call, FRAME, Fault, Refusal, ToCaller, ToHandler},
    pool::{Attempt, Channel, Pool},
};
use crate::{CatalogSnapshot, Mesh, PeerFilter, PeerInfo, limits::CALL_WINDOW};

/// The handlers that a caller may use.
#[derive(Clone)]
pub(super) struct Route {
    pub(super) mesh: Mesh,
    pub(super) pool: Arc<Pool>,
    pub(super) function: Arc<str>,
    pub(super) idempotent: bool,
    pub(super) filter: PeerFilter,
}

/// One encoded call.
#[derive(Clone)]
pub(super) struct Request {
    pub(super) payload: Bytes,
    pub(super) deadline: Instant,
    pub(super) accepts_stream: bool,
    /// The only handler to ask. The call ends if that peer stops offering the function.
    pub(super) only: Option<PeerId>,
}

/// A message of a handler that has accepted a call.
pub(super) enum Message {
    Reply(Bytes),
    End,
    Error(Bytes),
    Panicked(String),
    Unusable(String),
}

impl Route {
    /// Returns the peers that offer the function and meet the requirements.
    pub(super) fn handlers<'a>(&self, catalog: &'a CatalogSnapshot) -> Vec<&'a PeerInfo> {
        let offering = catalog.iter().filter(|info| self.is_offered_by(info));
        offering.filter(|info| self.filter.matches(info)).collect()
    }

    /// Explains why [`Self::handlers`] is empty.
    pub(super) fn absence(&self, catalog: &CatalogSnapshot) -> UnavailableCause {
        if self.mesh.is_closed() {
            UnavailableCause::Closed
        } else if catalog.iter().any(|info| self.is_offered_by(info)) {
            UnavailableCause::NoMatch
        } else {
            UnavailableCause::NoHandler
        }
    }

    fn is_offered_by(&self, info: &PeerInfo) -> bool {
        info.functions().contains(&*self.function)
    }

    /// Tries handlers until one answers, and returns its first message.
    pub(super) async fn start<E>(
        &self,
        request: &Request,
    ) -> Result<(Exchange, Message), CallError<E>> {
        let mut failover = Failover::new(self.idempotent, request.deadline);
        let mut changes = self.mesh.catalog().watch();
        loop {
            let dialed = self.pool.dialed.notified();
            let (now, catalog) = (Instant::now(), changes.borrow_and_update().clone());
            if self.mesh.is_closed() {
                return Err(failover.error(&[], UnavailableCause::Closed));
            }
            let mut handlers = self.handlers(&catalog);
            if let Some(only) = request.only {
                handlers.retain(|info| info.id() == only);
                if handlers.is_empty() {
                    return Err(failover.error(&[], UnavailableCause::Unreachable));
                }
            }
            let candidates = self.pool.rank(now, &catalog, &handlers);
            match failover.next(now, &candidates) {
                Step::Send(peer, queue) => match self.attempt(peer, queue, request).await {
                    Ok(answered) => return Ok(answered),
                    Err(setback) => failover.record(Instant::now(), peer, setback),
                },
                Step::Dial(peer) => {
                    for candidate in candidates.iter().filter(|it| it.peer == peer) {
                        self.pool.dial(&self.mesh, now, candidate);
                    }
                }
                Step::Wait(until) => tokio::select! {
                    () = sleep_until(until) => {}
                    () = dialed => {}
                    _ = changes.changed() => {}
                    () = self.mesh.closed() => {}
                },
                Step::GiveUp => return Err(failover.error(&candidates, self.absence(&catalog))),
            }
        }
    }

    async fn attempt(
        &self,
        peer: PeerId,
        queue: Duration,
        request: &Request,
    ) -> Result<(Exchange, Message), Setback> {
        let (attempt, idle) = self.pool.attempt(peer);
        let send = async {
            let mut channel = match idle {
                Some(channel) => channel,
                None => Box::pin(self.open(peer)).await?,
            };
            let left = request.deadline.saturating_duration_since(Instant::now());
            let call = ToHandler::Call(Call {
                function: &self.function,
                timeout_us: message::micros(left),
                queue_us: message::micros(queue),
                accepts_stream: request.accepts_stream,
            });
            let frame = message::frame(call, &request.payload);
            channel.0.write_frame(frame).await.ok()?;
            Some(channel)
        };
        // A write that fails or is interrupted leaves the frame incomplete, so no closure sees it.
        let sent = timeout_at(request.deadline, send).await;
        let mut exchange = Exchange {
            channel: Some(sent.ok().flatten().ok_or(Setback::NotSent)?),
            pool: Arc::clone(&self.pool),
            attempt,
            deadline: request.deadline,
            items: 0,
        };
        let first = exchange.next().await?;
        Ok((exchange, first))
    }

    async fn open(&self, peer: PeerId) -> Option<Channel> {
        let connection = self.mesh.connect(peer, Protocol::Functions).await.ok()?;
        connection.open_bi().await.ok()
    }
}

/// A call whose request was sent. Dropping it before the last message cancels the call.
pub(super) struct Exchange {
    /// `None` after the last message.
    channel: Option<Channel>,
    pool: Arc<Pool>,
    attempt: Attempt,
    deadline: Instant,
    items: u64,
}

impl Exchange {
    pub(super) fn peer(&self) -> PeerId {
        self.attempt.peer
    }

    /// Reads the handler's next message. Not cancel safe.
    pub(super) async fn next(&mut self) -> Result<Message, Setback> {
        let Some((send, recv)) = &mut self.channel else {
            return Ok(Message::End);
        };
        let ack = self.items > 0 && self.items.is_multiple_of(u64::from(CALL_WINDOW / 2));
        let read = async {
            if ack {
                // If the handler is gone, the read says so after the replies that did arrive.
                let ack = message::frame(ToHandler::Ack, &[]);
                send.write_frame(ack).await.unwrap_or_default();
            }
            recv.read_frame(FRAME).await
        };
        let frame = match timeout_at(self.deadline, read).await {
            Ok(Ok(Some(frame))) => frame,
            Ok(Err(StreamError::Reset(UNAVAILABLE))) => {
                return Err(Setback::Refused(Refusal::NotOffered, String::new()));
            }
            Ok(Err(error @ StreamError::TooLarge { .. })) => {
                return Ok(Message::Unusable(error.to_string()));
            }
            Ok(_) if Instant::now() < self.deadline => {
                return Err(Setback::Unknown(UnknownCause::ConnectionLost));
            }
            _ => return Err(Setback::Unknown(UnknownCause::Deadline)),
        };
        let Some((header, payload)) = message::parse::<ToCaller>(&frame) else {
            return Ok(Message::Unusable("its header is malformed".to_owned()));
        };
        if header.kind == Answer::Item {
            self.items += 1;
        } else {
            let channel = self.channel.take().filter(|_| !header.confirm);
            self.pool.finish(&self.attempt, header.load, channel);
        }
        let detail = || message::detail(&payload);
        match header.kind {
            Answer::Reply | Answer::Item => Ok(Message::Reply(payload)),
            Answer::End => Ok(Message::End),
            Answer::Error => Ok(Message::Error(payload)),
            Answer::Refused(refusal) => Err(Setback::Refused(refusal, detail())),
            Answer::Failed(Fault::Panicked) => Ok(Message::Panicked(detail())),
            Answer::Failed(Fault::Unencodable) => Ok(Message::Unusable(detail())),
            Answer::Failed(Fault::Expired) => Err(Setback::Unknown(UnknownCause::Deadline)),
            Answer::Failed(Fault::Stopped) => Err(Setback::Unknown(UnknownCause::HandlerStopped)),
        }
    }
}
