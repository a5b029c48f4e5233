//! Client operations as plain data, and their generator.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::generate::swarm::Features;
use crate::util::{
    hex,
    rng::{DurationRange, Rng},
};

/// One client request.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Operation {
    /// The time since the start of the run.
    pub at: Duration,
    /// The peer that receives the request.
    pub peer: usize,
    /// The request.
    pub action: Action,
    /// The client's timeout. A file may call it `timeout`.
    #[serde(alias = "timeout")]
    pub patience: Duration,
    /// The registered client that sends a write with an idempotency key and retries it. With
    /// `None`, the write is sent once, without a key.
    pub client: Option<u32>,
}

/// The content of a client request.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Action {
    /// Writes a value that is unique in the run.
    Insert {
        /// The key's number.
        key: u32,
        /// The size of the value in bytes, at least 8.
        size: u32,
    },
    /// Removes a key.
    Remove {
        /// The key's number.
        key: u32,
    },
    /// Compare-and-swap: writes a value if the current value is the expected one.
    Exchange {
        /// The key's number.
        key: u32,
        /// The size of the value in bytes, at least 8.
        size: u32,
        /// Whether the client expects the last committed value, which usually succeeds. Otherwise
        /// it expects the key to be absent.
        informed: bool,
    },
    /// Reads a key.
    Read {
        /// The key's number.
        key: u32,
        /// Whether the read must see every write that was acknowledged before it began. Otherwise
        /// it must see everything that clients of the same peer have seen.
        linearizable: bool,
    },
    /// Submits a command to the state machine under test.
    Command {
        /// The encoded command.
        #[serde(with = "hex")]
        hex: Bytes,
        /// A description of the command, for reports only.
        #[serde(default, skip_serializing_if = "String::is_empty")]
        text: String,
    },
}

impl Action {
    pub(crate) fn is_read(&self) -> bool {
        matches!(self, Self::Read { .. })
    }
}

/// The rate and the mix of a run's client operations.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct OperationPlan {
    per_second: u64,
    keys: u64,
    largest: u64,
    reads: u64,
    exchanges: u64,
    removes: u64,
    on: Features,
}

impl OperationPlan {
    /// Draws a plan that uses only the features in `on`.
    pub(crate) fn draw(on: &Features, rng: &mut Rng) -> Self {
        let share = |name, drawn| if on.has(name) { drawn } else { 0 };
        Self {
            per_second: rng.scaled(4, 200),
            keys: rng.scaled(1, 1_000),
            largest: rng.scaled(8, 2_048),
            reads: rng.below(60),
            exchanges: share("exchanges", rng.below(20)),
            removes: share("removes", rng.below(15)),
            on: on.clone(),
        }
    }

    /// Draws a read-heavy plan with a high rate and few keys.
    pub(crate) fn reading(rng: &mut Rng) -> Self {
        Self {
            per_second: rng.scaled(50, 200),
            reads: rng.between(40, 80),
            keys: rng.scaled(1, 10),
            largest: 16,
            exchanges: 0,
            removes: 0,
            on: Features::all(),
        }
    }

    /// Draws the operations of a run that lasts `whole`.
    pub(crate) fn operations(&self, nodes: usize, whole: Duration, seed: u64) -> Vec<Operation> {
        let mut rng = Rng::new(seed, "operations", 0);
        let mut names = Rng::new(seed, "named operations", 0);
        let clients = names.scaled(1, 8);
        let named = self.on.has("named-clients");
        let share = names.between(10, 100);
        let whole = u64::try_from(whole.as_micros()).unwrap_or(u64::MAX);
        let between = 2_000_000 / self.per_second.max(1);
        let mut operations = Vec::new();
        let mut at = rng.below(between);
        while at < whole {
            operations.push(Operation {
                at: Duration::from_micros(at),
                peer: rng.index(nodes),
                action: self.action(&mut rng),
                patience: rng.span(DurationRange::micros(100_000, 5_000_000)),
                client: {
                    let (whether, who) = (names.below(100) < share, names.below(clients) as u32);
                    (whether && named).then_some(who)
                },
            });
            // Bursts: every now and then a few operations come at one instant.
            let (burst, pause) = (rng.below(8) == 0, rng.between(1, between));
            if !(burst && self.on.has("bursts")) {
                at += pause;
            }
        }
        operations
    }

    fn action(&self, rng: &mut Rng) -> Action {
        let key = rng.below(self.keys) as u32;
        // One value in a few hundred is too large for a leaf of the tree.
        let (large, huge) = (rng.below(300) == 0, rng.scaled(16 << 10, 300 << 10));
        let usual = rng.scaled(8, self.largest.max(9));
        let size = if large && self.on.has("large-values") {
            huge
        } else {
            usual
        } as u32;
        let what = rng.below(100);
        // Drawn even if unused, so that one operation's kind does not change later draws.
        let (coin, informed) = (rng.coin(), rng.below(4) > 0);
        let (fresh, local) = (
            self.on.has("linearizable-reads"),
            self.on.has("local-reads"),
        );
        if what < self.reads && (fresh || local) {
            Action::Read {
                key,
                linearizable: fresh && (coin || !local),
            }
        } else if (self.reads..self.reads + self.exchanges).contains(&what) {
            Action::Exchange {
                key,
                size,
                informed,
            }
        } else if (self.reads + self.exchanges..self.reads + self.exchanges + self.removes)
            .contains(&what)
        {
            Action::Remove { key }
        } else {
            Action::Insert { key, size }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operations_fill_the_run_and_name_peers_that_exist() {
        let mut kinds = [0; 4];
        for seed in 0..20 {
            let plan = OperationPlan::draw(&Features::all(), &mut Rng::new(seed, "load", 0));
            let operations = plan.operations(3, Duration::from_secs(10), seed);
            assert!(operations.len() > 10, "{} operations", operations.len());
            assert!(operations.is_sorted_by_key(|operation| operation.at));
            for operation in &operations {
                assert!(operation.peer < 3 && operation.at < Duration::from_secs(10));
                kinds[match operation.action {
                    Action::Insert { size, .. } => {
                        assert!(size >= 8);
                        0
                    }
                    Action::Remove { .. } => 1,
                    Action::Exchange { .. } => 2,
                    Action::Read { .. } => 3,
                    Action::Command { .. } => unreachable!(),
                }] += 1;
            }
        }
        assert!(kinds.iter().all(|count| *count > 50), "{kinds:?}");
    }
}
