//! Checks the book's pages on the command and the HTTP API against the program.
//!
//! The command reference is generated from the help. The test writes it if `QUORATE_WRITE_BOOK` is
//! set, and compares it otherwise. The HTTP examples and the quick start run against real peers.

mod exchange;
mod first_programs;
mod openapi;
mod readme_program;
mod reference;

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};

use quorate_tests::{
    Up, World, eventually,
    transcript::{commands, transcripts},
};

/// The command reference is generated from this line on.
const WRITTEN: &str = "<!-- written by the program from here on -->";

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

fn page(name: &str) -> String {
    fs::read_to_string(root().join("book/src").join(name)).unwrap()
}

#[test]
#[ignore = "slow"]
fn the_command_reference_matches_the_help() {
    let page = page("command-line.md");
    let (head, _) = page.split_once(WRITTEN).unwrap();
    let with_help = |name: String| {
        let arguments: Vec<&str> = name.split_whitespace().chain(["--help"]).collect();
        let help = World::new().run(&arguments).code(0).out;
        (name, help)
    };
    let names = std::iter::once(String::new()).chain(subcommands());
    let helps: Vec<(String, String)> = names.map(with_help).collect();
    let written = format!("{head}{WRITTEN}\n{}", reference::render(&helps));
    if std::env::var_os("QUORATE_WRITE_BOOK").is_some() {
        fs::write(root().join("book/src/command-line.md"), &written).unwrap();
    }
    assert!(
        self::page("command-line.md") == written,
        "book/src/command-line.md is not what `quorate --help` says: run `just reference`"
    );
}

/// Returns the names of the subcommands, as the program's help lists them.
fn subcommands() -> Vec<String> {
    let names = subcommands_of("");
    assert!(names.len() >= 8, "{names:?}");
    names
}

/// Returns the subcommands of `command`, recursively.
fn subcommands_of(command: &str) -> Vec<String> {
    let arguments: Vec<&str> = command.split_whitespace().chain(["--help"]).collect();
    let help = World::new().run(&arguments).code(0).out;
    let Some((_, listed)) = help.split_once("Commands:\n") else {
        return Vec::new();
    };
    listed
        .lines()
        .take_while(|line| !line.is_empty())
        .filter_map(|line| line.strip_prefix("  "))
        .filter(|line| !line.starts_with(' '))
        .filter_map(|line| line.split_whitespace().next())
        .filter(|name| *name != "help")
        .flat_map(|name| {
            let name = format!("{command} {name}").trim_start().to_owned();
            let nested = subcommands_of(&name);
            std::iter::once(name).chain(nested)
        })
        .collect()
}

#[test]
#[ignore = "slow"]
fn every_documented_command_line_parses() {
    let known: BTreeSet<String> = subcommands().into_iter().collect();
    let mut seen = 0;
    for path in pages() {
        let text = fs::read_to_string(&path).unwrap();
        for (line, command) in commands(&text) {
            let words = match command.split_once("--bin quorate -- ") {
                Some((_, words)) => words,
                None => match command.strip_prefix("quorate ") {
                    Some(words) => words,
                    None => continue,
                },
            };
            seen += 1;
            let place = format!("{}:{line}: {command}", path.display());
            // What follows `--` is another program's command line.
            let words = words.split_whitespace().take_while(|word| *word != "--");
            let words: Vec<&str> = words.collect();
            assert!(known.contains(words[0]), "{place}: no such command");
            let is_nested = words.len() > 1 && known.contains(&words[..2].join(" "));
            let name = &words[..if is_nested { 2 } else { 1 }];
            let help = World::new().run(&[name, &["--help"]].concat()).code(0).out;
            for option in words.iter().filter(|word| word.starts_with("--")) {
                let option = option.split('=').next().unwrap();
                let listed = help.split([' ', ',', '\n', '=']).any(|word| word == option);
                assert!(listed, "{place}: there is no {option}");
            }
        }
    }
    assert!(seen >= 10, "only {seen} commands were found");
}

/// Returns the paths of the documentation pages.
fn pages() -> Vec<PathBuf> {
    let mut found = vec![root().join("README.md"), root().join("CONTRIBUTING.md")];
    for entry in fs::read_dir(root().join("book/src")).unwrap() {
        let path = entry.unwrap().path();
        found.extend(
            path.extension()
                .is_some_and(|it| it == "md")
                .then_some(path),
        );
    }
    found
}

/// Returns the paths that the page on HTTP lists, each with its methods.
fn routes() -> BTreeSet<(String, String)> {
    let page = page("http.md");
    let (_, table) = page.split_once("<!-- routes -->\n").unwrap();
    let rows = table.lines().skip(2).take_while(|it| it.starts_with('|'));
    rows.map(|row| row.trim_matches(['|', ' ', '`']))
        .map(|row| row.split_once("` | ").unwrap())
        .map(|(path, methods)| (path.to_owned(), methods.to_owned()))
        .collect()
}

#[test]
fn the_page_on_http_lists_every_status_code() {
    let page = page("http.md");
    let mut paths = vec![root().join("crates/quorate-http/src")];
    while let Some(path) = paths.pop() {
        if path.is_dir() {
            paths.extend(fs::read_dir(path).unwrap().map(|it| it.unwrap().path()));
            continue;
        }
        let source = fs::read_to_string(path).unwrap();
        for name in source.split("StatusCode::").skip(1) {
            let name: String = name
                .chars()
                .take_while(|c| c.is_ascii_uppercase() || *c == '_')
                .collect();
            let code = exchange::code(&name);
            assert!(page.contains(&format!("| {code} |")), "{code} {name}");
        }
    }
}

