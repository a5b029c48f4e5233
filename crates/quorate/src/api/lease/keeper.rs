//! The background task of a [`super::Lease`], and what it can prove about the lease.
//!
//! The group starts a TTL no earlier than the keep-alive was sent. A lease is therefore alive for a
//! TTL after the sending of each acknowledged keep-alive, measured on this peer's own clock.
//! The group's clock goes on while this machine is suspended, so that time counts too.

use std::time::Duration;

use futures::{FutureExt, StreamExt, stream::FuturesUnordered};
use quorate_state::collections::lease::LeaseId;
use tokio::{
    sync::{oneshot, watch},
    time::Instant,
};

use super::{Leases, is_transient};
use crate::{
    base::clock::BootInstant,
    limits::{LEASE_RETRY, MAX_TTL},
};

/// What this peer knows about a lease.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Status {
    /// The grant is being prepared.
    Granting,
    /// The grant is sent after this instant, and has not been acknowledged.
    Requested(BootInstant),
    Granted(Period),
    /// A revocation may have been applied.
    Revoking,
    Ended,
}

/// Keep-alives prove the lease alive from `since` to `lasts` after `sent`, without a gap.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Period {
    since: BootInstant,
    sent: BootInstant,
    lasts: Duration,
}

impl Status {
    /// Records an acknowledged grant that was sent at `sent`. A suspend may have followed.
    pub(super) fn renew(&mut self, sent: Instant, ttl: Duration) {
        if let Self::Requested(requested) = *self {
            self.prove(requested.moved_to(sent), ttl);
        }
    }

    /// Records an acknowledged grant or keep-alive that was sent at `sent`.
    fn prove(&mut self, sent: BootInstant, ttl: Duration) {
        let (since, sent) = match self.period() {
            Some(old) if old.sent.elapsed() < sent.elapsed() => (old.since, old.sent),
            Some(old) => (old.since, sent),
            None if matches!(self, Self::Revoking | Self::Ended) => return,
            None => (BootInstant::now(), sent),
        };
        // The margin allows the leader's clock to run 5% faster than this one.
        let lasts = ttl - ttl / 20;
        *self = Self::Granted(Period { since, sent, lasts });
    }

    /// Returns true if the status has changed.
    pub(super) fn begin_revoking(&mut self) -> bool {
        let is_alive = *self != Self::Ended;
        if is_alive {
            *self = Self::Revoking;
        }
        is_alive
    }

    /// Returns the current period of validity, if there is one.
    pub(super) fn period(&self) -> Option<Period> {
        match *self {
            Self::Granted(period) if period.sent.elapsed() < period.lasts => Some(period),
            _ => None,
        }
    }
}

/// One unbroken period in which a lease is known to be alive. Once over, it stays over.
#[derive(Clone, Debug)]
pub(crate) struct Validity {
    status: watch::Receiver<Status>,
    since: BootInstant,
}

impl Validity {
    /// Returns the current period, if the lease is valid.
    pub(super) fn current(status: watch::Receiver<Status>) -> Option<Self> {
        let since = status.borrow().period()?.since;
        Some(Self { status, since })
    }

    /// Waits for the current or the next period. Returns `None` if the lease has ended.
    pub(super) async fn next(mut status: watch::Receiver<Status>) -> Option<Self> {
        loop {
            let current = *status.borrow_and_update();
            if let Some(Period { since, .. }) = current.period() {
                return Some(Self { status, since });
            }
            if matches!(current, Status::Revoking | Status::Ended) {
                return None;
            }
            status.changed().await.ok()?;
        }
    }

    fn period(&self) -> Option<Period> {
        let period = self.status.borrow().period();
        period.filter(|it| it.since == self.since)
    }

    pub(crate) fn is_over(&self) -> bool {
        self.period().is_none()
    }

    /// Completes when the period is over.
    pub(crate) async fn over(mut self) {
        while let Some(Period { sent, lasts, .. }) = self.period() {
            tokio::select! {
                () = sent.wait(lasts) => {}
                changed = self.status.changed() => if changed.is_err() {
                    return;
                },
            }
        }
    }
}

