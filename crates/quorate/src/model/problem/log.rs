//! Logs the start and the end of a group's problems.
//!
//! A problem that comes and goes must not fill the log. Each time that it returns soon after its
//! end, it must stay away twice as long before its next end is logged.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use tokio::time::Instant;
use tracing::{error, info, warn};

use super::{
    Problem,
    kind::{ProblemKind, Severity, describe},
};
use crate::limits::{PROBLEM_ABSENCE, PROBLEM_CAUSES};

/// The `tracing` target of the lines.
pub const PROBLEM_TARGET: &str = "quorate::group::problem";

/// What the log has said about the problems of one group.
#[derive(Debug, Default)]
pub(crate) struct ProblemLog(BTreeMap<ProblemKind, Record>);

#[derive(Debug)]
struct Record {
    /// The start of the current occurrence.
    since: Option<Instant>,
    last_seen: Instant,
    /// The causes that were logged after the last end.
    causes: BTreeSet<String>,
    /// How long the problem must be gone before its end is logged.
    absence: Duration,
}

/// A line for the log.
#[derive(Debug)]
pub(crate) struct Line {
    kind: ProblemKind,
    /// `None` at the problem's end.
    text: Option<String>,
}

impl ProblemLog {
    /// Takes the current problems, and returns the lines that are due.
    pub(crate) fn observe(&mut self, problems: &[Problem], now: Instant) -> Vec<Line> {
        let mut lines = Vec::new();
        for problem in problems {
            let kind = problem.kind;
            let record = self.0.entry(kind).or_insert_with(|| Record {
                since: None,
                last_seen: now,
                causes: BTreeSet::new(),
                absence: PROBLEM_ABSENCE.start,
            });
            record.last_seen = now;
            let has_lasted = now - *record.since.get_or_insert(now) >= describe(kind).delay;
            let has_room = record.causes.len() < PROBLEM_CAUSES;
            if has_lasted && has_room && record.causes.insert(problem.cause.clone()) {
                let text = Some(problem.to_string());
                lines.push(Line { kind, text });
            }
        }
        for (&kind, record) in &mut self.0 {
            if record.last_seen < now {
                record.since = None;
            }
            if now - record.last_seen >= record.absence && !record.causes.is_empty() {
                record.causes.clear();
                record.absence = PROBLEM_ABSENCE.end.min(record.absence * 2);
                lines.push(Line { kind, text: None });
            }
        }
        self.0
            .retain(|_, record| now - record.last_seen <= PROBLEM_ABSENCE.end);
        lines
    }
}

impl Line {
    /// Emits the line. An end has the level of its start, so that no filter shows only one of them.
    pub(crate) fn write(&self, group: &str) {
        let description = describe(self.kind);
        let (kind, ended) = (self.kind.name(), self.text.is_none());
        let mut text = self.text.as_deref().unwrap_or(description.ended).to_owned();
        if description.label != "ALARM" {
            text = format!("{}: {text}", description.label.to_lowercase());
        }
        if ended {
            text.insert_str(0, "resolved: ");
        } else if description.severity == Severity::Error {
            text.insert_str(0, "ALARM: ");
        }
        match description.severity {
            Severity::Info => info!(target: PROBLEM_TARGET, group, kind, ended, "{text}"),
            Severity::Warning => warn!(target: PROBLEM_TARGET, group, kind, ended, "{text}"),
            Severity::Error => error!(target: PROBLEM_TARGET, group, kind, ended, "{text}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::problem::problem;

    /// Observes a problem once a second for an hour. Returns the seconds of its starts and ends.
    fn logged(kind: ProblemKind, is_present: fn(u64) -> bool) -> (Vec<u64>, Vec<u64>) {
        let (mut log, began) = (ProblemLog::default(), Instant::now());
        let (mut starts, mut ends) = (Vec::new(), Vec::new());
        for second in 0..3_600 {
            let found = is_present(second).then(|| problem(kind, format!("{second}"), "wait"));
            for line in log.observe(found.as_slice(), began + Duration::from_secs(second)) {
                match line.text {
                    Some(_) => starts.push(second),
                    None => ends.push(second),
                }
            }
        }
        (starts, ends)
    }

    #[test]
    fn an_outage_is_logged_once_and_an_election_is_not() {
        let is_stalled = |second| matches!(second, 0..2 | 5..7 | 10..60);
        let lines = logged(ProblemKind::Unavailable, is_stalled);
        assert_eq!(lines, (vec![13], vec![60]));
    }

    #[test]
    fn a_flapping_problem_is_logged_a_few_times_and_then_forgotten() {
        let flaps = |second| (second <= 2_000 && second % 4 == 0) || second == 3_000;
        let (starts, ends) = logged(ProblemKind::Quota, flaps);
        assert_eq!(starts, [0, 4, 8, 3_000]);
        assert_eq!(ends, [1, 6, 2_004, 3_001]);
    }
}
