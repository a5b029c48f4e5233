//! What the server adds to the problems that the library finds.

use quorate::{
    Group, StallReason,
    health::{Problem, ProblemKind},
    unstable::problems::ProblemSource,
};
use tokio::sync::watch;

pub(super) struct OwnProblems {
    pub(super) group: Group<()>,
    /// Why this peer only joins, if its options do not make that obvious.
    pub(super) join_reason: Option<String>,
    pub(super) backup_off: Option<Problem>,
    /// What has become of the state since the data directory was lost.
    pub(super) rescue: watch::Sender<Option<String>>,
}

impl ProblemSource for OwnProblems {
    fn report(&self, problems: &mut Vec<Problem>) {
        // A problem of discovery explains the wait better.
        let is_explained = problems
            .iter()
            .any(|problem| problem.kind == ProblemKind::Discovery);
        for problem in problems.iter_mut() {
            let next_step = match problem.kind {
                ProblemKind::Poisoned => self.rescue.borrow().clone(),
                ProblemKind::NotJoined if !is_explained => self.join_reason(),
                _ => None,
            };
            if let Some(next_step) = next_step {
                problem.next_step = next_step;
            }
        }
        problems.extend(self.backup_off.clone());
    }
}

impl OwnProblems {
    fn join_reason(&self) -> Option<String> {
        match self.group.status().stall()?.cause {
            StallReason::NobodyInSight | StallReason::NoGroup { .. } => self.join_reason.clone(),
            _ => None,
        }
    }
}
