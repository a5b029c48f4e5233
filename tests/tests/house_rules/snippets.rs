//! Every Rust block in the documentation compiles.
//!
//! Either `tests/src/snippets.rs` lists the page as a doctest, or the block is an excerpt of the
//! file that a comment above it names. An excerpt may be indented less than its source. Excerpts
//! are copies, because mdBook's includes do not render on GitHub.

use std::fs;

use super::repository::{File, files, report, root, text_of};

#[test]
fn snippets_are_compiled() {
    let tested = text_of("tests/src/snippets.rs");
    let mut violations = Vec::new();
    for page in files(|path| path.ends_with(".md")) {
        if tested.contains(&format!("/../{}\"", page.path)) {
            continue;
        }
        for block in checked_blocks(&page.text) {
            if let Err(wrong) = check(&block) {
                violations.push(format!("{}: {wrong}", page.line(block.line)));
            }
        }
    }
    report(
        "every Rust snippet in the documentation compiles",
        "list the page in tests/src/snippets.rs; or put `<!-- of PATH -->` above the block and \
         copy its lines from that file",
        &violations,
    );
}

#[test]
fn book_transcripts_match_the_examples() {
    let readmes = files(|path| path.starts_with("examples/") && path.ends_with("/README.md"));
    let mut violations = Vec::new();
    for page in files(|path| path.ends_with(".md") && !path.starts_with("examples/")) {
        for block in quorate_tests::transcript::transcripts(&page.text) {
            let run = block.command.starts_with("cargo run -p ");
            let shown = |readme: &File| {
                let shown = quorate_tests::transcript::transcripts(&readme.text);
                let same = |other: &quorate_tests::transcript::Transcript| {
                    (&other.command, &other.screen) == (&block.command, &block.screen)
                };
                shown.iter().any(same)
            };
            if run && !block.screen.is_empty() && !readmes.iter().any(shown) {
                violations.push(page.line(block.line));
            }
        }
    }
    report(
        "a page shows only an example's tested transcripts",
        "copy the block from the example's README.md",
        &violations,
    );
}

#[test]
fn tutorials_show_the_whole_program() {
    let mut violations = Vec::new();
    let mut whole = 0;
    for page in files(|path| path.ends_with(".md")) {
        for named in page.text.split("<!-- shows all of ").skip(1) {
            whole += 1;
            let path = named.split(" -->").next().unwrap_or_default();
            let blocks = checked_blocks(&page.text);
            let blocks = blocks.iter().filter(|block| block.of == Some(path));
            let shown: Vec<&str> = blocks.flat_map(|block| block.lines.clone()).collect();
            for missing in not_shown(&text_of(path), &shown) {
                violations.push(format!("{}: {path}: {missing}", page.path));
            }
        }
    }
    assert!(whole >= 4, "the tutorials were not found");
    report(
        "a tutorial shows every line of its program",
        "show these lines too, or do not say that the page shows all of the file",
        &violations,
    );
}

/// Returns the lines of non-test code in `file` that are not in `shown`.
fn not_shown<'a>(file: &'a str, shown: &[&str]) -> Vec<&'a str> {
    let program = file.split("#[cfg(test)]").next().unwrap_or_default();
    program
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty() && !line.starts_with("//"))
        .filter(|line| !shown.iter().any(|shown| shown.trim() == *line))
        .collect()
}

/// One block of Rust on a page, or an excerpt in any language.
#[derive(Debug)]
struct Block<'a> {
    line: usize,
    /// The file that a comment above the block names.
    of: Option<&'a str>,
    lines: Vec<&'a str>,
}

fn checked_blocks(page: &str) -> Vec<Block<'_>> {
    let mut found = Vec::new();
    let mut above = "";
    let mut lines = page.lines().enumerate();
    while let Some((at, line)) = lines.next() {
        let named = above.strip_prefix("<!-- of ");
        if line.starts_with("```rust") || (line.starts_with("```") && named.is_some()) {
            found.push(Block {
                line: at + 1,
                of: named.and_then(|named| named.strip_suffix(" -->")),
                lines: lines
                    .by_ref()
                    .map(|(_, line)| line)
                    .take_while(|line| *line != "```")
                    .collect(),
            });
        }
        above = line;
    }
    found
}

/// Checks that a block is an excerpt of the file that it names.
fn check(block: &Block<'_>) -> Result<(), String> {
    let path = block.of.ok_or("no test compiles this block")?;
    let text = fs::read_to_string(root().join(path)).map_err(|error| format!("{path}: {error}"))?;
    if is_excerpt(&block.lines, &text) {
        Ok(())
    } else {
        Err(format!("this block is not in {path}"))
    }
}

/// Returns whether `text` has `lines` consecutively, all with the same extra indentation.
fn is_excerpt(lines: &[&str], text: &str) -> bool {
    let text: Vec<&str> = text.lines().collect();
    let equal = |wanted: &str, found: &str, indent: usize| {
        if wanted.is_empty() {
            return found.is_empty();
        }
        let blank = found.len() - found.trim_start().len();
        blank >= indent && found[indent..] == *wanted
    };
    !lines.is_empty()
        && text.windows(lines.len()).any(|window| {
            let indent = window[0].len().saturating_sub(lines[0].len());
            let mut pairs = lines.iter().zip(window);
            pairs.all(|(wanted, found)| equal(wanted, found, indent))
        })
}

#[test]
fn an_outdated_excerpt_is_detected() {
    let file = "fn a() {\n    b();\n\n    c();\n}\n";
    assert!(is_excerpt(&["b();", "", "c();"], file));
    assert!(is_excerpt(&["    c();", "}"], file));
    for drifted in [
        &["b();", "c();"][..],
        &["b();", "", "d();"],
        &["c();", "}"],
        &[],
    ] {
        assert!(!is_excerpt(drifted, file), "{drifted:?}");
    }
    let tested = format!("//! A\n{file}#[cfg(test)]\nmod tests;\n");
    assert_eq!(not_shown(&tested, &["fn a() {", "b();", "}"]), ["c();"]);
    let page = "<!-- of a.rs -->\n```rust\nb();\n```\n\n```rust,no_run\n```\n";
    let blocks = checked_blocks(page);
    assert_eq!(
        (blocks[0].of, &blocks[0].lines[..]),
        (Some("a.rs"), &["b();"][..])
    );
    assert_eq!((blocks[1].line, blocks[1].of), (6, None));
    assert!(check(&blocks[1]).is_err());
}
