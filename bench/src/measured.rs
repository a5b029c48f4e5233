//! The values of one run. Each benchmark runs at most once, when one of its rows is first needed.

use std::collections::BTreeMap;

use anyhow::Context as _;

use crate::row::{BENCHMARKS, Benchmark, Row};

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
}

impl Measured {
    /// Returns a row's value, or `None` if the program that it measures is not installed.
    pub(crate) async fn value_of(&mut self, name: &str) -> anyhow::Result<Option<f64>> {
        if !self.values.contains_key(name) {
            let has_row = |it: &&Benchmark| it.rows.iter().any(|row| row.name == name);
            let benchmark = BENCHMARKS.iter().find(has_row);
            let benchmark = benchmark.with_context(|| format!("there is no row {name}"))?;
            let values = (benchmark.measure)().await;
            let values = values.with_context(|| format!("cannot measure {name}"))?;
            for (at, row) in benchmark.rows.iter().enumerate() {
                self.values.insert(row.name, values.get(at).copied());
            }
        }
        Ok(self.values[name])
    }

    /// Returns a row's target, and measures the rows that it depends on.
    pub(crate) async fn bound_of(&mut self, row: &Row) -> anyhow::Result<Option<Bound>> {
        let Some(target) = row.target else {
            return Ok(None);
        };
        let mut base = if target.rows.is_empty() { 1.0 } else { 0.0 };
        for name in target.rows {
            match self.value_of(name).await? {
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
