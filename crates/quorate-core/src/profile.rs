//! Operational parameters of a group: local, and free to differ between peers, as long as those
//! of one group take heartbeats and elections alike. A peer whose election timeouts are shorter
//! than the heartbeats of its leader follows nobody.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::limits;

/// How a group behaves in time and size.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GroupProfile {
    /// How often a leader says that it lives.
    pub heartbeat: Duration,
    /// The shortest time without a leader after which a voter campaigns.
    ///
    /// Both election timeouts are lower bounds. A peer lengthens them to between 4 and 8 measured
    /// round trips, and by up to a factor of 8 after failed elections.
    pub election_min: Duration,
    /// The longest such time.
    pub election_max: Duration,
    /// The wanted number of voters; odd, an even number counts as the odd one below it.
    pub voters: usize,
    /// Whether this peer never becomes a voter: as a learner it holds the state and serves it.
    ///
    /// A seat that it already has it keeps, until it leaves.
    #[serde(default)]
    pub reader: bool,
    /// How long a voter must be gone before a healthy learner replaces it; at least `election_max`.
    pub replace_after: Duration,
    /// How many applied entries the log keeps.
    pub reserve_entries: u64,
    /// How many bytes of applied entries the log keeps, if that is fewer.
    pub reserve_bytes: u64,
    /// How long a snapshot is kept after its last valid fetch.
    pub snapshot_ttl: Duration,
    /// How many bytes snapshots may keep in memory that the state has dropped; beyond, those go
    /// that nobody fetches from, and no new one is cut.
    #[serde(default = "pinned_bytes", skip_serializing_if = "pins_as_usual")]
    pub pinned_bytes: u64,
    /// How many items a session asks for at once.
    pub batch_items: u64,
    /// How many bytes a session asks for at once; a leader has others replay a gap that is larger.
    pub batch_bytes: u64,
    /// How long a session waits for an offer before it asks again.
    pub request_timeout: Duration,
    /// How long a session waits for a range before it asks another provider.
    pub fetch_timeout: Duration,
    /// How many bytes a second a restore fetches here, from all providers together; as many as come
    /// if nothing is said.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub catch_up_rate: Option<u64>,
    /// How many bytes a second of its snapshots this peer sends to each one that restores them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub serve_rate: Option<u64>,
    /// Whether equal states may have different digests, because the machine's bytes are not
    /// canonical: then a session restores from the leader alone, and no digest tells a divergence.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub one_source: bool,
    /// Whether all applied entries stay in the log because a restart must replay them: all that no
    /// checkpoint stands for, if there are checkpoints.
    pub keep_log: bool,
    /// When the state is kept as a checkpoint, from which a restart goes on. Without any, no state
    /// is kept, not even one that was restored: that is for peers without a disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checkpoints: Option<CheckpointPolicy>,
}

/// When a peer keeps its state as a checkpoint: as soon as one of these has passed since the last
/// one. Without any of them, only when somebody asks for it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct CheckpointPolicy {
    /// So many entries were applied.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub entries: Option<u64>,
    /// So many bytes of entries were applied.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes: Option<u64>,
    /// So much time has passed, and something was applied.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub interval: Option<Duration>,
    /// None is written but of a state that was restored from others, whoever asks: the log of such
    /// a state does not go back to the beginning.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub only_restored: bool,
}

impl CheckpointPolicy {
    /// As few checkpoints as can be.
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

    /// Returns what no group could live with, if there is something.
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
            Some("request_timeout, fetch_timeout, snapshot_ttl and replace_after must be 1 ms or more")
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

    /// Returns how many bytes a second a catch-up needs at least, so that its largest part comes in
    /// half of `wait`.
    ///
    /// The snapshot would be gone before the next part is asked for, or its provider given up, and
    /// a catch-up with a large value would begin again and again.
    pub fn slowest_rate(wait: Duration) -> u64 {
        let millis = u64::try_from(wait.as_millis()).unwrap_or(u64::MAX);
        (2_000 * limits::PIECE).div_ceil(millis.max(1))
    }

    /// Tells whether nothing but the whole log makes the state anew.
    pub fn needs_whole_log(&self) -> bool {
        self.keep_log && self.checkpoints.is_none()
    }

    /// Peers across the Internet: a tenth of the heartbeats, and no election over an outage of up
    /// to 3 s.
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
    fn profiles_that_stop_a_group_are_told_from_those_that_do_not() {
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
