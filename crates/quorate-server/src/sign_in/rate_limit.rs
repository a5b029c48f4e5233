//! [`RateLimit`], which bounds what visitors create.

use std::time::{Duration, SystemTime};

use quorate::{Attempt, Map, Named, TransactError};

/// For each action and subject, the time at which the whole burst is available again.
const REFILLED: Named<Map<(String, String), SystemTime>> = Named::new("quorate.rate-limits");

/// A rate limit across all peers: `burst` actions at once, and then one per `interval`.
///
/// The count commits with the transaction that it limits, so changing peers gains nothing. It is
/// stored in the map `quorate.rate-limits`, under a TTL.
#[derive(Clone, Copy, Debug)]
pub struct RateLimit {
    action: &'static str,
    burst: u32,
    interval: Duration,
}

impl RateLimit {
    /// Declares a limit. `action` sets it apart from other limits, and completes the refusal "too
    /// many ...", so use a plural such as `"new accounts"`.
    ///
    /// # Panics
    /// If `interval` is less than a millisecond. In a constant, that is a compile error.
    pub const fn new(action: &'static str, burst: u32, interval: Duration) -> Self {
        assert!(interval.as_millis() > 0, "the interval is less than 1 ms");
        Self {
            action,
            burst,
            interval,
        }
    }

    /// Counts one action of `subject`, such as a user or a [network](super::Visitor::network).
    /// Costs one read and one write of the transaction. Call it once per transaction and subject.
    ///
    /// # Errors
    /// [`TransactError::Aborted`] above the limit, with the time until the next action.
    pub fn charge(
        &self,
        tx: &mut Attempt,
        subject: &str,
        now: SystemTime,
    ) -> Result<(), TransactError> {
        let counts = tx.collection(REFILLED);
        let key = (self.action.to_owned(), subject.to_owned());
        let refilled = tx.view(&counts)?.get(&key)?.unwrap_or(now);
        let allowance = self.interval.saturating_mul(self.burst);
        let used = refilled.duration_since(now).unwrap_or_default() + self.interval;
        let seconds = used.saturating_sub(allowance).as_millis().div_ceil(1000);
        if seconds > 0 {
            let reason = format!("too many {}; try again in {seconds} s", self.action);
            return Err(TransactError::abort(reason));
        }
        tx.defer(counts.insert_with_ttl(key, now + used, used));
        Ok(())
    }
}
