//! Writes measured values into the tables of the book and of `figures.md`.

use std::fs;

use anyhow::{Context as _, bail};

use crate::{row::Row, table::number};

const PAGES: [&str; 2] = [
    concat!(env!("CARGO_MANIFEST_DIR"), "/../book/src/benchmarks.md"),
    concat!(env!("CARGO_MANIFEST_DIR"), "/figures.md"),
];

/// Replaces the last cell of the row's line, on the page that has it.
pub(crate) fn write(row: &Row, value: f64) -> anyhow::Result<()> {
    for path in PAGES {
        let page = fs::read_to_string(path).with_context(|| format!("cannot read {path}"))?;
        if let Some(page) = with_value(&page, row, value) {
            return Ok(fs::write(path, page)?);
        }
    }
    bail!("add a line for {} to {}", row.name, PAGES.join(" or "))
}

fn with_value(page: &str, row: &Row, value: f64) -> Option<String> {
    let start = format!("| `{}` | ", row.name);
    let line = page.lines().find(|line| line.starts_with(&start))?;
    let (cells, _) = line.rsplit_once(" | ")?;
    let unit = row.unit.trim_start_matches('1');
    // Runs differ by a fifth, so a third significant digit would be noise.
    let rounded = format!("{value:.1e}").parse().ok()?;
    Some(page.replace(line, &format!("{cells} | {} {unit} |", number(rounded))))
}

#[test]
fn every_row_has_a_line_whose_value_can_be_replaced() {
    let pages = PAGES.map(|path| fs::read_to_string(path).unwrap()).concat();
    for row in crate::row::select(&[]).unwrap() {
        let written = with_value(&pages, row, 987_654_321.0).unwrap();
        assert_eq!(written.matches(" | 990,000,000 ").count(), 1);
        assert_eq!(written.lines().count(), pages.lines().count());
    }
}
