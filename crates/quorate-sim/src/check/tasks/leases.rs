//! Checks when leases end, by the simulator's true time, which no peer knows.
//!
//! | Invariant | Bound | Scenarios |
//! |---|---|---|
//! | `lease-lasts-its-ttl` | A lease lasts a TTL after its last renewal was sent. | All |
//! | `outage-expires-nothing` | An outage takes at most a quarter of its time. | Fast |
//! | `leases-expire` | Half of each leadership counts against a lease. | Fast |
//!
//! The last two bounds include a few commit latencies, so they apply only where these are known to
//! be short.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::Term;

use super::{Marks, expect, mark};
use crate::{
    scenario::{PeerPlan, Scenario, network_plan::NetworkPlan},
    util::violation::Found,
    workload::requests::{Answer, Request},
};

const MILLISECOND: u64 = 1_000_000;

/// The time that one outage may take from a lease, beyond a quarter of it.
const OUTAGE_COST: u64 = 200 * MILLISECOND;

/// The time of each leadership that need not count, beyond half of it.
const ELECTION_COST: u64 = 130 * MILLISECOND;

/// The time that a leader may take to notice and commit an expiry.
const EXPIRY_DELAY: u64 = 200 * MILLISECOND;

/// Faults that leave commits fast once they have ended.
const CLEAN_FAULTS: [&str; 4] = ["transfer", "pause", "partition", "crash"];

/// How a history is led at one moment.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum Leadership {
    /// No running peer acts as the leader.
    #[default]
    Outage,
    /// A peer acts as the leader, but may be unable to commit.
    Uncertain,
    /// All peers follow the leader of this term, and no fault is active.
    Healthy(Term),
}

/// What a scenario allows the checker to assume.
#[derive(Clone, Copy, Debug)]
pub(super) struct Tolerance {
    /// The drift of the fastest clock, in parts per million.
    drift: u64,
    commits_are_fast: bool,
}

impl Tolerance {
    pub(super) fn of(scenario: &Scenario) -> Self {
        let is_fast = |plan: &PeerPlan| {
            let calm = PeerPlan::calm(plan.form);
            let speeds = |it: &PeerPlan| {
                let delays = [it.step_delay, it.disk_delay, it.state_delay];
                (delays, it.load_delay, it.drift)
            };
            speeds(plan) == speeds(&calm)
        };
        let mut faults = scenario.faults.iter().map(|fault| fault.kind.name());
        let drift = scenario.peers.iter().map(|plan| plan.drift).max();
        Self {
            drift: u64::try_from(drift.unwrap_or(0)).unwrap_or(0),
            commits_are_fast: scenario.network == NetworkPlan::calm()
                && scenario.peers.iter().all(is_fast)
                && scenario.broken.is_empty()
                && faults.all(|name| CLEAN_FAULTS.contains(&name)),
        }
    }
}

/// A lease since its last renewal. Times are in nanoseconds.
#[derive(Debug, Default)]
struct Lease {
    ttl: u64,
    /// When the renewal was sent.
    sent: u64,
    /// The time with a leader: the most that may count against the lease.
    led: u64,
    outages: u32,
    /// The least time that must have counted, from leaderships that have ended.
    counted: u64,
    /// The time under the current healthy leader.
    healthy: u64,
    leaders: u32,
}

/// The live leases of a history.
#[derive(Debug, Default)]
pub(super) struct Leases {
    live: BTreeMap<u64, Lease>,
    leadership: Leadership,
}

impl Lease {
    fn must_have_counted(&self) -> u64 {
        self.counted + (self.healthy / 2).saturating_sub(ELECTION_COST)
    }

