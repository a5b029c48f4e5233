//! The rate limit on the writes and the new outbox devices of each stored token.
//!
//! A procedure cannot enforce this limit, because its refusals take log entries and receipts too.
//! Tokens count by name, so a renewal resets nothing. The table holds only the names that have
//! written within the last day.

use std::{collections::BTreeMap, sync::Mutex, time::Duration};

use quorate_env::unstable::Locked as _;
use quorate_state::collections::outbox::Device;
use tokio::time::Instant;

use crate::base::{error::ApiError, limits::NEW_DEVICES_PER_DAY};

const MINUTE: Duration = Duration::from_secs(60);
const DAY: Duration = Duration::from_secs(24 * 60 * 60);

#[derive(Debug)]
pub(crate) struct WriteLimit {
    per_minute: u32,
    table: Mutex<Table>,
}

#[derive(Debug)]
struct Table {
    tokens: BTreeMap<String, Usage>,
    pruned: Instant,
}

#[derive(Debug)]
struct Usage {
    /// When the token has its whole allowance of writes again.
    refilled: Instant,
    /// The new devices, with the time of their first write.
    devices: BTreeMap<Device, Instant>,
}

impl WriteLimit {
    pub(crate) fn new(per_minute: u32) -> Self {
        let table = Mutex::new(Table {
            tokens: BTreeMap::new(),
            pruned: Instant::now(),
        });
        Self { per_minute, table }
    }

    /// Counts one request, or fails with 429.
    pub(crate) fn admit_request(&self, token: &str) -> Result<(), ApiError> {
        if self.take(token, 1) == 1 {
            return Ok(());
        }
        let what = format!("writes a minute for the token {token:?}");
        let interval = MINUTE.checked_div(self.per_minute).unwrap_or(MINUTE);
        let used = self.with_usage(token, |usage, now| usage.refilled - now);
        let wait = (used + interval).saturating_sub(MINUTE);
        Err(ApiError::at_limit(self.per_minute as usize, &what).retry_after(wait))
    }

    /// Counts an acknowledgement, or fails with 429. Acknowledgements have an allowance of their
    /// own, because a client at its limit would otherwise spend half of its writes on them.
    pub(crate) fn admit_acknowledgement(&self, token: &str) -> Result<(), ApiError> {
        self.admit_request(&format!("{token} (acknowledgements)"))
    }

    /// Counts as many of `wanted` writes as the token may make now, and returns their number.
    pub(crate) fn take(&self, token: &str, wanted: usize) -> usize {
        let Some(interval) = MINUTE.checked_div(self.per_minute) else {
            return 0;
        };
        self.with_usage(token, |usage, now| {
            let unused = MINUTE.saturating_sub(usage.refilled.saturating_duration_since(now));
            let taken = (unused.as_nanos() / interval.as_nanos()).min(wanted as u128);
            usage.refilled = usage.refilled.max(now) + interval * taken as u32;
            taken as usize
        })
    }

    /// Counts a device that sends its first write, or fails with 429. A retry is free.
    pub(crate) fn admit_device(&self, token: &str, device: Device) -> Result<(), ApiError> {
        self.with_usage(token, |usage, now| {
            if usage.devices.len() >= NEW_DEVICES_PER_DAY && !usage.devices.contains_key(&device) {
                let what = format!("new devices a day for the token {token:?}");
                let oldest = usage.devices.values().min().map_or(now, |first| *first);
                let error = ApiError::at_limit(NEW_DEVICES_PER_DAY, &what);
                return Err(error.retry_after(oldest + DAY - now));
            }
            usage.devices.entry(device).or_insert(now);
            Ok(())
        })
    }

    fn with_usage<T>(&self, token: &str, change: impl FnOnce(&mut Usage, Instant) -> T) -> T {
        let mut table = self.table.locked();
        let now = Instant::now();
        if now >= table.pruned + MINUTE {
            table.pruned = now;
            table.tokens.retain(|_, usage| {
                usage.devices.retain(|_, first| now < *first + DAY);
                usage.refilled > now || !usage.devices.is_empty()
            });
        }
        let unused = Usage {
            refilled: now,
            devices: BTreeMap::new(),
        };
        change(table.tokens.entry(token.to_owned()).or_insert(unused), now)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_refusal_says_when_the_allowance_returns() {
        let seconds = |refused: Result<(), ApiError>| {
            let response = axum::response::IntoResponse::into_response(refused.unwrap_err());
            response.headers()["retry-after"].clone()
        };
        let limit = WriteLimit::new(6);
        assert_eq!(limit.take("one", 100), 6);
        for number in 0..8 {
            assert!(limit.admit_device("one", [number; 16]).is_ok());
        }
        advance(Duration::from_millis(2500)).await;
        assert_eq!(seconds(limit.admit_request("one")), "8");
        assert_eq!(seconds(limit.admit_device("one", [8; 16])), "86398");
        advance(Duration::from_secs(8)).await;
        assert!(limit.admit_request("one").is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn allowances_return_with_time_and_idle_tokens_are_forgotten() {
        let limit = WriteLimit::new(60);
        assert_eq!(limit.take("one", 100), 60);
        assert!(limit.admit_request("one").is_err());
        assert!(limit.admit_request("other").is_ok());
        advance(Duration::from_millis(2500)).await;
        assert_eq!(limit.take("one", 100), 2);
        for number in 0..8 {
            assert!(limit.admit_device("one", [number; 16]).is_ok());
        }
        advance(DAY / 2).await;
        assert_eq!(limit.take("one", 100), 60);
        assert!(limit.admit_device("one", [8; 16]).is_err());
        advance(DAY / 2).await;
        assert!(limit.admit_device("one", [8; 16]).is_ok());
        assert_eq!(limit.table.lock().unwrap().tokens.len(), 1);
        assert_eq!(WriteLimit::new(0).take("one", 5), 0);
        assert_eq!(WriteLimit::new(u32::MAX).take("one", 5), 5);
    }
}
