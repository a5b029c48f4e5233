//! The operational parameters of a group.
//!
//! A profile is local, and the peers of a group may use different ones. Their heartbeat intervals
//! and election timeouts must be compatible: a peer whose election timeout is shorter than its
//! leader's heartbeat interval cannot follow that leader.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::limits;

/// The timeouts, sizes and limits of a group on one peer.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct GroupProfile {
    /// The interval between a leader's heartbeats.
    pub heartbeat: Duration,
    /// The minimum election timeout: how long a voter waits for a leader before it campaigns.
    ///
    /// Both election timeouts are lower bounds. A peer lengthens them to between 4 and 8 measured
    /// round trips, and by up to a factor of 8 after failed elections.
    pub election_min: Duration,
    /// The maximum election timeout. Each timeout is random between the two.
    pub election_max: Duration,
    /// The target number of voters. An even number is rounded down to an odd one.
    pub voters: usize,
    /// Whether this peer stays a learner, which holds and serves the state but never votes.
    ///
    /// A peer that is already a voter remains one until it leaves.
    #[serde(default)]
    pub reader: bool,
    /// How long a voter must be unreachable before a healthy learner replaces it. The effective
    /// value is at least `election_max`.
    pub replace_after: Duration,
    /// Log retention: the number of applied entries that are kept for lagging followers.
    pub reserve_entries: u64,
    /// Log retention in bytes. The smaller of the two retention limits applies.
    pub reserve_bytes: u64,
    /// How long a snapshot is kept after its last use.
    pub snapshot_ttl: Duration,
    /// The memory, in bytes, that snapshots may pin beyond the live state. Above this limit, unused
    /// snapshots are dropped and no new one is taken.
    #[serde(default = "pinned_bytes", skip_serializing_if = "pins_as_usual")]
    pub pinned_bytes: u64,
    /// The most items in a restore's first fetch from a provider. Later fetches follow the link.
    pub batch_items: u64,
    /// The most bytes in that fetch. A follower that lacks more log than this fetches it from other
    /// followers.
    pub batch_bytes: u64,
    /// How long a catch-up waits for a snapshot offer before it asks again.
    pub request_timeout: Duration,
    /// How long a provider may send nothing before a catch-up asks another one.
    pub fetch_timeout: Duration,
    /// The rate limit, in bytes per second, of a restore on this peer, over all providers. `None`
    /// is unlimited.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub catch_up_rate: Option<u64>,
    /// The rate limit, in bytes per second, for serving snapshots to each restoring peer. `None` is
    /// unlimited.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub serve_rate: Option<u64>,
    /// Whether equal states may have different digests, because their encoding is not canonical. A
    /// catch-up then restores from the leader alone, and divergence is not detected.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub one_source: bool,
    /// Whether the log keeps every entry that a restart must replay, that is, every entry that no
    /// checkpoint covers.
    pub keep_log: bool,
    /// When to write checkpoints, from which a restart resumes. `None` writes none, not even of a
    /// restored snapshot, and is meant for peers without a disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checkpoints: Option<CheckpointPolicy>,
}

/// When a peer writes a checkpoint.
///
/// A checkpoint is due as soon as one of the limits is reached, counted from the last checkpoint.
/// Without limits, checkpoints are written only on request.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct CheckpointPolicy {
    /// The number of applied entries.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub entries: Option<u64>,
    /// The size of the applied entries, in bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes: Option<u64>,
    /// The elapsed time. It applies only if an entry was applied meanwhile.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub interval: Option<Duration>,
    /// Write a checkpoint only after restoring a snapshot from other peers, and ignore requests.
    /// That checkpoint is needed because the log then no longer starts at the first entry.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub only_restored: bool,
}

impl CheckpointPolicy {
    /// The fewest checkpoints possible: only after restoring a snapshot.
    pub const ONLY_RESTORED: Self = Self {
        entries: None,
        bytes: None,
        interval: None,
        only_restored: true,
    };
}

impl GroupProfile {
    /// The default: failover in under a second on a LAN, and longer timeouts on slower links.
    pub fn lan() -> Self {
        Self {
            heartbeat: Duration::from_millis(50),
            election_min: Duration::from_millis(250),
            election_max: Duration::from_millis(500),
            voters: 5,
            reader: false,
            replace_after: Duration::from_secs(10),
            reserve_entries: 8_192,
            reserve_bytes: 8 << 20,
            snapshot_ttl: Duration::from_secs(10),
            pinned_bytes: pinned_bytes(),
            batch_items: 2_000,
            batch_bytes: 1 << 20,
            request_timeout: Duration::from_secs(15),
            fetch_timeout: Duration::from_secs(5),
            catch_up_rate: None,
            serve_rate: None,
            one_source: false,
            keep_log: false,
            checkpoints: None,
        }
    }

