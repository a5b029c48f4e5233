//! The book has the figure of every benchmark, and the other pages agree with the book.
//!
//! The README's ratios and the results in `bench/README.md` are computed from the book's figures.

use std::collections::{BTreeMap, BTreeSet};

use super::repository::{report, text_of};

#[test]
fn the_book_lists_every_row_of_the_benchmarks() {
    let source = text_of("bench/src/row.rs");
    let literals = source.split('"').skip(1).step_by(2);
    let measured: BTreeSet<&str> = literals.filter(|text| is_row(text)).collect();
    assert!(measured.len() >= 10, "the rows were not found");
    let figures = figures();
    let listed: BTreeSet<&str> = figures.keys().map(String::as_str).collect();
    assert_eq!(listed, measured, "the book and bench/src/row.rs differ");
}

#[test]
fn each_target_has_the_result_that_follows_from_the_book() {
    let (figures, page) = (figures(), text_of("bench/README.md"));
    let (mut violations, mut seen) = (Vec::new(), 0);
    for (name, target, result) in rows_of(&page) {
        seen += 1;
        let (bound, measured) = (bound_of(target, &figures), figures[name]);
        let met = if target.starts_with("at most") {
            measured <= bound
        } else {
            measured >= bound
        };
        let right = if met { "met" } else { "**missed**" };
        if result != right {
            violations.push(format!("{name}: {result} should be {right}"));
        }
    }
    assert!(seen >= 10, "only {seen} targets were found");
    report(
        "bench/README.md says which targets are missed",
        "correct the last column of its table",
        &violations,
    );
}

/// Evaluates a target: a sum of terms, each a number, a row, or a number times a row.
fn bound_of(target: &str, figures: &BTreeMap<String, f64>) -> f64 {
    let term = |term: &str| {
        let row = term.split('`').nth(1).map(|row| figures[row]);
        number_in(term).unwrap_or(1.0) * row.unwrap_or(1.0)
    };
    target.split(" + ").map(term).sum()
}

#[test]
fn a_target_is_a_sum_of_scaled_rows_and_constants() {
    let figures = BTreeMap::from([("a.b_us".to_owned(), 10.0), ("c.d_us".to_owned(), 4.0)]);
    assert_eq!(bound_of("at most 1,000 ms", &figures), 1000.0);
    assert_eq!(bound_of("at least 1.5 x `a.b_us`", &figures), 15.0);
    assert_eq!(
        bound_of("at most `a.b_us` + `c.d_us` + 100 us", &figures),
        114.0
    );
}

/// A comment after each ratio names its rows: `2.4 x <!-- a.b_us / c.d_us -->`.
#[test]
fn the_ratios_in_the_readme_follow_from_the_book() {
    let (figures, readme) = (figures(), text_of("README.md"));
    let (mut violations, mut seen) = (Vec::new(), 0);
    for (before, after) in readme
        .lines()
        .filter_map(|line| line.split_once(" x <!-- "))
    {
        seen += 1;
        let stated = before.rsplit(' ').next().unwrap_or_default();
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
        "correct the table in README.md",
        &violations,
    );
}

/// Returns the measured value of each row in the book, by name.
fn figures() -> BTreeMap<String, f64> {
    let page = text_of("book/src/benchmarks.md");
    rows_of(&page)
        .filter_map(|(name, _, measured)| Some((name.to_owned(), number_in(measured)?)))
        .collect()
}

/// Returns the cells of the three-column table rows that start with a benchmark's name.
fn rows_of(page: &str) -> impl Iterator<Item = (&str, &str, &str)> {
    page.lines().filter_map(|line| {
        let cells: Vec<&str> = line.trim_matches('|').split(" | ").map(str::trim).collect();
        let [name, second, third] = cells[..] else {
            return None;
        };
        let name = name.trim_matches('`');
        is_row(name).then_some((name, second, third))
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
