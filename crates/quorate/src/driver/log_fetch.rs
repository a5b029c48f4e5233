//! Sends and answers requests for committed entries, for recovery from history.
//!
//! The core decides who may read and what is returned. This module only matches replies to
//! requests. Timeouts and retries belong to the requester.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use quorate_core::{
    CloseCode, LinkId, PeerInput, Time,
    peer::LogFetchLimiter,
    wire::{Capabilities, LogFetch, LogReply},
};
use tokio::sync::{Notify, oneshot};

use crate::{
    driver::Driver,
    limits::PENDING_LOG_FETCHES,
    mailbox::log_fetch::{FetchLog, Fetched},
};

/// The requests that wait for another peer's reply, and the limit on serving.
#[derive(Debug, Default)]
pub(super) struct LogFetches {
    pending: BTreeMap<(LinkId, u64), (oneshot::Sender<Fetched>, Arc<Notify>)>,
    last_id: u64,
    limiter: LogFetchLimiter,
}

impl LogFetches {
    /// Fails the requests that were sent on `link`.
    pub(super) fn link_down(&mut self, link: LinkId) {
        self.pending.retain(|(sent_on, _), _| *sent_on != link);
    }

    /// Tells the requests on `link` that bulk data is arriving there.
    pub(super) fn on_arriving(&self, link: LinkId) {
        for (_, (_, arriving)) in self.pending.range((link, 0)..=(link, u64::MAX)) {
            arriving.notify_one();
        }
    }
}

impl Driver {
    /// Answers a request for the local log, or sends the request to its peer.
    pub(super) fn fetch_log(&mut self, fetch: FetchLog) {
        let FetchLog {
            peer,
            request,
            reply,
            arriving,
        } = fetch;
        if peer == self.shared.peer {
            return drop(reply.send(Fetched::Reply(self.peer.read_log(&request))));
        }
        let Some(link) = self.peer.log_fetch_link(peer, request.group) else {
            let announced = self.peer.capabilities(peer);
            if announced.is_some_and(|all| !all.contains(Capabilities::LOG_FETCH)) {
                drop(reply.send(Fetched::Unsupported));
            } else if (self.peer.view(request.group)).is_some_and(|it| it.is_idle_member(peer)) {
                let group = request.group;
                self.step(self.now, PeerInput::Connect { group, peer });
                drop(reply.send(Fetched::Reply(LogReply::Busy)));
            }
            return;
        };
        let fetches = &mut self.log_fetches;
        fetches.pending.retain(|_, (reply, _)| !reply.is_closed());
        if fetches.pending.len() >= PENDING_LOG_FETCHES {
            return drop(reply.send(Fetched::Reply(LogReply::Busy)));
        }
        fetches.last_id += 1;
        let (lane, frame) = LogFetch::Request(fetches.last_id, request).encode();
        if self.transport.send(link, lane, frame).is_ok() {
            fetches
                .pending
                .insert((link, fetches.last_id), (reply, arriving));
        }
    }

    /// Handles a frame for which [`LogFetch::is_frame`] is true.
    pub(super) fn on_log_frame(&mut self, now: Time, link: LinkId, frame: &Bytes) {
        match LogFetch::decode(frame) {
            Ok(LogFetch::Request(id, request)) => {
                let queued = || {
                    let mut links = self.transport.link_stats().into_iter();
                    links.find(|it| it.link == link).map_or(0, |it| it.queued)
                };
                let limiter = &mut self.log_fetches.limiter;
                if let Some(reply) = self.peer.serve_log(now, link, &request, limiter, queued) {
                    let (lane, frame) = LogFetch::Reply(id, reply).encode();
                    // A link that refuses a frame is going down, which arrives as an event.
                    self.transport.send(link, lane, frame).unwrap_or_default();
                }
            }
            Ok(LogFetch::Reply(id, reply)) => {
                if let Some((requester, _)) = self.log_fetches.pending.remove(&(link, id)) {
                    drop(requester.send(Fetched::Reply(reply)));
                }
            }
            Ok(_) => {}
            Err(_) => {
                let code = CloseCode::BadFrame;
                self.transport.close(link, code, code.reason());
            }
        }
    }
}
