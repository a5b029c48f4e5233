//! Static limits on faults. A scenario that no quorum could survive is never generated, and is
//! refused in a file.
//!
//! This module checks only what follows from the scenario alone. Limits that depend on the run,
//! such as the current voters and the data that each holds, are checked when a fault is due. The
//! run may then skip the fault; see [`crate::world::faults::atlas`].

use std::time::Duration;

use super::{
    Scenario, Storage,
    fault::{Damage, Fault, FaultKind},
};

/// Returns the final number of voters in a group that wants `wanted`. The number is odd, because
/// voters are added in pairs.
pub(crate) fn voters(nodes: usize, wanted: usize) -> usize {
    let voters = wanted.min(nodes);
    voters.saturating_sub(usize::from(voters.is_multiple_of(2)))
}

/// Returns how many of `nodes` peers can fail while a quorum's worth of peers remains.
pub(crate) fn without(nodes: usize, wanted: usize) -> usize {
    nodes.saturating_sub(voters(nodes, wanted) / 2 + 1)
}

/// Removes the faults that no quorum would survive from a generated scenario.
pub(crate) fn spare(scenario: &mut Scenario) {
    let most = without(scenario.peers.len(), scenario.profile.voters);
    scenario.broken.truncate(most);
    if scenario.storage == Storage::Disk {
        let mut losses = Losses::new(most);
        scenario.faults.retain(|fault| losses.survive(fault));
    } else {
        scenario.faults.retain(|fault| !forgets_all(fault));
    }
}

/// Returns true if a fault erases every copy of an in-memory group.
pub(crate) fn forgets_all(fault: &Fault) -> bool {
    matches!(fault.kind, FaultKind::Darkness { .. })
}

/// Tracks the peers that have lost their disks, over the faults of a scenario.
#[derive(Debug)]
pub(crate) struct Losses {
    most: usize,
    /// Each such peer, with the time of its restart.
    gone: Vec<(usize, Duration)>,
}

impl Losses {
    /// Creates a tracker for a cluster that tolerates the loss of `most` peers.
    pub(crate) fn new(most: usize) -> Self {
        let gone = Vec::new();
        Self { most, gone }
    }

    /// Returns how many peers may lack their disks at the same time.
    pub(crate) fn most(&self) -> usize {
        self.most
    }

    /// Records the next fault in time order. Returns true if a quorum keeps its disks.
    ///
    /// A fault that would exceed the limit is not recorded.
    pub(crate) fn survive(&mut self, fault: &Fault) -> bool {
        let lost = Damage::of(&fault.kind).filter(|(_, damage, _)| damage.ends_incarnation());
        let Some((peer, _, away)) = lost else {
            return true;
        };
        self.gone
            .retain(|(other, back)| *other != peer && *back > fault.at);
        let survives = self.gone.len() < self.most;
        if survives {
            self.gone.push((peer, fault.at.saturating_add(away)));
        }
        survives
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quorum_of_the_wanted_voters_stays() {
        let table = [
            (1, 5, 0),
            (2, 5, 1),
            (3, 5, 1),
            (4, 5, 2),
            (5, 5, 2),
            (5, 3, 3),
            (5, 1, 4),
            (7, 5, 4),
        ];
        for (nodes, wanted, most) in table {
            assert_eq!(
                without(nodes, wanted),
                most,
                "{nodes} peers, {wanted} voters"
            );
        }
    }

    #[test]
    fn disks_lost_one_after_the_other_are_survived_and_a_majority_at_once_is_not() {
        let second = Duration::from_secs(1);
        let wiped = |at: u32, peer| Fault {
            at: second * at,
            kind: FaultKind::WipedDisk {
                peer,
                away: second * 3,
            },
        };
        let survived = |faults: &[Fault]| {
            let mut losses = Losses::new(1);
            let survived = faults.iter().map(|fault| losses.survive(fault));
            survived.collect::<Vec<_>>()
        };
        assert_eq!(survived(&[wiped(0, 0), wiped(3, 1)]), [true, true]);
        assert_eq!(survived(&[wiped(0, 0), wiped(2, 0)]), [true, true]);
        let at_once = [wiped(0, 0), wiped(2, 1), wiped(3, 2)];
        assert_eq!(survived(&at_once), [true, false, true]);
    }
}
