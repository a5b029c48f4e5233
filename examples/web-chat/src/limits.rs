//! The limits on what visitors can use up.

use std::time::{Duration, SystemTime};

use quorate::{Attempt, prelude::*};

pub(super) const TEXT_BYTES: usize = 2000;
pub(super) const MESSAGES_PER_ROOM: u64 = 200;
/// The lobby is exempt.
pub(super) const ROOMS: u64 = 30;
pub(super) const ACCOUNTS: u64 = 10_000;
pub(super) const TOKENS_PER_ACCOUNT: u64 = 3;
/// Per token and peer, including refused calls.
pub(super) const WRITES_PER_MINUTE: u32 = 120;
/// The quota, which also covers the group's own records.
pub(super) const STATE_BYTES: u64 = 128 << 20;

pub(super) const DAY: Duration = Duration::from_secs(24 * 60 * 60);
pub(super) const TOKEN_TTL: Duration = DAY;
pub(super) const MESSAGE_TTL: Duration = DAY.saturating_mul(7);
/// A name must outlive its owner's last token and last message.
pub(super) const ACCOUNT_TTL: Duration = DAY.saturating_mul(30);

pub(super) const POSTS: Rate = Rate::new("messages", 30, Duration::from_secs(2));
pub(super) const NEW_ROOMS: Rate = Rate::new("new rooms", 3, Duration::from_secs(3600));
pub(super) const SIGN_UPS: Rate = Rate::new("new names", 20, Duration::from_secs(600));
pub(super) const SIGN_INS: Rate = Rate::new("sign-ins", 10, Duration::from_secs(600));

/// For each action and subject, the time at which the whole burst is available again.
const RATES: Named<Map<(String, String), SystemTime>> = Named::new("rates");

/// A rate limit across all peers: `burst` actions at once, and then one per `interval`.
pub(super) struct Rate {
    action: &'static str,
    burst: u32,
    interval: Duration,
}

impl Rate {
    const fn new(action: &'static str, burst: u32, interval: Duration) -> Self {
        Self {
            action,
            burst,
            interval,
        }
    }

    /// Counts one action of `subject`, or aborts the transaction.
    pub(super) fn charge(
        &self,
        tx: &mut Attempt,
        subject: &str,
        now: SystemTime,
    ) -> Result<(), TransactError> {
        let rates = tx.collection(RATES);
        let key = (self.action.to_owned(), subject.to_owned());
        let refilled = tx.view(&rates)?.get(&key)?.unwrap_or(now);
        let used = refilled.duration_since(now).unwrap_or_default() + self.interval;
        let wait = used.saturating_sub(self.interval * self.burst);
        let seconds = wait.as_millis().div_ceil(1000);
        let reason = format!("too many {}; try again in {seconds} s", self.action);
        require(seconds == 0, reason)?;
        tx.defer(rates.insert_with_ttl(key, now + used, used));
        Ok(())
    }
}

/// Aborts the transaction with `reason` unless the condition holds.
pub(super) fn require(condition: bool, reason: impl Into<String>) -> Result<(), TransactError> {
    if condition {
        return Ok(());
    }
    Err(TransactError::abort(reason.into()))
}
