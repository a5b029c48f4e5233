//! [`BackupOptions`], the settings of a backup.

use std::{collections::BTreeMap, time::Duration};

use quorate_backup::{Secret, StoreConfig, limits::LEASE_TIMEOUT};
use quorate_core::GroupId;

use super::error::BackupError;
use crate::limits::BACKUP_HELD_BYTES;

const AUDIT_PERIOD: Duration = Duration::from_secs(3_600);
const SEGMENT: u64 = 100_000;
const SNAPSHOT_INTERVAL: u64 = 1_000_000;

/// The settings of a [`super::Backup`]. Members of one group may use different settings.
#[derive(Clone, Debug)]
#[must_use]
pub struct BackupOptions {
    pub(super) store: StoreConfig,
    segment: Option<u64>,
    pub(super) snapshot_interval: Option<u64>,
    pub(super) max_lag: Duration,
    pub(super) held_bytes: u64,
    pub(super) lease_timeout: Duration,
    pub(super) audit_period: Duration,
    pub(super) secret: Option<Secret>,
    pub(super) attributes: BTreeMap<String, String>,
    pub(super) store_group: Option<GroupId>,
}

impl BackupOptions {
    /// Returns the default settings for a backup to `store`.
    pub fn new(store: StoreConfig) -> Self {
        Self {
            store,
            segment: None,
            snapshot_interval: None,
            max_lag: Duration::from_secs(1),
            held_bytes: BACKUP_HELD_BYTES,
            lease_timeout: LEASE_TIMEOUT,
            audit_period: AUDIT_PERIOD,
            secret: None,
            attributes: BTreeMap::new(),
            store_group: None,
        }
    }

    /// Ends log segments at multiples of `entries`.
    ///
    /// The default is 100,000, or the snapshot interval if that is not a multiple of 100,000.
    pub fn segment(mut self, entries: u64) -> Self {
        self.segment = Some(entries);
        self
    }

    /// Takes snapshots at multiples of `entries`, which must be a multiple of the segment size.
    ///
    /// The default is 1,000,000, rounded up to a multiple of the segment size. Under the default,
    /// multiples are skipped until the log has grown by half of the state's size.
    pub fn snapshot_interval(mut self, entries: u64) -> Self {
        self.snapshot_interval = Some(entries);
        self
    }

    /// Uploads a partial segment once its oldest entry has waited for `lag`. The default is 1 s.
    pub fn max_lag(mut self, lag: Duration) -> Self {
        self.max_lag = lag;
        self
    }

    /// Sets the size up to which the log grows while it keeps entries that are not stored.
    ///
    /// Beyond this size the log is compacted, and the backup continues from a new snapshot after a
    /// gap. The log is also in memory. The default is [`BACKUP_HELD_BYTES`]; a small volume lowers
    /// the limit.
    pub fn max_held_bytes(mut self, bytes: u64) -> Self {
        self.held_bytes = bytes;
        self
    }

    /// Sets how long a standby waits for a silent writer before it takes over. Use the same value
    /// on every member. The default is [`LEASE_TIMEOUT`].
    pub fn lease_timeout(mut self, timeout: Duration) -> Self {
        self.lease_timeout = timeout;
        self
    }

    /// Sets how often this member checks that the store has the objects of all restorable points.
    /// Each check lists the store. The default is one hour.
    pub fn audit_period(mut self, period: Duration) -> Self {
        self.audit_period = period;
        self
    }

    /// Stores a secret with the history, such as the group's key. A store without encryption never
    /// receives the secret.
    pub fn secret(mut self, secret: impl Into<Vec<u8>>) -> Self {
        self.secret = Some(Secret(secret.into()));
        self
    }

    /// Stores a value with the history, which a restore finds in its plan.
    pub fn attribute(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.attributes.insert(name.into(), value.into());
        self
    }

    /// Writes to the store of the group `original`, which is otherwise refused.
    ///
    /// This is for a group that was restored from that store under a new key.
    pub fn successor_of(mut self, original: GroupId) -> Self {
        self.store_group = Some(original);
        self
    }

    /// Checks the settings without any I/O.
    ///
    /// # Errors
    /// A size is 0, the snapshot interval is not a multiple of the segment size, or a remote store
    /// has neither a key nor permission for plaintext.
    pub fn check(&self) -> Result<(), BackupError> {
        if self.segment == Some(0) || self.snapshot_interval == Some(0) {
            return Err(BackupError::ZeroSize);
        }
        let (segment, interval) = self.sizes();
        if !interval.is_multiple_of(segment) {
            return Err(BackupError::Misaligned { segment, interval });
        }
        Ok(self.store.check_writable()?)
    }

    /// Returns the segment size and the snapshot interval.
    pub(super) fn sizes(&self) -> (u64, u64) {
        match (self.segment, self.snapshot_interval) {
            (Some(segment), Some(interval)) => (segment, interval),
            (Some(segment), None) => {
                let interval = SNAPSHOT_INTERVAL.checked_next_multiple_of(segment);
                (segment, interval.unwrap_or(segment))
            }
            (None, Some(interval)) if interval.is_multiple_of(SEGMENT) => (SEGMENT, interval),
            (None, Some(interval)) => (interval, interval),
            (None, None) => (SEGMENT, SNAPSHOT_INTERVAL),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options() -> BackupOptions {
        BackupOptions::new(StoreConfig::directory("unused"))
    }

    #[test]
    fn the_interval_must_be_a_multiple_of_the_segment_size() {
        let check = |interval, size| options().snapshot_interval(interval).segment(size).check();
        assert!(check(100, 50).is_ok());
        let error = check(100, 30).unwrap_err().to_string();
        assert!(error.contains("100") && error.contains("30"), "{error}");
        assert!(matches!(check(0, 50), Err(BackupError::ZeroSize)));
        assert!(matches!(check(100, 0), Err(BackupError::ZeroSize)));
    }

    #[test]
    fn a_default_adapts_to_the_size_that_was_given() {
        assert_eq!(options().sizes(), (100_000, 1_000_000));
        assert_eq!(options().segment(30).sizes(), (30, 1_000_020));
        assert_eq!(options().segment(u64::MAX).sizes(), (u64::MAX, u64::MAX));
        assert_eq!(options().snapshot_interval(40).sizes(), (40, 40));
        let sizes = options().snapshot_interval(200_000).sizes();
        assert_eq!(sizes, (100_000, 200_000));
    }
}
