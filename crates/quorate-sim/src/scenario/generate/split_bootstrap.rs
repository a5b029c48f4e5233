//! The generator of split-brain scenarios: two partitions each bootstrap the group, and meet later.
//!
//! One seed in six adds a split bootstrap to its other faults. The peers start on two sides of a
//! partition, each side bootstraps the group, and the partition heals later. Whether a history
//! survives depends on whether clients have used it by then. Clients therefore start late on both
//! sides in half of these runs, and on one side in a quarter.

use std::time::Duration;

use quorate_core::{Bootstrap, limits::VOTERS};

use crate::{
    scenario::{
        Scenario, Storage,
        fault::{Fault, FaultKind},
    },
    util::rng::Rng,
};

/// The plan of a split bootstrap.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Apart {
    /// Each peer's bootstrap mode at its first start. `again` has the modes at restarts.
    pub(crate) forms: Vec<Bootstrap>,
    pub(crate) again: Vec<Bootstrap>,
    /// The peers on one side of the partition.
    side: Vec<usize>,
    /// The duration of the partition.
    lasts: Duration,
    /// The start times of the clients outside `side`, and of those in it.
    quiet: [Duration; 2],
}

impl Apart {
    /// Draws a plan for one seed in six.
    pub(crate) fn draw(
        nodes: usize,
        storage: Storage,
        safety: Duration,
        rng: &mut Rng,
    ) -> Option<Self> {
        if nodes < 2 || safety.is_zero() || rng.below(6) != 0 {
            return None;
        }
        Some(Self::drawn(nodes, storage, safety, rng))
    }

    /// Draws a plan whose clients start just after the partition heals. Needs at least two peers.
    pub(crate) fn draw_meeting(
        nodes: usize,
        storage: Storage,
        safety: Duration,
        rng: &mut Rng,
    ) -> Self {
        let lasts = Duration::from_millis(rng.scaled(500, 4_000));
        let mut quiet = || lasts + Duration::from_millis(rng.scaled(1, 1_000));
        let quiet = [quiet(), quiet()];
        Self {
            lasts,
            quiet,
            ..Self::drawn(nodes, storage, safety, rng)
        }
    }

    fn drawn(nodes: usize, storage: Storage, safety: Duration, rng: &mut Rng) -> Self {
        let mut side: Vec<usize> = (0..nodes).collect();
        rng.shuffle(&mut side);
        let rest = side.split_off(1 + rng.index(nodes - 1));
        let forms = draw_forms(nodes, &side, &rest, rng);
        // A restarted in-memory peer has forgotten that it bootstrapped the group.
        let again = forms
            .iter()
            .map(|form| match form {
                Bootstrap::Alone if storage == Storage::Memory => Bootstrap::Join,
                form => *form,
            })
            .collect();
        let whole = u64::try_from(safety.as_millis()).unwrap_or(u64::MAX);
        let lasts = Duration::from_millis(rng.scaled(100, whole.max(200) / 2));
        let late = Duration::from_millis(rng.scaled(500, whole.max(1_000)));
        let none = Duration::ZERO;
        let quiet = [[none, none], [late, none], [late, late], [late, late]][rng.index(4)];
        side.sort_unstable();
        Self {
            forms,
            again,
            side,
            lasts,
            quiet,
        }
    }

    /// Adds the partition to `scenario`, and removes the operations before the clients' start.
    pub(crate) fn change(self, scenario: &mut Scenario) {
        let Self {
            side, lasts, quiet, ..
        } = self;
        let begins = |peer: usize| quiet[usize::from(side.contains(&peer))];
        scenario
            .operations
            .retain(|operation| operation.at >= begins(operation.peer));
        scenario.faults.insert(
            0,
            Fault {
                at: Duration::ZERO,
                kind: FaultKind::Partition { side, lasts },
            },
        );
    }
}

/// Draws the bootstrap modes, so that each side bootstraps the group.
fn draw_forms(nodes: usize, side: &[usize], rest: &[usize], rng: &mut Rng) -> Vec<Bootstrap> {
    let how = rng.below(4);
    // Both sides can bootstrap if they expect only as many peers as the smaller side has.
    let smaller = side.len().min(rest.len()).min(VOTERS);
    let mut forms = vec![Bootstrap::Join; nodes];
    match how {
        0 => forms.fill(Bootstrap::Auto { locked: false }),
        1 => forms.fill(Bootstrap::Expect(smaller)),
        // Each side expects at most its own size, so the two numbers may differ.
        2 => {
            for part in [side, rest] {
                let count = 1 + rng.index(part.len().min(VOTERS));
                for peer in part.iter().take(count) {
                    forms[*peer] = Bootstrap::Expect(count);
                }
            }
        }
        _ => {
            for part in [side, rest] {
                forms[part[rng.index(part.len())]] = Bootstrap::Alone;
            }
        }
    }
    forms
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_side_has_a_peer_that_bootstraps() {
        let mut drawn = 0;
        for seed in 0..300 {
            let mut rng = Rng::new(seed, "apart", 0);
            let safety = Duration::from_secs(20);
            let Some(apart) = Apart::draw(5, Storage::Memory, safety, &mut rng) else {
                continue;
            };
            drawn += 1;
            for inside in [true, false] {
                let founds = (0..5)
                    .filter(|peer| apart.side.contains(peer) == inside)
                    .any(|peer| apart.forms[peer] != Bootstrap::Join);
                assert!(founds, "seed {seed}: {apart:?}");
            }
        }
        assert!((20..100).contains(&drawn), "{drawn} of 300");
    }
}
