//! The memory for large requests and responses.
//!
//! A request has one reservation, first for its own body and then for its response. It holds
//! nothing while it waits, so requests cannot block each other for good. Requests wait in order.
//! Small bodies need no reservation, so probes, renewals and removals always have room.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use axum::extract::Request;
use bytes::Bytes;
use quorate_api::text::size;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::timeout,
};

use crate::base::{error::ApiError, limits::BUDGET_WAIT};

/// A number of bytes that reservations draw from. Clones share the bytes.
#[derive(Clone, Debug)]
pub(crate) struct Budget {
    limit: usize,
    free: Arc<Semaphore>,
}

/// One request's part of a budget, which returns when the last clone is dropped.
#[derive(Clone, Debug)]
pub(crate) struct Reservation {
    budget: Budget,
    held: Arc<Mutex<Option<OwnedSemaphorePermit>>>,
}

/// A body that keeps its reservation until it has been written.
struct Reserved {
    body: Bytes,
    _reservation: Reservation,
}

impl Budget {
    pub(crate) fn new(limit: usize) -> Self {
        let free = Arc::new(Semaphore::new(limit));
        Self { limit, free }
    }

    pub(crate) fn used(&self) -> usize {
        self.limit - self.free.available_permits()
    }

    /// Returns a reservation of no bytes.
    pub(crate) fn reservation(&self) -> Reservation {
        Reservation {
            budget: self.clone(),
            held: Arc::default(),
        }
    }

    /// A body above the limit gets the whole budget, because it would otherwise never be served.
    fn permits(&self, bytes: usize) -> u32 {
        u32::try_from(bytes.min(self.limit)).unwrap_or(u32::MAX)
    }
}

impl Reservation {
    pub(crate) fn of(request: &Request) -> Self {
        let reservation = request.extensions().get::<Self>();
        reservation.expect("the service adds a reservation").clone()
    }

    /// Changes the reservation to `bytes`. Returns false if that would have to wait.
    pub(crate) fn try_resize(&self, bytes: usize) -> bool {
        let wanted = self.budget.permits(bytes);
        let mut held = self.held();
        let part = held.take().and_then(|mut all| all.split(wanted as usize));
        let free = Arc::clone(&self.budget.free);
        *held = part.or_else(|| free.try_acquire_many_owned(wanted).ok());
        held.is_some()
    }

    /// Changes the reservation to `bytes`, or fails with 429 after [`BUDGET_WAIT`]. Cancel-safe.
    pub(crate) async fn resize(&self, bytes: usize) -> Result<(), ApiError> {
        if self.try_resize(bytes) {
            return Ok(());
        }
        let free = Arc::clone(&self.budget.free);
        let acquired = free.acquire_many_owned(self.budget.permits(bytes));
        let Ok(Ok(permit)) = Box::pin(timeout(BUDGET_WAIT, acquired)).await else {
            return Err(self.refusal());
        };
        *self.held() = Some(permit);
        Ok(())
    }

    /// Keeps the reservation for as long as the result exists.
    pub(crate) fn attach(self, body: Bytes) -> Bytes {
        Bytes::from_owner(Reserved {
            body,
            _reservation: self,
        })
    }

    pub(crate) fn refusal(&self) -> ApiError {
        let limit = size(self.budget.limit as u64);
        ApiError::busy(format_args!(
            "this peer is at its limit of {limit} for large requests and responses"
        ))
    }

    fn held(&self) -> MutexGuard<'_, Option<OwnedSemaphorePermit>> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl AsRef<[u8]> for Reserved {
    fn as_ref(&self) -> &[u8] {
        &self.body
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_request_waits_for_returned_bytes_and_is_then_refused() {
        let budget = Budget::new(100);
        let [first, second, third] = [(); 3].map(|()| budget.reservation());
        assert!(first.try_resize(1_000));
        let (waited, ()) = tokio::join!(second.resize(60), async {
            tokio::time::sleep(BUDGET_WAIT / 2).await;
            assert!(first.try_resize(30));
        });
        waited.unwrap();
        assert_eq!(third.resize(20).await.unwrap_err().status(), 429);

        let body = second.attach(Bytes::from_static(b"body"));
        drop(first);
        assert_eq!(budget.used(), 60);
        drop(body);
        assert_eq!(budget.used(), 0);
    }
}
