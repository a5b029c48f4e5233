//! The background task of a [`super::Lease`], and what it can prove about the lease.
//!
//! The group starts a TTL no earlier than the keep-alive was sent. A lease is therefore alive for a
//! TTL after the sending of each acknowledged keep-alive, measured on this peer's own clock.

use std::time::Duration;

use futures::{FutureExt, StreamExt, stream::FuturesUnordered};
use quorate_state::collections::lease::LeaseId;
use tokio::{
    sync::{oneshot, watch},
    time::{Instant, sleep_until},
};

use super::{Leases, is_transient};
use crate::limits::{LEASE_RETRY, MAX_TTL};

/// What this peer knows about a lease.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Status {
    /// The grant has not been acknowledged.
    Granting,
    /// Keep-alives prove the lease alive from `since` to `until`, without a gap.
    Granted {
        since: Instant,
        until: Instant,
    },
    /// A revocation may have been applied.
    Revoking,
    Ended,
}

impl Status {
    /// Records an acknowledged grant or keep-alive that was sent at `sent`.
    pub(super) fn renew(&mut self, sent: Instant, ttl: Duration) {
        // The margin allows the leader's clock to run 5% faster than this one.
        let (now, proven) = (Instant::now(), sent + (ttl - ttl / 20));
        let (since, until) = match *self {
            Self::Granted { since, until } if now < until => (since, until.max(proven)),
            Self::Granting | Self::Granted { .. } => (now, proven),
            Self::Revoking | Self::Ended => return,
        };
        *self = Self::Granted { since, until };
    }

    /// Returns true if the status has changed.
    pub(super) fn begin_revoking(&mut self) -> bool {
        let is_alive = *self != Self::Ended;
        if is_alive {
            *self = Self::Revoking;
        }
        is_alive
    }

    /// Returns the start and the end of the current period of validity, if there is one.
    pub(super) fn period(&self) -> Option<(Instant, Instant)> {
        match *self {
            Self::Granted { since, until } if Instant::now() < until => Some((since, until)),
            _ => None,
        }
    }
}

/// One unbroken period in which a lease is known to be alive. Once over, it stays over.
#[derive(Clone, Debug)]
pub(crate) struct Validity {
    status: watch::Receiver<Status>,
    since: Instant,
}

impl Validity {
    /// Waits for the current or the next period. Returns `None` if the lease has ended.
    pub(super) async fn next(mut status: watch::Receiver<Status>) -> Option<Self> {
        loop {
            let current = *status.borrow_and_update();
            if let Some((since, _)) = current.period() {
                return Some(Self { status, since });
            }
            if matches!(current, Status::Revoking | Status::Ended) {
                return None;
            }
            status.changed().await.ok()?;
        }
    }

    fn until(&self) -> Option<Instant> {
        let (since, until) = self.status.borrow().period()?;
        (since == self.since).then_some(until)
    }

    pub(crate) fn is_over(&self) -> bool {
        self.until().is_none()
    }

    /// Completes when the period is over.
    pub(crate) async fn over(mut self) {
        while let Some(until) = self.until() {
            tokio::select! {
                () = sleep_until(until) => {}
                changed = self.status.changed() => if changed.is_err() {
                    return;
                },
            }
        }
    }
}

/// Keeps a lease alive until `dropped` completes, and then revokes it.
pub(super) async fn run(
    leases: Leases,
    id: LeaseId,
    ttl: Duration,
    status: watch::Sender<Status>,
    dropped: oneshot::Receiver<()>,
) {
    tokio::select! {
        biased;
        _ = dropped => {}
        () = keep_alive(&leases, id, ttl, &status) => return,
    }
    if status.send_replace(Status::Ended) != Status::Ended {
        // If this fails, the lease expires.
        drop(leases.repeat(|| leases.revoke(id)).await);
    }
}

/// Renews a lease three times per TTL. Returns when the lease has ended.
async fn keep_alive(leases: &Leases, id: LeaseId, ttl: Duration, status: &watch::Sender<Status>) {
    // Sleeping first saves a short-lived lease the wake-ups for its changes of status.
    let mut next = Instant::now() + ttl.min(MAX_TTL) / 3;
    sleep_until(next).await;
    let mut changes = status.subscribe();
    let granted = changes.wait_for(|status| *status != Status::Granting);
    if granted
        .await
        .map_or(true, |status| *status == Status::Ended)
    {
        return;
    }
    // A keep-alive that a failed leader has taken is never answered, so the next one does not wait
    // for it. Each times out, which bounds their number.
    let mut in_flight = FuturesUnordered::new();
    while *status.borrow() != Status::Ended {
        tokio::select! {
            () = sleep_until(next) => {
                if *status.borrow() == Status::Revoking {
                    // The caller of `revoke` may have given up. If this fails, the lease expires.
                    drop(leases.repeat(|| leases.revoke(id)).await);
                    break;
                }
                let sent = Instant::now();
                let write = leases.keep_alive(id).timeout(ttl.max(leases.0.shared.timeout));
                in_flight.push(write.map(move |result| (sent, result)));
                next = sent + ttl / 3;
            }
            Some((sent, result)) = in_flight.next() => match result {
                Ok(_) => status.send_modify(|status| status.renew(sent, ttl)),
                Err(error) if is_transient(&error) => next = next.min(Instant::now() + LEASE_RETRY),
                Err(_) => break,
            },
        }
    }
    status.send_replace(Status::Ended);
}
