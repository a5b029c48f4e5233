//! Every benchmark has one published figure, and the ratios in the text follow from the figures.

use std::collections::{BTreeMap, BTreeSet};

use super::repository::{report, text_of};

const BOOK: &str = "book/src/benchmarks.md";

#[test]
fn every_row_of_the_benchmarks_is_listed_once() {
    let source = text_of("bench/src/row.rs");
    let literals = source.split('"').skip(1).step_by(2);
    let measured: BTreeSet<&str> = literals.filter(|text| is_row(text)).collect();
    assert!(measured.len() >= 10, "the rows were not found");
    let pages = text_of(BOOK) + &text_of("bench/figures.md");
    let mut listed: Vec<&str> = figures_in(&pages).map(|(name, _)| name).collect();
    listed.sort_unstable();
    assert_eq!(
        listed,
        Vec::from_iter(measured),
        "list each row of bench/src/row.rs in either {BOOK} or bench/figures.md"
    );
}

/// A comment after each ratio names its rows: `2.4 x <!-- a.b_us / c.d_us -->`.
#[test]
fn the_stated_ratios_follow_from_the_figures_in_the_book() {
    let (book, readme) = (text_of(BOOK), text_of("README.md"));
    let figures: BTreeMap<&str, f64> = figures_in(&book).collect();
    let (mut violations, mut seen) = (Vec::new(), 0);
    let text = readme + &book;
    let parts: Vec<&str> = text.split(" x <!-- ").collect();
    for (before, after) in parts.iter().zip(&parts[1..]) {
        seen += 1;
        let stated = before.split_whitespace().next_back().unwrap_or_default();
        let (rows, _) = after.split_once(" -->").unwrap();
        let ratio = match rows.split_once(" / ") {
            Some((row, base)) => figures[row] / figures[base],
            None => figures[rows],
        };
        let decimals = stated.split_once('.').map_or(0, |(_, digits)| digits.len());
        let right = format!("{ratio:.decimals$}");
        if stated != right {
            violations.push(format!("{rows}: {stated} should be {right}"));
        }
    }
    assert!(seen >= 3, "only {seen} ratios were found");
    report(
        "the README and the book give the same figures",
        "correct the ratio in README.md or book/src/benchmarks.md",
        &violations,
    );
}

/// Returns the name and the value of each table row that starts with a benchmark's name.
fn figures_in(page: &str) -> impl Iterator<Item = (&str, f64)> {
    page.lines().filter_map(|line| {
        let cells: Vec<&str> = line.trim_matches('|').split(" | ").map(str::trim).collect();
        let [name, _, measured] = cells[..] else {
            return None;
        };
        let name = name.trim_matches('`');
        is_row(name).then_some((name, number_in(measured)?))
    })
}

/// Returns the first word that is a number, which may have commas between its thousands.
fn number_in(text: &str) -> Option<f64> {
    let number = |word: &str| word.replace(',', "").parse().ok();
    text.split(' ').find_map(number)
}

/// Returns whether a text is a row's name: a part, a dot, and a name with a unit.
fn is_row(text: &str) -> bool {
    let parts = text.split_once('.');
    let word = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_';
    parts.is_some_and(|(part, name)| {
        !part.is_empty() && part.chars().all(word) && name.contains('_') && name.chars().all(word)
    })
}
