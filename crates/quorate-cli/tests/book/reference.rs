//! Generates the command reference from the help of each command.
//!
//! Options that many commands share are printed once. A command refers to a shared set only if it
//! has every option of the set with the same description, so no difference is hidden.

use std::fmt::Write as _;

/// Options that several commands take.
struct SharedSet {
    title: &'static str,
    /// The command whose help supplies the descriptions.
    source: &'static str,
    /// The long flags, separated by spaces.
    flags: &'static str,
}

const SHARED: [SharedSet; 5] = [
    SharedSet {
        title: "Client options",
        source: "put",
        flags: "--http --connect --network --group --http-token-file --http-ca-file --timeout-ms",
    },
    SharedSet {
        title: "Output options",
        source: "put",
        flags: "--output --json --full-ids",
    },
    SharedSet {
        title: "Discovery and log options",
        source: "up",
        flags: "--peer --lan --relay --relay-token-file --lookup --advertise --tag --log-level \
                --log-format",
    },
    SharedSet {
        title: "Mesh options",
        source: "peers",
        flags: "--network --key-file --listen --profile --name",
    },
    SharedSet {
        title: "Backup store options",
        source: "backup status",
        flags: "--backup-key-file --backup-plaintext --concurrent-downloads --cache-dir --no-cache",
    },
];

/// Returns the reference in Markdown, given the name and the help of each command.
pub(crate) fn render(helps: &[(String, String)]) -> String {
    let sets: Vec<(&str, Vec<String>)> = SHARED
        .iter()
        .map(|set| (set.title, set.options(helps)))
        .collect();
    let mut page = String::new();
    for (name, help) in helps {
        let mut blocks = blocks_of(help);
        blocks.retain(|block| flag_of(block) != Some("--help"));
        let mut links = Vec::new();
        for (title, options) in &sets {
            let has = |option: &String| blocks.iter().any(|block| same_words(block, option));
            if options.iter().all(has) {
                blocks.retain(|block| !options.iter().any(|option| same_words(block, option)));
                let title = title.to_lowercase();
                links.push(format!("[{title}](#{})", title.replace(' ', "-")));
            }
        }
        let title = format!("quorate {name}");
        write!(page, "\n## {}\n\n{}", title.trim_end(), code_block(&blocks)).unwrap();
        if !links.is_empty() {
            writeln!(page, "\nAlso takes the {}.", links.join(", ")).unwrap();
        }
    }
    for (title, options) in &sets {
        write!(page, "\n## {title}\n\n{}", code_block(options)).unwrap();
    }
    page
}

impl SharedSet {
    /// Returns the options of the set with their descriptions.
    fn options(&self, helps: &[(String, String)]) -> Vec<String> {
        let (_, help) = helps.iter().find(|(name, _)| name == self.source).unwrap();
        let blocks = blocks_of(help);
        let option = |flag| {
            let found = blocks.iter().find(|block| flag_of(block) == Some(flag));
            let found = found.unwrap_or_else(|| panic!("`quorate {}` has no {flag}", self.source));
            format!("{}\n\n", found.trim_end())
        };
        self.flags.split(' ').map(option).collect()
    }
}

/// Splits a help text before each option, heading and paragraph.
fn blocks_of(help: &str) -> Vec<String> {
    let mut blocks: Vec<String> = Vec::new();
    let mut after_gap = false;
    for line in help.lines().map(str::trim_end) {
        let starts_paragraph = after_gap && !line.is_empty() && !line.starts_with(' ');
        let continues = !starts_paragraph && flag_of(line).is_none();
        after_gap = line.is_empty();
        match blocks.last_mut() {
            Some(block) if continues => writeln!(block, "{line}").unwrap(),
            _ => blocks.push(format!("{line}\n")),
        }
    }
    blocks
}

/// Returns the long flag if `block` describes an option.
fn flag_of(block: &str) -> Option<&str> {
    if !block.starts_with("  -") && !block.starts_with("      --") {
        return None;
    }
    block.split_whitespace().find(|word| word.starts_with("--"))
}

/// Compares two texts without their layout, which differs between short and long help.
fn same_words(one: &str, other: &str) -> bool {
    one.split_whitespace().eq(other.split_whitespace())
}

/// Joins blocks, and omits each heading that has lost all its options.
fn code_block(blocks: &[String]) -> String {
    let mut text = String::new();
    for (at, block) in blocks.iter().enumerate() {
        let is_option = |block: &String| flag_of(block).is_some();
        let is_heading = block.lines().count() == 1 && block.ends_with(":\n");
        if is_heading && !blocks.get(at + 1).is_some_and(is_option) {
            continue;
        }
        // A removed option may have taken the empty line before the next section with it.
        let after_option = at > 0 && is_option(&blocks[at - 1]);
        if after_option && !is_option(block) && !text.ends_with("\n\n") {
            text.push('\n');
        }
        text.push_str(block);
    }
    format!("```text\n{}\n```\n", text.trim_end())
}

#[test]
fn a_set_is_shared_only_if_every_description_matches() {
    let help = |flags: &str, text: &str| -> String {
        let option = |flag| format!("      {flag}\n          {text}\n\n");
        let options: String = flags.split(' ').map(option).collect();
        format!("Options:\n{options}  -h, --help  Print help\n")
    };
    let all = SHARED.map(|set| set.flags).join(" ");
    let mut helps: Vec<(String, String)> = SHARED
        .iter()
        .map(|set| (set.source.to_owned(), help(&all, "Shared")))
        .collect();
    helps.push(("same".into(), help(SHARED[1].flags, "Shared")));
    helps.push(("other".into(), help(SHARED[1].flags, "Different")));
    let page = render(&helps);
    let section = |title: &str| {
        page.split("\n## ")
            .find(|it| it.starts_with(title))
            .unwrap()
    };
    let (same, other) = (section("quorate same"), section("quorate other"));
    assert!(same.contains("(#output-options)") && !same.contains("Options:"));
    assert!(other.contains("--json\n          Different") && !other.contains("Also takes"));
    assert!(section("Output options").contains("--json\n          Shared"));
    assert!(!page.contains("--help"));
}

#[test]
fn a_line_of_prose_that_ends_with_a_colon_is_not_a_heading() {
    let prose = "If it fails, run it again:\nit resumes.";
    let blocks = blocks_of(&format!("Options:\n  -h, --help  Print help\n\n{prose}\n"));
    assert!(code_block(&blocks).contains(prose));
}