#[test]
fn the_http_examples_match_a_real_peer() {
    let world = World::new();
    let peer = world.alone();
    let page = page("http.md");
    let exchanges = exchange::of(&page);
    assert!(exchanges.len() >= 8);
    let mut seen = exchange::Seen::default();
    let api = openapi::Api::of(&peer.http.to_string());
    for exchange in exchanges {
        let answer = exchange.play(&peer.http.to_string(), &mut seen);
        api.check(&exchange, &answer);
    }
    // Every field of the status is explained, and no other.
    let status = exchange::ask(&peer.http.to_string(), "GET", "/v1/status").body;
    let status: serde_json::Value = serde_json::from_str(&status).unwrap();
    let fields: BTreeSet<String> = status.as_object().unwrap().keys().cloned().collect();
    let (_, table) = page.split_once("<!-- fields of the status -->\n").unwrap();
    let explained: BTreeSet<String> = table
        .lines()
        .skip(2)
        .take_while(|line| line.starts_with("| `"))
        .flat_map(|line| {
            line.split('|')
                .nth(1)
                .unwrap()
                .split('`')
                .skip(1)
                .step_by(2)
        })
        .map(str::to_owned)
        .collect();
    assert_eq!(explained, fields);
}

#[test]
fn the_collections_page_lists_the_operations_and_its_examples_match_a_real_peer() {
    let world = World::new();
    let peer = world.alone();
    let (page, api) = (
        page("http-collections.md"),
        openapi::Api::of(&peer.http.to_string()),
    );
    let mut seen = exchange::Seen::default();
    for exchange in exchange::of(&page) {
        api.check(&exchange, &exchange.play(&peer.http.to_string(), &mut seen));
    }
    let quoted = |cell: &str| Vec::from_iter(cell.split('`').skip(1).step_by(2).map(str::to_owned));
    let all = "`map` `set` `list` `cell` `once` `counter` `priority_queue` `queue`";
    let (_, table) = page.split_once("<!-- operations -->\n").unwrap();
    let mut listed = BTreeSet::new();
    for row in table.lines().skip(2).take_while(|it| it.starts_with('|')) {
        let cells = Vec::from_iter(row.split('|'));
        let method = if cells[2].contains("GET") {
            "GET"
        } else {
            "POST"
        };
        for kind in quoted(&cells[1].replace("all", all)) {
            let route = |name| format!("{method} /v1/collections/{kind}/{{name}}/{name}");
            listed.extend(quoted(cells[2]).into_iter().map(route));
        }
    }
    let described = api
        .operations()
        .filter(|(_, path, _)| path.contains("/{name}/"));
    assert_eq!(
        listed,
        described
            .map(|(method, path, _)| format!("{method} {path}"))
            .collect()
    );
}

#[test]
fn the_quick_start_can_be_followed() {
    let world = World::new();
    let peers = [
        Up::start(world.command(&["up"])),
        Up::start(world.command(&["up"])),
        Up::start(world.command(&["up"])),
    ];
    let page = page("quick-start.md");
    for peer in &peers {
        peer.wait_ready();
        // The status has a version row only after the upgrade, which a read does not wait for.
        let is_upgraded = || peer.status()["version"].as_u64().filter(|it| *it > 1);
        eventually("the upgrade", is_upgraded);
    }
    // The peer's output has the lines that the page shows.
    let shown = block(&page, "peer  ");
    let first_words = |text: &str| -> Vec<String> {
        let words = text
            .lines()
            .filter_map(|line| line.split_whitespace().next());
        words.map(str::to_owned).collect()
    };
    let banner = peers[0].stdout().join("\n");
    let (banner, _) = banner.split_once("http://").unwrap();
    assert_eq!(first_words(banner), first_words(&shown));

    // The status has a failover row only while the group can spare its leader.
    let status = eventually("three voters with crash detection", || {
        let status = world.run(&["status"]).code(0).out;
        status.contains("failover    at once").then_some(status)
    });
    let shown = block(&page, "peer        c484e35d54, follower");
    let until_peers = |text: &str| first_words(text.split("\n\n").next().unwrap());
    let mut found = until_peers(&status);
    // Learners are listed only while the group grows.
    found.retain(|word| word != "learners");
    assert_eq!(found, until_peers(&shown));

    run_in_order(&world, &page);
}

#[test]
fn the_commands_of_the_quick_start_work_with_one_peer() {
    let world = World::new();
    let peer = Up::start(world.command(&["up"]));
    peer.wait_ready();
    run_in_order(&world, &page("quick-start.md"));
}

fn run_in_order(world: &World, page: &str) {
    let (_, run) = page.split_once("<!-- run in order -->\n").unwrap();
    let all = &transcripts(run)[0];
    let mut lines = vec![format!("$ {}", all.command)];
    lines.extend(all.screen.iter().cloned());
    let steps = lines.join("\n");
    for step in steps.split("$ quorate ").skip(1) {
        let (command, answer) = step.split_once('\n').unwrap();
        let words: Vec<&str> = command.split_whitespace().collect();
        let mut said = world.run(&words).code(0).out;
        if !said.ends_with('\n') {
            said.push('\n');
        }
        let answer = format!("{}\n", answer.trim_end());
        assert_eq!(
            exchange::normal(&said),
            exchange::normal(&answer),
            "{command}"
        );
    }
}

/// Returns the text block of a page that begins with `first`.
fn block(page: &str, first: &str) -> String {
    let begin = page.find(&format!("```text\n{first}")).unwrap() + "```text\n".len();
    let end = page[begin..].find("```").unwrap();
    page[begin..begin + end].to_owned()
}
