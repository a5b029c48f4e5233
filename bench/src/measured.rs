//! The values of one run. Each benchmark runs at most once, when one of its rows is first needed.

use std::collections::BTreeMap;

use anyhow::ensure;

use crate::{
    deadline, process,
    row::{self, Benchmark, Row},
};

/// The hidden argument that makes this program run the benchmark of one row.
pub(crate) const ARGUMENT: &str = "measure";

/// A row's target on this machine.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) enum Bound {
    AtMost(f64),
    AtLeast(f64),
}

/// The values that have been measured, by row.
#[derive(Debug, Default)]
pub(crate) struct Measured {
    values: BTreeMap<&'static str, Option<f64>>,
    failed: Vec<&'static str>,
}

impl Measured {
    /// Returns a row's value, or `None` if it has failed or its program is not installed.
    pub(crate) fn value_of(&mut self, name: &str) -> anyhow::Result<Option<f64>> {
        if !self.values.contains_key(name) {
            let benchmark = row::benchmark_of(name)?;
            let names: Vec<_> = benchmark.rows.iter().map(|row| row.name).collect();
            let values = run(benchmark).unwrap_or_else(|error| {
                eprintln!("failed: {}: {error:#}", names.join(", "));
                self.failed.extend(&names);
                Vec::new()
            });
            for (at, name) in names.into_iter().enumerate() {
                self.values.insert(name, values.get(at).copied());
            }
        }
        Ok(self.values[name])
    }

    /// Returns an error that names the rows that have failed, if there are any.
    pub(crate) fn finish(self) -> anyhow::Result<()> {
        ensure!(
            self.failed.is_empty(),
            "these rows failed: {}",
            self.failed.join(", ")
        );
        Ok(())
    }

    /// Returns a row's target, and measures the rows that it depends on.
    pub(crate) fn bound_of(&mut self, row: &Row) -> anyhow::Result<Option<Bound>> {
        let Some(target) = row.target else {
            return Ok(None);
        };
        let mut base = if target.rows.is_empty() { 1.0 } else { 0.0 };
        for name in target.rows {
            match self.value_of(name)? {
                Some(value) => base += value,
                None => return Ok(None),
            }
        }
        let bound = target.factor * base + target.offset;
        Ok(Some(match target.is_minimum {
            true => Bound::AtLeast(bound),
            false => Bound::AtMost(bound),
        }))
    }
}

fn run(benchmark: &Benchmark) -> anyhow::Result<Vec<f64>> {
    let mut command = process::this()?;
    command.arg(format!("--{ARGUMENT}={}", benchmark.rows[0].name));
    // The build happens here, so that it does not count towards the deadline.
    if let Some(program) = benchmark.program {
        command.env(program.variable, program.path()?);
    }
    deadline::values_from(&mut command, benchmark.deadline)
}
