//! The book lists every benchmark with its result, and the README's ratios follow from the book.

use std::collections::{BTreeMap, BTreeSet};

use super::repository::{files, report};

/// One row of the table in the book.
struct Figure {
    target: String,
    measured: f64,
    result: String,
}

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
fn missed_targets_are_marked() {
    let figures = figures();
    let mut violations = Vec::new();
    for (
        name,
        Figure {
            target,
            measured,
            result,
        },
    ) in &figures
    {
        // A target is a number, a formula with its value after `=`, or the name of another row.
        let bound = match (target.split_once(" = "), target.split('`').nth(1)) {
            (Some((_, value)), _) => number_in(value),
            (None, Some(row)) => Some(figures[row].measured),
            (None, None) => number_in(target),
        };
        let right = match bound {
            None => "-",
            Some(bound) if target.starts_with("at most") && *measured <= bound => "met",
            Some(bound) if target.starts_with("at least") && *measured >= bound => "met",
            Some(_) => "**missed**",
        };
        if result != right {
            violations.push(format!("{name}: {result} should be {right}"));
        }
    }
    report(
        "the book says which targets are missed",
        "correct the last column in book/src/benchmarks.md",
        &violations,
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
        let (rows, remark) = after.split_once(" -->").unwrap();
        let (row, base) = match rows.split_once(" / ") {
            Some((row, base)) => (&figures[row], figures[base].measured),
            None => (&figures[rows], 1.0),
        };
        let decimals = stated.split_once('.').map_or(0, |(_, digits)| digits.len());
        let right = format!("{:.decimals$}", row.measured / base);
        if stated != right {
            violations.push(format!("{rows}: {stated} should be {right}"));
        }
        if remark.contains("missed") != row.result.contains("missed") {
            violations.push(format!("{rows}: the book says {}", row.result));
        }
    }
    assert!(seen >= 4, "only {seen} ratios were found");
    report(
        "the README and the book give the same figures",
        "correct the table in README.md",
        &violations,
    );
}

fn text_of(path: &str) -> String {
    files(|candidate| candidate == path).remove(0).text
}

/// Returns the rows of the book's table of results, by name.
fn figures() -> BTreeMap<String, Figure> {
    let figure = |line: &str| {
        let cells: Vec<&str> = line.trim_matches('|').split(" | ").map(str::trim).collect();
        let [name, _, target, measured, result] = cells[..] else {
            return None;
        };
        let figure = Figure {
            target: target.to_owned(),
            measured: number_in(measured)?,
            result: result.to_owned(),
        };
        let name = name.trim_matches('`');
        is_row(name).then(|| (name.to_owned(), figure))
    };
    let page = text_of("book/src/benchmarks.md");
    page.lines().filter_map(figure).collect()
}

/// Returns the first word that is a number, which may have commas between its thousands.
fn number_in(text: &str) -> Option<f64> {
    let number = |word: &str| word.replace(',', "").parse().ok();
    text.split(' ').find_map(number)
}

/// Tells whether a text is a row's name: a part, a dot, and a name with a unit.
fn is_row(text: &str) -> bool {
    let parts = text.split_once('.');
    let word = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_';
    parts.is_some_and(|(part, name)| {
        !part.is_empty() && part.chars().all(word) && name.contains('_') && name.chars().all(word)
    })
}
