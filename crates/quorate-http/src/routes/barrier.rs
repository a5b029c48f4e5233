//! The wait for a quorum that precedes an administrative change.
//!
//! The log does not check the caller of a membership change. The request therefore does its
//! waiting here, where its token can be checked afterwards, and not in the group's queue.

use std::time::Duration;

use quorate::access::AccessError;
use tokio::time::{Instant, sleep, timeout_at};

use crate::{
    auth::{authenticate::Identity, caller::Caller},
    base::error::ApiError,
    peer::local_peer::LocalPeer,
};

/// The pause between two attempts to reach a quorum.
const SYNC_PAUSE: Duration = Duration::from_millis(100);

/// Waits until this peer has applied every acknowledged change.
pub(crate) async fn sync(app: &LocalPeer, deadline: Instant) -> Result<(), ApiError> {
    app.check_participating()?;
    let attempts = async {
        loop {
            match app.access.sync().await {
                Ok(()) => return Ok(()),
                Err(AccessError::Closed) => return Err(ApiError::stopping()),
                Err(_) => sleep(SYNC_PAUSE).await,
            }
        }
    };
    let synced = timeout_at(deadline, attempts).await;
    synced.unwrap_or_else(|_| Err(ApiError::no_quorum(app.why())))
}

/// Fails if the caller's token has been revoked at any peer. Returns the rest of `timeout`.
pub(crate) async fn confirm(
    app: &LocalPeer,
    caller: &Caller,
    timeout: Duration,
) -> Result<Duration, ApiError> {
    let deadline = Instant::now() + timeout;
    if matches!(caller.identity(), Identity::Stored { .. }) {
        sync(app, deadline).await?;
    }
    caller.check()?;
    Ok(deadline.saturating_duration_since(Instant::now()))
}
