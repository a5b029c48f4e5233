//! Sends and answers requests for committed entries, for recovery from history.
//!
//! The core decides who may read and what is returned. This module matches replies to requests,
//! and reads the entries that the core has evicted. Timeouts and retries belong to the requester.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use quorate_core::{
    CloseCode, Entries, LinkId, PeerInput, Time,
    limits::{APPEND_BYTES, APPEND_ENTRIES},
    peer::LogFetchLimiter,
    unstable::{note_served, readable_base},
    wire::{Capabilities, LogFetch, LogReply, LogRequest},
};
use tokio::sync::{Notify, oneshot};

use crate::{
    driver::{Driver, checkpoint::task::Outcome},
    limits::{PENDING_LOG_FETCHES, SERVED_LOG_READS},
    mailbox::log_fetch::{FetchLog, Fetched},
    model::log_segment::{ReadLimit, Segment},
};

/// The requests that wait for another peer's reply, and the limit on serving.
#[derive(Debug, Default)]
pub(super) struct LogFetches {
    pending: BTreeMap<(LinkId, u64), (oneshot::Sender<Fetched>, Arc<Notify>)>,
    last_id: u64,
    limiter: LogFetchLimiter,
    /// The requests of other peers that wait for the disk.
    reading: usize,
}

/// The reply to another peer's request for evicted entries.
#[derive(Debug)]
pub(super) struct Served {
    link: LinkId,
    id: u64,
    request: LogRequest,
    reply: LogReply,
}

enum Located {
    Answered(LogReply),
    Evicted(Segment),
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
            self.hosts.activate(&[request.group]);
            let answer = move |found| drop(reply.send(Fetched::Reply(found)));
            match self.locate(&request, self.peer.read_log(&request)) {
                Located::Answered(found) => answer(found),
                Located::Evicted(log) => {
                    tokio::spawn(async move { answer(read(log, request).await) });
                }
            }
            return;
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

    /// Completes the core's reply to `request`, which takes evicted entries for compacted.
    fn locate(&self, request: &LogRequest, reply: LogReply) -> Located {
        let group = self
            .hosts
            .get(&request.group)
            .zip(self.peer.view(request.group));
        let (LogReply::Compacted(_), Some((host, view))) = (&reply, group) else {
            return Located::Answered(reply);
        };
        let base = readable_base(&view).index;
        if request.after < base {
            return Located::Answered(LogReply::Compacted(base));
        }
        Located::Evicted(host.log_after(&view, request.after))
    }

    /// Returns the core's reply to another peer, or `None` if the link may not read the group.
    fn admit(&mut self, now: Time, link: LinkId, request: &LogRequest) -> Option<LogReply> {
        let queued = || {
            let mut links = self.transport.link_stats().into_iter();
            links
                .find(|stats| stats.link == link)
                .map_or(0, |stats| stats.queued)
        };
        self.peer
            .serve_log(now, link, request, &mut self.log_fetches.limiter, queued)
    }

    fn serve(&mut self, now: Time, link: LinkId, id: u64, request: LogRequest) {
        let Some(reply) = self.admit(now, link, &request) else {
            return;
        };
        match (self.locate(&request, reply), self.hosts.get(&request.group)) {
            (Located::Answered(reply), _) => self.send_reply(link, id, reply),
            (Located::Evicted(log), Some(host)) if self.log_fetches.reading < SERVED_LOG_READS => {
                self.log_fetches.reading += 1;
                host.report(async move {
                    let reply = read(log, request).await;
                    Outcome::Served(Box::new(Served {
                        link,
                        id,
                        request,
                        reply,
                    }))
                });
            }
            (Located::Evicted(_), _) => self.send_reply(link, id, LogReply::Busy),
        }
    }

    pub(super) fn finish_serving(&mut self, served: Served) {
        self.log_fetches.reading -= 1;
        // The read may have failed, which the core learns from an active host.
        self.hosts.activate(&[served.request.group]);
        // The peer may have been revoked during the read.
        if self
            .admit(self.now.time, served.link, &served.request)
            .is_some()
        {
            note_served(&mut self.log_fetches.limiter, APPEND_BYTES);
            self.send_reply(served.link, served.id, served.reply);
        }
    }

    fn send_reply(&self, link: LinkId, id: u64, reply: LogReply) {
        let (lane, frame) = LogFetch::Reply(id, reply).encode();
        // A link that refuses a frame is going down, which arrives as an event.
        self.transport.send(link, lane, frame).unwrap_or_default();
    }

    /// Handles a frame for which [`LogFetch::is_frame`] is true.
    pub(super) fn on_log_frame(&mut self, now: Time, link: LinkId, frame: &Bytes) {
        match LogFetch::decode(frame) {
            Ok(LogFetch::Request(id, request)) => self.serve(now, link, id, request),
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

/// Answers a request as the core would if it had the entries.
async fn read(mut log: Segment, request: LogRequest) -> LogReply {
    let wanted = request.last.since(request.after);
    let limit = ReadLimit {
        entries: wanted.min(APPEND_ENTRIES as u64),
        bytes: APPEND_BYTES,
    };
    let Some(slice) = log.read(request.after, limit).await else {
        return LogReply::Behind;
    };
    let (previous, entries) = (slice.previous, Entries::from(slice.entries));
    if !request.hash_only {
        LogReply::Entries { previous, entries }
    } else if entries.len() as u64 == wanted {
        LogReply::Hash(LogReply::hash_of(previous, &entries))
    } else {
        LogReply::Behind
    }
}
