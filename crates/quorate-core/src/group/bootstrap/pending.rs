//! Client requests that arrived before this peer had a history of the group.

use crate::{
    client::{ClientOp, Reply, RequestId},
    limits,
    outbox::Outbox,
    time::Time,
};

/// Requests that wait for the group to form; each is unavailable at its deadline.
#[derive(Clone, Hash, Debug, Default)]
pub(crate) struct PendingRequests {
    requests: Vec<(RequestId, ClientOp)>,
}

impl PendingRequests {
    /// Queues a request, or answers `Busy` at the limit.
    pub(crate) fn push(&mut self, request: RequestId, op: ClientOp, out: &mut Outbox) {
        if self.requests.len() >= limits::WAITING {
            out.reply(request, Reply::Busy);
        } else {
            self.requests.push((request, op));
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    /// Removes and returns all requests.
    pub(crate) fn take(&mut self) -> Vec<(RequestId, ClientOp)> {
        std::mem::take(&mut self.requests)
    }

    /// Answers all requests with `Closed`.
    pub(crate) fn close(&mut self, out: &mut Outbox) {
        for (request, _) in self.take() {
            out.reply(request, Reply::Closed);
        }
    }

    /// Answers the requests whose deadline has passed.
    pub(crate) fn expire(&mut self, now: Time, out: &mut Outbox) {
        self.requests.retain(|(request, op)| {
            let stays = op.deadline() > now;
            if !stays {
                out.reply(*request, Reply::Unavailable);
            }
            stays
        });
    }

    /// Returns the earliest deadline.
    pub(crate) fn deadline(&self) -> Time {
        self.requests
            .iter()
            .map(|(_, op)| op.deadline())
            .min()
            .unwrap_or(Time::NEVER)
    }
}
