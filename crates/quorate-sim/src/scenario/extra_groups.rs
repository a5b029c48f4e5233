//! Extra groups in a scenario: groups that share the peers, links and log of the main group.

use super::{
    Scenario, Storage,
    fault::FaultKind,
    generate::swarm::Features,
    operation::{Operation, OperationPlan},
};
use crate::util::rng::{DurationRange, Rng};
use serde::{Deserialize, Serialize};

/// The bits of an operation's number that count the operations within one group.
pub(crate) const OPERATIONS: u32 = 40;

/// One in this many runs with disks has extra groups.
const RARITY: u64 = 3;

/// The faults that may destroy synced data.
const LOSSES: [&str; 10] = [
    "bit-rot",
    "misdirected-write",
    "truncated-file",
    "missing-file",
    "lost-name",
    "bad-superblocks",
    "wiped-disk",
    "copied-directory",
    "restored-directory",
    "bad-checkpoint",
];

/// An additional group on every peer, which shares the links and the log of the main group.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct ExtraGroup {
    /// The delay between a peer's start and its opening of the group.
    pub opened: DurationRange,
    /// The client operations, sorted by time. None has an idempotency key.
    pub operations: Vec<Operation>,
}

/// Adds extra groups if the seed selects them, and removes the faults that they might not survive.
pub(crate) fn draw(scenario: &mut Scenario, on: &Features) {
    let mut rng = Rng::new(scenario.seed, "groups beside", u64::MAX);
    if scenario.storage != Storage::Disk || rng.below(RARITY) != 0 {
        return;
    }
    let late = rng.scaled(1, 30_000_000);
    for place in 0..rng.between(1, 2) {
        let mut operations = OperationPlan::draw(on, &mut rng).operations(
            scenario.peers.len(),
            scenario.safety,
            scenario.seed ^ (place + 1) << 32,
        );
        let every = rng.scaled(1, 200);
        operations.retain(|_| rng.below(every) == 0);
        for operation in &mut operations {
            operation.client = None;
        }
        scenario.beside.push(ExtraGroup {
            opened: DurationRange::micros(0, late),
            operations,
        });
    }
    scenario.faults.retain(|fault| !takes_synced(&fault.kind));
}

/// Returns true if a fault may destroy synced data.
pub(crate) fn takes_synced(kind: &FaultKind) -> bool {
    LOSSES.contains(&kind.name())
}
