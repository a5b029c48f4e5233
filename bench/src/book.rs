//! Writes measured values into the tables of the book.

use std::fs;

use anyhow::Context as _;

use crate::{row::Row, table::number};

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../book/src/benchmarks.md");

/// Replaces the last cell of the row's line.
pub(crate) fn write(row: &Row, value: f64) -> anyhow::Result<()> {
    let page = fs::read_to_string(PAGE).with_context(|| format!("cannot read {PAGE}"))?;
    let page = with_value(&page, row, value);
    let page = page.with_context(|| format!("{PAGE} has no line for {}", row.name))?;
    Ok(fs::write(PAGE, page)?)
}

fn with_value(page: &str, row: &Row, value: f64) -> Option<String> {
    let start = format!("| `{}` | ", row.name);
    let line = page.lines().find(|line| line.starts_with(&start))?;
    let (cells, _) = line.rsplit_once(" | ")?;
    let unit = row.unit.trim_start_matches('1');
    Some(page.replace(line, &format!("{cells} | {} {unit} |", number(value))))
}

#[test]
fn every_row_has_a_line_whose_value_can_be_replaced() {
    let page = fs::read_to_string(PAGE).unwrap();
    for row in crate::row::select(&[]).unwrap() {
        let written = with_value(&page, row, 987_654_321.0).unwrap();
        assert_eq!(written.matches(" | 987,654,321 ").count(), 1);
        assert_eq!(written.lines().count(), page.lines().count());
    }
}
