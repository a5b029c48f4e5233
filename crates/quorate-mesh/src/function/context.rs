//! What a handler knows about the call that it runs.

use std::time::Duration;

use quorate_core::PeerId;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::{Catalog, PeerInfo};

/// The caller, the deadline and the cancellation of one call.
///
/// A cancelled call's future is dropped. Only work outside that future, such as a spawned task or a
/// blocking thread, needs [`cancelled`](Self::cancelled).
#[derive(Clone, Debug)]
pub struct CallContext {
    pub(super) caller: PeerId,
    pub(super) deadline: Instant,
    pub(super) cancellation: CancellationToken,
    pub(super) catalog: Catalog,
}

impl CallContext {
    /// Returns the caller's id, which its connection has authenticated.
    pub fn caller(&self) -> PeerId {
        self.caller
    }

    /// Returns the caller's name and tags. A new peer's first call can arrive before its record,
    /// unless the handler [requires](super::HandlerBuilder::require) something of callers.
    pub fn caller_info(&self) -> Option<PeerInfo> {
        self.catalog.get(self.caller)
    }

    /// Returns the time at which the call is cancelled, on this peer's clock.
    pub fn deadline(&self) -> Instant {
        self.deadline
    }

    /// Returns the time until the deadline, for example as the timeout of a nested call.
    pub fn remaining(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }

    /// Returns true if the call ended before the handler had finished.
    pub fn is_cancelled(&self) -> bool {
        self.cancellation.is_cancelled()
    }

    /// Waits until the call ends before the handler has finished: the deadline passed, the caller
    /// dropped the call or disconnected, or the handler panicked or was dropped. Cancel safe.
    pub async fn cancelled(&self) {
        self.cancellation.cancelled().await;
    }
}
