//! The limits on what visitors can use up.

use std::time::Duration;

use quorate::TransactError;
use quorate_server::sign_in::RateLimit;

pub(super) const TEXT_BYTES: usize = 2000;
pub(super) const MESSAGES_PER_ROOM: u64 = 200;
/// The lobby is exempt.
pub(super) const ROOMS: u64 = 30;
pub(super) const ACCOUNTS: u64 = 10_000;
/// Per token and peer, including refused calls.
pub(super) const WRITES_PER_MINUTE: u32 = 120;
/// The quota, which also covers the group's own records.
pub(super) const STATE_BYTES: u64 = 128 << 20;

pub(super) const DAY: Duration = Duration::from_secs(24 * 60 * 60);
pub(super) const SESSION_AGE: Duration = DAY.saturating_mul(7);
pub(super) const MESSAGE_TTL: Duration = DAY.saturating_mul(7);
/// A name must outlive its owner's last session and last message.
pub(super) const ACCOUNT_TTL: Duration = DAY.saturating_mul(30);

pub(super) const POSTS: RateLimit = RateLimit::new("messages", 30, Duration::from_secs(2));
pub(super) const NEW_ROOMS: RateLimit = RateLimit::new("new rooms", 3, Duration::from_secs(3600));
pub(super) const SIGN_UPS: RateLimit = RateLimit::new("new names", 20, Duration::from_secs(600));

/// Aborts the transaction with `reason` unless the condition holds.
pub(super) fn require(condition: bool, reason: impl Into<String>) -> Result<(), TransactError> {
    if condition {
        return Ok(());
    }
    Err(TransactError::abort(reason.into()))
}
