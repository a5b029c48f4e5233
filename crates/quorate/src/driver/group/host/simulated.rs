//! Gives the testkit the digest of each state, so that it finds a nondeterministic machine.

use quorate_env::unstable::{self as env, StateDigest};

use super::Host;

impl Host {
    /// Does nothing outside a simulation.
    pub(super) fn compare_simulated_state(&self) {
        let Some(simulated) = env::host() else {
            return;
        };
        let replica = self.state.replica();
        let has_one_encoding = replica
            .machine()
            .opaque()
            .is_none_or(|kind| kind.is_canonical());
        if !has_one_encoding || replica.has_failed() {
            return;
        }
        let mut tree = replica.peek_tree();
        if tree.is_awake() {
            let Ok(written) = tree.written() else {
                return;
            };
            tree = written;
        }
        // The salt follows from the history's id, which the status shows only after the turn.
        let salt = tree.salt().0;
        let cursor = replica.applied();
        simulated.compare(StateDigest {
            label: &self.group_shared.log_label,
            history: [
                self.group_shared.group.0,
                std::array::from_fn(|at| salt[at]),
            ],
            cursor: [cursor.index.0, cursor.term.0],
            digest: tree.digest().0,
        });
    }
}
