//! Tasks: transactions, lock clients and recoveries as operations of a scenario.
//!
//! The released [`Action`] enum is exhaustive. In a scenario without a subject, an
//! [`Action::Command`] whose bytes are a [`Task`] in JSON therefore stands for that task. Only a
//! scenario with a task runs the collections in their current version, so older scenario files
//! replay unchanged.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{Scenario, operation::Action};

/// A client task that needs version 2 of the collections. Convert it into an [`Action`] with
/// `into`.
///
/// A scenario's tasks start from [`Scenario::operations`]. Its peers must list version 2 in
/// [`PeerPlan::reads`](crate::PeerPlan::reads), or the group refuses them.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
#[non_exhaustive]
pub enum Task {
    /// Reads keys from the peer's local state. One transaction then writes the first key, adds to
    /// a counter and appends to a list, unless one of the keys has changed.
    Transact {
        /// The numbers of at most 64 keys.
        keys: Vec<u32>,
        /// Whether the conditions compare modified cursors instead of values.
        by_cursor: bool,
    },
    /// Takes a lease and a lock, and makes writes that are conditional on its fencing token. The
    /// client renews the lease three times per TTL, and changes its peer after a failure.
    Lock {
        /// The lock's number.
        lock: u32,
        /// Whether the client queues for a lock that is held.
        wait: bool,
        /// The lease's TTL, in milliseconds.
        ttl_ms: u32,
        /// How long the client holds the lock, in milliseconds.
        hold_ms: u32,
        /// How the client ends.
        end: LockEnd,
    },
    /// Erases the disks of all other peers, and recovers the group from this peer's data directory.
    /// It is skipped unless the peer runs and has a disk with checkpoints. The scenario must have
    /// only tasks, and none with an idempotency key.
    Recover,
}

/// The last step of a [`Task::Lock`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum LockEnd {
    /// The client unlocks, and lets its lease expire.
    Unlock,
    /// The client revokes its lease.
    Revoke,
    /// The client crashes, so its lease expires.
    Crash,
}

impl fmt::Display for Task {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Transact { keys, .. } => {
                f.write_str("transaction on keys")?;
                keys.iter().try_for_each(|key| write!(f, " {key}"))
            }
            Self::Lock {
                lock,
                wait,
                ttl_ms,
                hold_ms,
                end,
            } => {
                let verb = if *wait { "lock" } else { "try-lock" };
                let end = match end {
                    LockEnd::Unlock => "unlock",
                    LockEnd::Revoke => "revoke",
                    LockEnd::Crash => "crash",
                };
                write!(
                    f,
                    "{verb} {lock} with TTL {ttl_ms} ms, {end} after {hold_ms} ms"
                )
            }
            Self::Recover => f.write_str("recover from this peer"),
        }
    }
}

impl From<Task> for Action {
    fn from(task: Task) -> Self {
        let json = serde_json::to_vec(&task).expect("plain data has a form in JSON");
        Self::Command {
            hex: json.into(),
            text: task.to_string(),
        }
    }
}

impl Action {
    /// Reads an action that was made from a [`Task`].
    pub(crate) fn task(&self) -> Option<Task> {
        match self {
            Self::Command { hex, .. } => serde_json::from_slice(hex).ok(),
            _ => None,
        }
    }
}

impl Scenario {
    /// Returns the position and the reason of the first operation that the task checkers could not
    /// judge.
    pub(super) fn unfit_task(&self) -> Option<(usize, &'static str)> {
        let tasks = Vec::from_iter(self.operations.iter().map(|it| it.action.task()));
        let recovers = tasks.contains(&Some(Task::Recover));
        let mut all = self.operations.iter().zip(&tasks).enumerate();
        all.find_map(|(number, (operation, task))| match task {
            _ if self.subject.is_some() => None,
            Some(Task::Transact { keys, .. }) if keys.len() > 64 => {
                Some((number, "a transaction reads at most 64 keys"))
            }
            _ if recovers && (task.is_none() || operation.client.is_some()) => Some((
                number,
                "a scenario with a recovery takes only tasks, without a \"client\"",
            )),
            _ => None,
        })
    }
}
