//! [`Reservation`], this peer's own request for [precedence](crate::model::precedence).

use std::{sync::Arc, time::Duration};

use quorate_env::unstable as env;
use quorate_state::collections::{
    Command, MapOp, Op, Raw, encode_key, encode_value, lease::Expiry,
};
use tokio::{
    runtime,
    sync::OwnedSemaphorePermit,
    time::{Instant, sleep, timeout_at},
};

use crate::{
    api::{
        collection::handle::Handle,
        write::{Write, single},
    },
    limits::{LONGEST_PRECEDENCE, PRECEDENCE_MARGIN, PRECEDENCE_TTL},
    mailbox::request::WriteClass,
    model::precedence::{REQUESTS, Request, State, footprint::Footprint},
};

/// What one attempt of a transaction has needed.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Cost {
    /// The time of the closure.
    pub(crate) run: Duration,
    /// The latency of the commit.
    pub(crate) commit: Duration,
}

/// A request for precedence. Dropping it removes the request.
pub(crate) struct Reservation {
    handle: Handle,
    id: u64,
    footprint: Footprint,
    _permit: OwnedSemaphorePermit,
}

impl Cost {
    /// Returns true if another lost run would cost more than a request for precedence.
    pub(crate) fn is_slow(self) -> bool {
        self.run > self.commit * 2
    }

    fn total(self) -> Duration {
        self.run + self.commit
    }
}

impl Reservation {
    /// Sends a request, and returns `None` if that fails. Cancel-safe.
    ///
    /// `failed` counts the transaction's earlier requests, which have not helped. Each doubles the
    /// time. After the first, the request also covers whole collections and their expiring keys.
    pub(crate) async fn request(
        handle: &Handle,
        mut footprint: Footprint,
        cost: Cost,
        failed: u32,
    ) -> Option<Self> {
        if failed > 0 {
            footprint.widen();
        }
        footprint.limit();
        let time = (cost.total() * 2 + grace(cost) + PRECEDENCE_MARGIN) * (1 << failed.min(8));
        let request = Request {
            footprint,
            time: time.min(LONGEST_PRECEDENCE),
            delays_expiry: failed > 0,
        };
        let value = encode_value(&request).ok()?;
        let permits = Arc::clone(&handle.group_shared.reservations);
        let reservation = Self {
            _permit: permits.acquire_owned().await.ok()?,
            handle: handle.clone(),
            id: env::random(),
            footprint: request.footprint,
        };
        let put = MapOp::Put {
            key: Raw(&encode_key(&reservation.id)),
            value: Raw(&value),
            expiry: Some(Expiry::Ttl(PRECEDENCE_TTL)),
            if_absent: false,
        };
        // A write to a dead leader would wait for its whole timeout.
        reservation.write(put).timeout(request.time).await.ok()?;
        Some(reservation)
    }

    /// Waits until the request is active, without a timeout. Cancel-safe.
    pub(crate) async fn granted(&self, cost: Cost) {
        let mut precedence = self.handle.group_shared.precedence.subscribe();
        let has_begun = precedence
            .wait_for(|table| !matches!(table.state(self.id), None | Some(State::Waiting(_))));
        drop(has_begun.await);
        if cost.is_slow() {
            sleep(grace(cost)).await;
        }
    }

    pub(crate) fn id(&self) -> u64 {
        self.id
    }

    /// Returns true unless the request ends before an attempt of this cost could.
    pub(crate) fn has_time_for(&self, cost: Cost) -> bool {
        let done = self.handle.shared.clock.time().after(cost.total());
        match self.handle.group_shared.precedence.borrow().state(self.id) {
            Some(State::ActiveUntil(end)) => done < *end,
            Some(State::Waiting(_)) => true,
            Some(State::Lapsed) | None => false,
        }
    }

    pub(crate) fn covers(&self, footprint: &Footprint) -> bool {
        self.footprint.covers(footprint)
    }

    fn write(&self, op: MapOp<'_>) -> Write<(), ()> {
        let command = Command::One(Op::Map { name: REQUESTS, op }).encode();
        let write = self
            .handle
            .write(Ok(command), (), |outcome| single(outcome).map(drop));
        write.class(WriteClass::Bookkeeping)
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let key = Raw(&encode_key(&self.id));
        // The request lapses by itself if this write is lost.
        if let Ok(runtime) = runtime::Handle::try_current() {
            runtime.spawn(self.write(MapOp::Remove { key }));
        }
    }
}

/// Returns the time in which the writes arrive that other peers sent before they saw a request.
fn grace(cost: Cost) -> Duration {
    (cost.commit * 3).min(cost.run / 2)
}

/// Waits for the active requests that `command` would defeat, but at most until `deadline`.
pub(crate) async fn give_way(handle: &Handle, command: &[u8], own: Option<u64>, deadline: Instant) {
    let precedence = &handle.group_shared.precedence;
    if precedence.borrow().is_empty() {
        return;
    }
    let footprint = Footprint::of(command);
    let blockers = precedence.borrow().blockers(&footprint, own);
    let mut precedence = precedence.subscribe();
    let ended = precedence.wait_for(|table| table.have_ended(&blockers));
    drop(timeout_at(deadline, ended).await);
}
