//! One read index for the linearizable reads of a batch.
//!
//! A batch has arrived completely before its first operation starts. A read index that one of its
//! operations requests is therefore recent enough for all of them, but for no other request.

use std::{
    cell::RefCell,
    sync::{Arc, Weak},
    time::Duration,
};

use quorate::Snapshot;
use tokio::sync::OnceCell;

use crate::base::error::ApiError;

type Outcome = OnceCell<Result<Snapshot, ApiError>>;

/// The read in progress. The reference is weak, so that a slow write pins no snapshot.
#[derive(Default)]
struct SharedRead {
    timeout: Duration,
    outcome: Weak<Outcome>,
}

tokio::task_local! {
    static READ: RefCell<SharedRead>;
}

/// Runs the operations of one batch.
pub(crate) fn scope<F: Future>(operations: F) -> impl Future<Output = F::Output> {
    READ.scope(RefCell::default(), operations)
}

/// Returns the outcome that the reads with this `timeout` share, or `None` outside a batch.
pub(super) fn join(timeout: Duration) -> Option<Arc<Outcome>> {
    let joined = READ.try_with(|read| {
        let mut read = read.borrow_mut();
        let outcome = read.outcome.upgrade().filter(|_| read.timeout == timeout);
        let outcome = outcome.unwrap_or_default();
        read.timeout = timeout;
        read.outcome = Arc::downgrade(&outcome);
        outcome
    });
    joined.ok()
}
