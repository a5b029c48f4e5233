//! How rows are printed: a table for people, lines of JSON for programs.

use serde::Serialize;

use crate::{measured::Bound, row::Row, version};

/// Prints rows as they are measured.
#[derive(Debug)]
pub(crate) struct Output {
    json: bool,
}

/// A row for programs.
#[derive(Debug, Serialize)]
struct Line {
    row: &'static str,
    value: f64,
    unit: &'static str,
    /// What was measured, with its version.
    of: String,
    /// The bound in the same unit; nothing if nothing is asked of the row.
    target: Option<f64>,
}

impl Output {
    /// Starts the output.
    pub(crate) fn new(json: bool) -> Self {
        if !json {
            println!(
                "{:<32} {:>12} {:<8} {:<26} target",
                "row", "value", "unit", "of"
            );
        }
        Self { json }
    }

    /// Prints one row.
    pub(crate) fn print(&self, row: &Row, value: f64, target: Option<Bound>) {
        if self.json {
            let line = Line {
                row: row.name,
                value: round(value),
                unit: row.unit,
                of: version::of(row.package),
                target: target.map(|target| match target {
                    Bound::AtMost(bound) | Bound::AtLeast(bound) => round(bound),
                }),
            };
            let line = serde_json::to_string(&line).expect("names and numbers become JSON");
            println!("{line}");
        } else {
            let (name, value, unit) = (row.name, number(value), row.unit);
            let of = version::of(row.package);
            println!(
                "{name:<32} {value:>12} {unit:<8} {of:<26} {}",
                verdict(target)
            );
        }
    }
}

fn verdict(target: Option<Bound>) -> String {
    match target {
        None => String::new(),
        Some(Bound::AtMost(bound)) => format!("<= {}", number(bound)),
        Some(Bound::AtLeast(bound)) => format!(">= {}", number(bound)),
    }
}

/// Keeps one digit behind the point, two of what is below ten: the machine does not repeat more.
pub(crate) fn round(value: f64) -> f64 {
    let parts = if value.abs() < 10.0 { 100.0 } else { 10.0 };
    (value * parts).round() / parts
}

/// Writes a number with its thousands set apart.
pub(crate) fn number(value: f64) -> String {
    let rounded = round(value).to_string();
    let (whole, fraction) = rounded.split_once('.').unwrap_or((&rounded, ""));
    let mut text = String::new();
    for (at, digit) in whole.chars().enumerate() {
        if at > 0 && (whole.len() - at).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    if whole.len() < 4 && !fraction.is_empty() {
        text = format!("{text}.{fraction}");
    }
    text
}