    /// Validates the profile. Returns a description of the first invalid setting, if there is one.
    pub fn flaw(&self) -> Option<&'static str> {
        let shortest = Duration::from_millis(1);
        let is_slow =
            |rate: Option<u64>, wait| rate.is_some_and(|rate| rate < Self::slowest_rate(wait));
        let waits = [
            self.request_timeout,
            self.fetch_timeout,
            self.snapshot_ttl,
            self.replace_after,
        ];
        if self.heartbeat < shortest || self.election_min < self.heartbeat.saturating_mul(2) {
            Some("heartbeat must be at least 1 ms and at most half of election_min")
        } else if self.election_max < self.election_min {
            Some("election_max is below election_min")
        } else if self.voters == 0 {
            Some("voters must be at least 1")
        } else if waits.into_iter().any(|wait| wait < shortest) {
            Some(
                "request_timeout, fetch_timeout, snapshot_ttl and replace_after must be \
                 1 ms or more",
            )
        } else if self.batch_items == 0 || self.batch_bytes == 0 {
            Some("batch_items and batch_bytes must be at least 1")
        } else if is_slow(self.catch_up_rate, self.snapshot_ttl) {
            Some("catch_up_rate is too low: 256 KiB take more than half of snapshot_ttl")
        } else if is_slow(self.serve_rate, self.fetch_timeout) {
            Some("serve_rate is too low: 256 KiB take more than half of fetch_timeout")
        } else {
            None
        }
    }

    /// Returns the lowest rate, in bytes per second, that transfers the largest chunk in half of
    /// `wait`.
    ///
    /// At a lower rate the snapshot would expire, or its provider time out, between two chunks. A
    /// catch-up with a large value would then restart forever.
    pub fn slowest_rate(wait: Duration) -> u64 {
        let millis = u64::try_from(wait.as_millis()).unwrap_or(u64::MAX);
        (2_000 * limits::PIECE).div_ceil(millis.max(1))
    }

    /// Returns true if a restart must replay the whole log, because there are no checkpoints.
    pub fn needs_whole_log(&self) -> bool {
        self.keep_log && self.checkpoints.is_none()
    }

    /// A profile for peers across the Internet: a tenth of the heartbeats, and no election during
    /// an outage of up to 3 s.
    pub fn wan() -> Self {
        Self {
            heartbeat: Duration::from_millis(500),
            election_min: Duration::from_secs(3),
            election_max: Duration::from_secs(6),
            replace_after: Duration::from_secs(120),
            ..Self::lan()
        }
    }
}

impl Default for GroupProfile {
    fn default() -> Self {
        Self::lan()
    }
}

fn pinned_bytes() -> u64 {
    1 << 30
}

fn pins_as_usual(bytes: &u64) -> bool {
    *bytes == pinned_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_profiles_that_would_stall_a_group_are_flawed() {
        let flaw = |change: fn(&mut GroupProfile)| {
            let mut profile = GroupProfile::lan();
            change(&mut profile);
            profile.flaw()
        };
        assert_eq!(flaw(|_| ()), None);
        assert_eq!(GroupProfile::wan().flaw(), None);
        assert_eq!(flaw(|profile| profile.catch_up_rate = Some(52_429)), None);
        assert_eq!(flaw(|profile| profile.serve_rate = Some(104_858)), None);
        let flawed: [fn(&mut GroupProfile); 9] = [
            |profile| profile.heartbeat = Duration::ZERO,
            |profile| profile.heartbeat = Duration::from_secs(1),
            |profile| profile.election_max = Duration::from_millis(200),
            |profile| profile.voters = 0,
            |profile| profile.snapshot_ttl = Duration::ZERO,
            |profile| profile.batch_items = 0,
            |profile| profile.catch_up_rate = Some(52_428),
            |profile| profile.serve_rate = Some(104_857),
            |profile| profile.heartbeat = Duration::MAX,
        ];
        for (number, change) in flawed.into_iter().enumerate() {
            assert!(flaw(change).is_some(), "{number}");
        }
    }
}