/// Keeps a lease alive until `dropped` completes, and then revokes it.
pub(super) fn run(
    leases: Leases,
    id: LeaseId,
    ttl: Duration,
    status: watch::Sender<Status>,
    dropped: oneshot::Receiver<()>,
) -> impl Future<Output = ()> + Send {
    // The task may start only after the grant has been sent.
    status.send_replace(Status::Requested(BootInstant::now()));
    async move {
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
}

/// Renews a lease three times per TTL. Returns when the lease has ended.
async fn keep_alive(leases: &Leases, id: LeaseId, ttl: Duration, status: &watch::Sender<Status>) {
    // Sleeping first saves a short-lived lease the wake-ups for its changes of status.
    let (mut last, mut pause) = (BootInstant::now(), ttl.min(MAX_TTL) / 3);
    last.wait(pause).await;
    let mut changes = status.subscribe();
    let granted = changes.wait_for(|status| !matches!(status, Status::Requested(_)));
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
            () = last.wait(pause) => {
                if *status.borrow() == Status::Revoking {
                    // The caller of `revoke` may have given up. If this fails, the lease expires.
                    drop(leases.repeat(|| leases.revoke(id)).await);
                    break;
                }
                let sent = BootInstant::now();
                let write = leases.keep_alive(id).timeout(ttl.max(leases.0.shared.timeout));
                in_flight.push(write.map(move |result| (sent, result)));
                (last, pause) = (sent, ttl / 3);
            }
            Some((sent, result)) = in_flight.next() => match result {
                Ok(_) => status.send_modify(|status| status.prove(sent, ttl)),
                Err(error) if is_transient(&error) => {
                    pause = pause.min(last.elapsed() + LEASE_RETRY);
                }
                Err(_) => break,
            },
        }
    }
    status.send_replace(Status::Ended);
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use tokio::time::timeout;

    use super::*;
    use crate::{base::clock::tests::suspend, limits::SUSPEND_CHECK, testing::Cluster};

    const TTL: Duration = Duration::from_secs(3_600);
    const SOON: Duration = SUSPEND_CHECK.saturating_mul(2);

    #[tokio::test(start_paused = true)]
    async fn holders_that_wake_without_a_network_report_their_loss() {
        let mut cluster = Cluster::memory(3).await.unwrap();
        let group = cluster.peer(0).group.clone();
        let lease = group.lease(TTL).await.unwrap();
        let guard = group.lock("l").with_ttl(TTL).lock().await.unwrap();
        let election = group.election("e").with_ttl(TTL);
        let leadership = election.campaign(()).await.unwrap();
        group.queue("q").push(()).await.unwrap();
        let claim = group.queue::<()>("q").claim(TTL).await.unwrap();
        let losses = || [guard.is_lost(), leadership.is_lost(), claim.is_lost()];
        let mut lost = pin!(async { tokio::join!(guard.lost(), leadership.lost(), claim.lost()) });
        cluster.partition(&[&[0], &[1, 2]]);

        suspend(TTL / 2);
        assert!(lost.as_mut().now_or_never().is_none());
        assert_eq!((lease.is_valid(), losses()), (true, [false; 3]));
        suspend(TTL / 2);
        assert_eq!((lease.is_valid(), losses()), (false, [true; 3]));
        timeout(SOON, lost).await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn a_holder_that_wakes_renews_at_once() {
        let cluster = Cluster::memory(1).await.unwrap();
        let group = &cluster.peer(0).group;
        let guard = group.lock("l").with_ttl(TTL).lock().await.unwrap();
        for _ in 0..3 {
            assert!(timeout(SOON, guard.lost()).await.is_err());
            suspend(TTL * 2 / 3);
        }
        let lease = group.lease(TTL).await.unwrap();
        group.leases().revoke(lease.id()).await.unwrap();
        suspend(TTL * 2);
        timeout(SOON, lease.expired()).await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn a_grant_that_was_sent_before_a_suspend_proves_nothing_after_it() {
        let (mut status, sent) = (Status::Requested(BootInstant::now()), Instant::now());
        suspend(TTL * 2);
        status.renew(sent, TTL);
        assert_eq!(status.period(), None);
    }
}
