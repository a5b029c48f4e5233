//! The summary that `quorate simulate` prints at the end.

use std::{collections::BTreeMap, time::Duration};

use quorate_sim::{Batch, Report};
use serde::Serialize;

use crate::base::output;

/// The most violations that the JSON lists. Among thousands, the first ones are enough.
const LISTED: usize = 100;

/// The summary of a batch.
#[derive(Debug, Serialize)]
pub(crate) struct Summary {
    seeds: u64,
    simulated_hours: f64,
    events: u64,
    /// Injected faults by stable name. Scripts depend on these keys.
    faults: BTreeMap<&'static str, u64>,
    /// How often each coverage mark was reached.
    marks: BTreeMap<&'static str, u64>,
    pub(crate) violations: u64,
    /// The violations of the first failing seeds.
    details: Vec<Detail>,
    /// Simulated seconds per second of CPU time.
    speed: f64,
    trace_hash: String,
    /// The result of `--shrink` for the first failing seed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) shrunk: Option<ShrunkDetail>,
}

/// One violation of an invariant.
#[derive(Debug, Serialize)]
struct Detail {
    seed: u64,
    invariant: &'static str,
    peer: Option<usize>,
    /// In seconds since the start of the run.
    at: f64,
    detail: String,
    replay: String,
}

/// The file and the size of a shrunk scenario.
#[derive(Debug, Serialize)]
pub(crate) struct ShrunkDetail {
    pub(crate) file: String,
    pub(crate) invariant: &'static str,
    pub(crate) faults: usize,
    pub(crate) operations: usize,
    pub(crate) peers: usize,
    pub(crate) trials: u64,
}

impl Summary {
    /// Summarizes a batch that took `worked` of CPU time.
    pub(crate) fn of(batch: &Batch, worked: Duration) -> Self {
        let simulated = batch.simulated.as_secs_f64();
        let violations = batch.failures.iter().map(|report| report.violations.len());
        Self {
            seeds: batch.seeds,
            simulated_hours: simulated / 3_600.0,
            events: batch.events,
            faults: batch.faults.clone(),
            marks: batch.marks.clone(),
            violations: violations.sum::<usize>() as u64,
            details: batch
                .failures
                .iter()
                .flat_map(details)
                .take(LISTED)
                .collect(),
            speed: simulated / worked.as_secs_f64().max(1e-9),
            trace_hash: format!("{:032x}", batch.trace_hash),
            shrunk: None,
        }
    }

    /// Prints the summary as one line of JSON, or as a table.
    pub(crate) fn print(&self, json: bool) -> std::io::Result<()> {
        if json {
            return output::print(output::line(self).as_bytes());
        }
        let faults: u64 = self.faults.values().sum();
        let rows = [
            ("seeds", self.seeds.to_string()),
            ("simulated hours", format!("{:.3}", self.simulated_hours)),
            ("events", self.events.to_string()),
            (
                "faults",
                format!("{faults} injected (kinds: {})", self.faults.len()),
            ),
            ("coverage marks", format!("{} reached", self.marks.len())),
            ("violations", self.violations.to_string()),
            (
                "speed",
                format!("{:.0} simulated seconds per core-second", self.speed),
            ),
            ("trace hash", self.trace_hash.clone()),
        ];
        let rows = rows.map(|(name, value)| vec![name.to_owned(), value]);
        output::print(output::columns(&rows).as_bytes())
    }
}

fn details(report: &Report) -> impl Iterator<Item = Detail> {
    report.violations.iter().map(|violation| Detail {
        seed: report.seed,
        invariant: violation.invariant,
        peer: violation.peer,
        at: violation.at.as_secs_f64(),
        detail: violation.detail.clone(),
        replay: report.replay.clone(),
    })
}
