//! Every example has a transcript in its README, which a test compares with the program.

use std::collections::BTreeSet;

use super::repository::{files, report};

#[test]
fn every_example_has_a_tested_transcript() {
    let below = files(|path| path.starts_with("examples/"));
    let examples: BTreeSet<&str> = below
        .iter()
        .filter_map(|file| file.path.split('/').nth(1))
        .collect();
    let tests = files(|path| path.starts_with("tests/examples/tests/"));
    let mut violations = Vec::new();
    for example in examples {
        let path = format!("examples/{example}/README.md");
        let readme = below.iter().find(|it| it.path == path);
        if !readme.is_some_and(|it| it.text.contains("```console\n$ cargo run -p ")) {
            violations.push(format!("{example}: a README.md with a transcript"));
        }
        if !tests.iter().any(|it| it.text.contains(&path)) {
            violations.push(format!("{example}: a test of the README's transcripts"));
        }
    }
    report(
        "every example has a tested transcript",
        "write the README with a console block, and compare with quorate_tests::transcript",
        &violations,
    );
}
