//! The results of simulating a user's state machine, and their text form.

use std::fmt;

use super::run::{Batch, Report};
use crate::{
    scenario::{file::ScenarioFile, operation::Operation},
    util::{
        text::{Text, counted, text},
        violation::Violation,
    },
};

/// The result of [`Simulation::run`](crate::Simulation::run).
///
/// `Display` prints a summary. `{:#}` also prints each shrunk scenario file.
#[derive(Clone, Debug, Default)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Findings {
    /// The totals of all runs.
    pub batch: Batch,
    /// One finding per violated invariant, from the first seed that violated it.
    pub found: Vec<Finding>,
}

/// A violated invariant, with the smallest scenario that was found to violate it.
#[derive(Clone, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Finding {
    /// The first seed that violated the invariant.
    pub seed: u64,
    /// The violation in the shrunk scenario.
    pub violation: Violation,
    /// The numbers of peers, faults and operations before shrinking.
    pub before: (usize, usize, usize),
    /// The same numbers after shrinking.
    pub after: (usize, usize, usize),
    /// The shrunk scenario. [`crate::Simulation::replay`] runs its JSON form.
    pub file: ScenarioFile,
    /// The number of runs that shrinking took.
    pub trials: u64,
    /// The report of the shrunk scenario, with its event diagram.
    pub report: Report,
}

impl Findings {
    /// Returns true if no seed violated an invariant.
    pub fn is_clean(&self) -> bool {
        self.batch.failures.is_empty()
    }

    /// Returns true if there is a finding for `invariant`.
    pub(crate) fn has(&self, invariant: &str) -> bool {
        let mut found = self.found.iter();
        found.any(|finding| finding.violation.invariant == invariant)
    }
}

impl fmt::Display for Findings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let batch = &self.batch;
        let faults: u64 = batch.faults.values().sum();
        write!(
            f,
            "{} of {} seeds failed, after {} faults and {} commands",
            batch.failures.len(),
            batch.seeds,
            faults,
            batch.operations.begun,
        )?;
        for finding in &self.found {
            write!(f, "\n\n{finding}")?;
            if f.alternate() {
                write!(f, "\n\n{}", finding.file.to_json().trim_end())?;
            }
        }
        Ok(())
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Violation {
            invariant, detail, ..
        } = &self.violation;
        let of = |(peers, faults, operations): (usize, usize, usize)| {
            let peers = counted(peers, "peer");
            let faults = counted(faults, "fault");
            let operations = counted(operations, "operation");
            format!("{peers}, {faults}, {operations}")
        };
        writeln!(f, "violation of {invariant}, first in seed {}:", self.seed)?;
        writeln!(f, "  {detail}")?;
        let (before, after) = (of(self.before), of(self.after));
        write!(
            f,
            "shrunk in {} runs from {before} to {after}:",
            self.trials
        )?;
        let scenario = &self.file.scenario;
        for fault in &scenario.faults {
            write!(f, "\n  at {}: {}", fault.at.text(), fault.kind)?;
        }
        for operation in &scenario.operations {
            let Operation {
                at, peer, action, ..
            } = operation;
            f.write_str(&text!("\n  at {}, through peer {peer}: {}", at, action))?;
        }
        Ok(())
    }
}
