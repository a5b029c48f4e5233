//! Static limits on faults. A scenario that no quorum could survive is never generated, and is
//! refused in a file.
//!
//! Only what the scenario alone tells is judged here. What hangs on the moment (who votes by now,
//! and who has what) is weighed while it runs, and a fault left out then: see
//! [`crate::world::faults::atlas`].

use std::time::Duration;

use super::{
    Scenario, Storage,
    fault::{Damage, Fault, FaultKind},
};

/// Returns how many voters a group has in the end that wants so many: as it grows by two, it has an
/// odd number of them.
pub(crate) fn voters(nodes: usize, wanted: usize) -> usize {
    let voters = wanted.min(nodes);
    voters.saturating_sub(usize::from(voters.is_multiple_of(2)))
}

/// Returns how many of `nodes` a quorum can do without, of as many voters as the group wants.
pub(crate) fn without(nodes: usize, wanted: usize) -> usize {
    nodes.saturating_sub(voters(nodes, wanted) / 2 + 1)
}

/// Leaves out of a drawn scenario what no quorum would survive.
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

/// Tells whether a fault leaves nothing of a group in memory.
pub(crate) fn forgets_all(fault: &Fault) -> bool {
    matches!(fault.kind, FaultKind::Darkness { .. })
}

/// Whose disks are lost, fault by fault.
#[derive(Debug)]
pub(crate) struct Losses {
    most: usize,
    /// Each with when it is back.
    gone: Vec<(usize, Duration)>,
}

impl Losses {
    /// Starts with a cluster that can do without `most` of its peers.
    pub(crate) fn new(most: usize) -> Self {
        let gone = Vec::new();
        Self { most, gone }
    }

    /// Returns how many may be without their disks at one time.
    pub(crate) fn most(&self) -> usize {
        self.most
    }

    /// Takes the next fault, in order of time; tells whether a quorum keeps its disks.
    ///
    /// A fault that takes one too many does not count.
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
