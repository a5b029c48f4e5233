//! The functions of [`Access`] that only `quorate-http` needs.

use std::{sync::atomic::Ordering::Relaxed, time::SystemTime};

use chrono::TimeDelta;
use quorate_core::{MemberName, PeerId};
use quorate_state::access::hash;

use super::{Access, caller::Caller, error::AccessError};
use crate::api::group_time::from_millis;

/// Returns a handle whose changes take effect only while `token` is valid or, without a token,
/// while the group requires none.
pub fn on_behalf_of(access: &Access, token: Option<&str>) -> Access {
    let caller = token.map_or(Caller::Anonymous, |it| Caller::Token(hash(it.as_bytes())));
    Access {
        caller,
        ..access.clone()
    }
}

/// Returns the last name that a closed group has stored for `peer`.
pub fn peer_name(access: &Access, peer: PeerId) -> Option<MemberName> {
    access.view().records.peer_name(peer)?.parse().ok()
}

/// Returns true if the program has called [`Access::admit`].
pub fn admits_joiners(access: &Access) -> bool {
    access.group.admits_joiners.load(Relaxed)
}

/// Returns how far this peer's wall clock is ahead of its leader's, if they differ by a minute or
/// more and the group has access records.
pub fn clock_skew(access: &Access) -> Option<TimeDelta> {
    access.group.clock_skew()
}

/// Returns true if a check of a token's expiry should follow [`learn_time`].
pub fn lacks_time(access: &Access) -> bool {
    access.lacks_time()
}

/// Waits a short while for this peer's first measurement of the voters' clocks. Cancel-safe.
pub async fn learn_time(access: &Access) {
    access.learn_time().await;
}

/// Returns the time by which tokens expire. Cancel-safe.
///
/// # Errors
/// [`AccessError::Unavailable`] without a quorum, and [`AccessError::NoAgreedTime`].
pub async fn time(access: &Access) -> Result<SystemTime, AccessError> {
    Ok(from_millis(access.recent_time().await?.start()?))
}