    fn check_expiry(&self, id: u64, at: u64, tolerance: Tolerance) -> Result<(), Found> {
        let (ttl, age) = (self.ttl / MILLISECOND, at - self.sent);
        // The lease clock counts whole milliseconds of the leader's clock.
        if age + age / 1_000_000 * tolerance.drift + MILLISECOND < self.ttl {
            let age = age / MILLISECOND;
            let detail = format!("lease {id} with a TTL of {ttl} ms expires after {age} ms");
            return Err(Found::new("lease-lasts-its-ttl", detail));
        }
        let after_outage = |left: u64, _| (left - left / 4).saturating_sub(OUTAGE_COST);
        let least = (0..self.outages).fold(self.ttl, after_outage);
        if tolerance.commits_are_fast && self.outages > 0 && self.led < least {
            let detail = format!(
                "lease {id} with a TTL of {ttl} ms expires after an outage, although the group had \
                 a leader for only {} ms since its renewal",
                self.led / MILLISECOND
            );
            return Err(Found::new("outage-expires-nothing", detail));
        }
        Ok(())
    }
}

impl Leases {
    pub(super) fn is_alive(&self, lease: u64) -> bool {
        self.live.contains_key(&lease)
    }

    pub(super) fn grant(
        &mut self,
        lease: u64,
        ttl: u32,
        sent: u64,
        answer: &Answer,
    ) -> Result<(), Found> {
        let request = Request::Grant { lease, ttl };
        if ttl == 0 {
            return expect("leases-end", &request, answer, &Answer::Refused);
        }
        self.live.entry(lease).or_default().ttl = u64::from(ttl) * MILLISECOND;
        self.keep_alive(lease, sent, answer)
    }

    pub(super) fn keep_alive(&mut self, id: u64, sent: u64, answer: &Answer) -> Result<(), Found> {
        let request = Request::KeepAlive { lease: id };
        let Some(lease) = self.live.get_mut(&id) else {
            return expect("leases-end", &request, answer, &Answer::LeaseExpired);
        };
        *lease = Lease {
            ttl: lease.ttl,
            sent: lease.sent.max(sent),
            ..Lease::default()
        };
        expect("lease-lasts-its-ttl", &request, answer, &Answer::Alive)
    }

    pub(super) fn revoke(&mut self, lease: u64, answer: &Answer) -> Result<(), Found> {
        let expected = Answer::Ended(self.live.remove(&lease).is_some());
        expect("leases-end", &Request::Revoke { lease }, answer, &expected)
    }

    /// Ends and returns the leases that are not in `live`, the state's leases, and checks that each
    /// was due.
    pub(super) fn expire(
        &mut self,
        live: &BTreeSet<u64>,
        at: u64,
        tolerance: Tolerance,
        marks: &mut Marks,
    ) -> Result<Vec<u64>, Found> {
        if let Some(lease) = live.iter().find(|lease| !self.is_alive(**lease)) {
            let detail =
                format!("the state has lease {lease}, which has ended or was never granted");
            return Err(Found::new("leases-end", detail));
        }
        let mut expired = Vec::new();
        for (id, lease) in self.live.extract_if(.., |id, _| !live.contains(id)) {
            lease.check_expiry(id, at, tolerance)?;
            mark(marks, "leases: expired");
            if lease.leaders > 2 {
                mark(marks, "leases: expired across elections");
            }
            expired.push(id);
        }
        Ok(expired)
    }

    pub(super) fn elapse(
        &mut self,
        elapsed: u64,
        leadership: Leadership,
        tolerance: Tolerance,
    ) -> Result<(), Found> {
        let has_changed = std::mem::replace(&mut self.leadership, leadership) != leadership;
        for (id, lease) in &mut self.live {
            if has_changed {
                (lease.counted, lease.healthy) = (lease.must_have_counted(), 0);
            }
            match leadership {
                Leadership::Outage => lease.outages += u32::from(has_changed || lease.outages == 0),
                Leadership::Uncertain => lease.led += elapsed,
                Leadership::Healthy(_) => {
                    lease.leaders += u32::from(lease.healthy == 0);
                    lease.led += elapsed;
                    lease.healthy += elapsed;
                }
            }
            let counted = lease.must_have_counted();
            if tolerance.commits_are_fast && counted > lease.ttl + EXPIRY_DELAY {
                let detail = format!(
                    "lease {id} with a TTL of {} ms is alive after {} ms under {} leaders",
                    lease.ttl / MILLISECOND,
                    lease.led / MILLISECOND,
                    lease.leaders
                );
                return Err(Found::new("leases-expire", detail));
            }
        }
        Ok(())
    }
}
