//! Serves committed entries to applications that recover from history.
//!
//! These methods only read the [`Peer`], so serving cannot affect consensus. A request is sent and
//! answered only on a link on which the other side has proven the group's key and has announced
//! [`Capabilities::LOG_FETCH`].

use std::time::Duration;

use super::Peer;
use crate::{
    id::{GroupId, LinkId, PeerId},
    limits,
    time::Time,
    wire::{Capabilities, LogReply, LogRequest},
};

/// The rate limit on what one process serves: [`limits::LOG_FETCH_RATE`] over all links.
#[derive(Clone, Copy, Debug, Default)]
pub struct LogFetchLimiter {
    /// The start of the current window.
    since: Time,
    /// The bytes served in that window, including the excess of the previous window.
    pub(crate) spent: usize,
}

/// Short windows keep a burst, and so the delay of the driver's other work, small.
const WINDOWS_PER_SECOND: usize = 20;
const WINDOW: Duration = Duration::from_millis(1_000 / WINDOWS_PER_SECOND as u64);
const WINDOW_BYTES: usize = limits::LOG_FETCH_RATE / WINDOWS_PER_SECOND;

impl LogFetchLimiter {
    fn admits(&mut self, now: Time) -> bool {
        if now.since(self.since) >= WINDOW {
            (self.since, self.spent) = (now, self.spent.saturating_sub(WINDOW_BYTES));
        }
        self.spent < WINDOW_BYTES
    }
}

impl Peer {
    /// Returns the link on which `peer` accepts a [`LogRequest`] for `group`, if there is one.
    pub fn log_fetch_link(&self, peer: PeerId, group: GroupId) -> Option<LinkId> {
        let link = self.links.route_of(peer)?;
        self.allows_log_fetch(link, group).then_some(link)
    }

    /// Answers a request from another peer. Returns `None` if the link may not read the group.
    ///
    /// `queued` returns the number of bytes that wait to be sent on the link.
    pub fn serve_log(
        &self,
        now: Time,
        link: LinkId,
        request: &LogRequest,
        limiter: &mut LogFetchLimiter,
        queued: impl FnOnce() -> usize,
    ) -> Option<LogReply> {
        if !self.allows_log_fetch(link, request.group) {
            return None;
        }
        if !limiter.admits(now) || queued() > limits::LOG_FETCH_QUEUE {
            return Some(LogReply::Busy);
        }
        let (reply, bytes) = self.log_reply(request);
        limiter.spent += bytes;
        Some(reply)
    }

    /// Answers a request from this process, without a rate limit.
    pub fn read_log(&self, request: &LogRequest) -> LogReply {
        self.log_reply(request).0
    }

    fn allows_log_fetch(&self, link: LinkId, group: GroupId) -> bool {
        self.links.get(link).is_some_and(|link| {
            link.capabilities.contains(Capabilities::LOG_FETCH)
                && link.proven.contains(&group)
                && !link.is_barred()
        })
    }

    /// Returns the reply, and the size of the entries that were read for it.
    fn log_reply(&self, request: &LogRequest) -> (LogReply, usize) {
        let view = self.view(request.group);
        let view = view.filter(|it| it.genesis == Some(request.genesis) && it.poisoned.is_none());
        let Some(view) = view else {
            return (LogReply::OtherHistory, 0);
        };
        if request.after < view.base.index {
            return (LogReply::Compacted(view.base.index), 0);
        }
        // An applied entry is committed, and is known to be the leader's.
        let last = request.last.min(view.applied.index).min(view.last.index);
        let Some(previous) = view.term_at(request.after).filter(|_| request.after < last) else {
            return (LogReply::Behind, 0);
        };
        let offset = request.after.since(view.base.index) as usize;
        let count = last.since(request.after).min(limits::APPEND_ENTRIES as u64) as usize;
        let entries = view.entries.slice(offset, count, limits::APPEND_BYTES);
        let bytes = entries.bytes();
        let reply = match request.hash_only {
            false => LogReply::Entries { previous, entries },
            true if entries.len() as u64 == request.last.since(request.after) => {
                LogReply::Hash(LogReply::hash_of(previous, &entries))
            }
            true => LogReply::Behind,
        };
        (reply, bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limiter_holds_the_rate_whatever_the_size_of_replies() {
        for reply in [10_000, limits::APPEND_BYTES, limits::ENTRIES_FRAME] {
            let (mut limiter, mut served) = (LogFetchLimiter::default(), 0);
            for millis in 0..10_000 {
                while limiter.admits(Time::default().after(Duration::from_millis(millis))) {
                    limiter.spent += reply;
                    served += reply;
                }
            }
            assert!(served.abs_diff(10 * limits::LOG_FETCH_RATE) <= reply + 200);
        }
    }
}
