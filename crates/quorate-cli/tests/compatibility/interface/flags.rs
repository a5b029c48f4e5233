//! The subcommands and arguments of a binary, and the comparison of two such descriptions.
//!
//! A released binary cannot be asked for clap's model, so the description is parsed from `-h`.
//! The help omits hidden aliases. Those are found by trying them before `--help`, which makes the
//! program parse its arguments and run nothing.

use std::collections::{BTreeMap, BTreeSet};

use quorate_tests::{Ran, World};
use serde::{Deserialize, Serialize};

use crate::compatibility::program::Program;

/// Spellings that no help shows: a subcommand, a flag and its values. A stored copy includes those
/// that its release accepts.
const HIDDEN: [(&str, &str, &[&str]); 2] = [
    ("quorate up", "--form", &["alone", "join"]),
    ("quorate up", "--log-level", &["warning"]),
];

/// The commands by their words, such as `quorate backup prune`.
pub(super) type Commands = BTreeMap<String, Command>;

#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
pub(super) struct Command {
    /// Each flag by each of its names. Positional arguments are `#1`, `#2` and so on.
    arguments: BTreeMap<String, Argument>,
    /// The caller must give one argument of each set.
    required: BTreeSet<BTreeSet<String>>,
}

#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
#[serde(default)]
struct Argument {
    takes_value: bool,
    /// Empty if the help lists none.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    values: BTreeSet<String>,
    /// The long flag that a short flag or an alias stands for.
    #[serde(skip_serializing_if = "Option::is_none")]
    long: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    variable: Option<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_hidden: bool,
}

/// Lists the command lines that `old` accepts and `new` refuses or understands differently.
pub(super) fn breaks(old: &Commands, new: &Commands) -> Vec<String> {
    let mut breaks = Vec::new();
    for (words, old) in old {
        let Some(new) = new.get(words) else {
            breaks.push(format!("{words}: is missing"));
            continue;
        };
        for (name, before) in &old.arguments {
            let problem = match new.arguments.get(name) {
                None => "is missing".to_owned(),
                Some(now) if now.covers(before, new) => continue,
                Some(now) => format!("was {before:?}, and is {now:?}"),
            };
            breaks.push(format!("{words} {name}: {problem}"));
        }
        for choices in &new.required {
            if !old.required.iter().any(|given| given.is_subset(choices)) {
                breaks.push(format!("{words}: now requires one of {choices:?}"));
            }
        }
    }
    breaks
}

/// Returns JSON with one line per command.
pub(super) fn to_text(commands: &Commands) -> String {
    let line = |(words, it)| format!("{words:?}:{}", serde_json::to_string(it).unwrap());
    let lines: Vec<String> = commands.iter().map(line).collect();
    format!("{{\n{}\n}}\n", lines.join(",\n"))
}

impl Argument {
    fn covers(&self, old: &Self, command: &Command) -> bool {
        let has_values = !old.values.is_empty() && old.values.is_subset(&self.values);
        // A long flag may become a hidden alias, whose meaning no help shows.
        let is_hidden = |long| command.arguments.get(long).is_some_and(|it| it.is_hidden);
        self.takes_value == old.takes_value
            && (self.values.is_empty() || has_values)
            && (old.variable.is_none() || self.variable == old.variable)
            && (old.long == self.long || self.is_hidden || old.long.iter().all(is_hidden))
    }
}

/// The argument parser of a binary.
pub(super) struct Parser {
    program: Program,
    world: World,
}

impl Parser {
    pub(super) fn new(program: Program) -> Self {
        let world = World::new();
        Self { program, world }
    }

    /// Describes every command that the help lists.
    pub(super) fn describe(&self) -> Commands {
        let (mut commands, mut pending) = (Commands::new(), vec!["quorate".to_owned()]);
        while let Some(words) = pending.pop() {
            let (command, children) = parse(&self.run(&words, &["-h"]).code(0).out);
            pending.extend(children.iter().map(|child| format!("{words} {child}")));
            commands.insert(words, command);
        }
        for (words, flag, values) in HIDDEN {
            let values = values.iter().map(|it| (*it).to_owned()).collect();
            let hidden = Argument {
                values,
                ..Argument::default()
            };
            self.add_hidden(words, commands.get_mut(words).unwrap(), flag, &hidden);
        }
        commands
    }

    /// Describes the commands of `released`, including the spellings that are hidden by now.
    pub(super) fn describe_like(&self, released: &Commands) -> Commands {
        let mut commands = Commands::new();
        for (words, old) in released {
            let help = self.run(words, &["-h"]);
            if help.code != Some(0) {
                continue;
            }
            let (mut command, _) = parse(&help.out);
            for (name, argument) in old.arguments.iter().filter(|it| it.0.starts_with('-')) {
                self.add_hidden(words, &mut command, name, argument);
            }
            commands.insert(words.clone(), command);
        }
        commands
    }

    /// Adds the flag and the values of `wanted`, as far as the program accepts them.
    fn add_hidden(&self, words: &str, command: &mut Command, flag: &str, wanted: &Argument) {
        // A flag that accepts hyphens takes the first `--help` as its value.
        let attempt = |given: &[&str]| self.run(words, &[given, &["--help", "--help"]].concat());
        let is_hidden = !command.arguments.contains_key(flag);
        if is_hidden {
            let alone = attempt(&[flag]);
            let takes_value = alone.err.contains("a value is required");
            if alone.code != Some(0) && !takes_value {
                return;
            }
            let variable = wanted.variable.clone();
            let has_variable = command.arguments.values().any(|it| it.variable == variable);
            let argument = Argument {
                takes_value,
                is_hidden,
                variable: variable.filter(|_| has_variable),
                ..Argument::default()
            };
            command.arguments.insert(flag.to_owned(), argument);
        }
        let argument = command.arguments.get_mut(flag).unwrap();
        let unlisted = &wanted.values - &argument.values;
        let was_open = argument.values.is_empty();
        let accepted = unlisted
            .iter()
            .filter(|it| attempt(&[flag, it]).code == Some(0));
        argument.values.extend(accepted.cloned());
        if was_open && argument.values.is_empty() && !unlisted.is_empty() {
            // An empty set would claim that any value is accepted.
            command.arguments.remove(flag);
        }
    }

    fn run(&self, words: &str, more: &[&str]) -> Ran {
        let arguments: Vec<&str> = words
            .split(' ')
            .skip(1)
            .chain(more.iter().copied())
            .collect();
        self.program.run(&self.world, &arguments)
    }
}

/// Parses the output of `-h` into a command and the names of its subcommands.
fn parse(help: &str) -> (Command, Vec<String>) {
    // In a wide help, the description of an argument is on the next line.
    let help = help.replace(&format!("\n{:10}", ""), "  ");
    let mut lines = help.lines().skip_while(|line| !line.starts_with("Usage: "));
    let usage = lines.next().unwrap();
    let (mut command, mut children, mut section) = (Command::default(), Vec::new(), "");
    let mut positions = 0;
    for line in lines.filter(|line| !line.is_empty()) {
        if !line.starts_with(' ') {
            section = line;
            if !line.ends_with(':') || line.starts_with("Example") {
                break;
            }
            continue;
        }
        let (head, text) = line.trim().split_once("  ").unwrap_or((line.trim(), ""));
        let aliases = [note(text, "aliases"), note(text, "alias")].concat();
        let mut argument = Argument {
            takes_value: head.contains(['<', '[']),
            values: note(text, "possible values").into_iter().collect(),
            variable: note(text, "env")
                .pop()
                .map(|it| it.split('=').next().unwrap().to_owned()),
            ..Argument::default()
        };
        if section == "Commands:" && head != "help" {
            children.extend([head.to_owned()].into_iter().chain(aliases));
        } else if section == "Arguments:" {
            positions += 1;
            if head.starts_with('<') {
                command.required.insert([format!("#{positions}")].into());
            }
            command.arguments.insert(format!("#{positions}"), argument);
        } else if head.starts_with('-') {
            let names = flag_names(head);
            for name in names.iter().chain(&aliases) {
                argument.long = names.last().filter(|long| *long != name).cloned();
                command.arguments.insert(name.clone(), argument.clone());
            }
        }
    }
    command.required.extend(required_flags(usage));
    (command, children)
}

/// Returns the items of a note such as `[possible values: lan, wan]`.
fn note(text: &str, label: &str) -> Vec<String> {
    let Some((_, rest)) = text.split_once(&format!("[{label}: ")) else {
        return Vec::new();
    };
    let items = rest.split(']').next().unwrap().split(", ");
    items.map(str::to_owned).collect()
}

fn flag_names(text: &str) -> Vec<String> {
    let words = text.split([' ', ',', '|', '<', '>', '[', '=', '.']);
    let flags = words.filter(|word| word.starts_with('-') && *word != "--");
    flags.map(str::to_owned).collect()
}

/// Returns the flags and the groups of flags that a usage line shows outside square brackets.
fn required_flags(usage: &str) -> Vec<BTreeSet<String>> {
    let mut depth = 0;
    let terms = usage.split(|character| {
        depth += i32::from("<[".contains(character)) - i32::from(">]".contains(character));
        character == ' ' && depth == 0
    });
    let terms = terms.filter(|term| !term.starts_with('['));
    let choices = terms.map(|term| BTreeSet::from_iter(flag_names(term)));
    choices.filter(|flags| !flags.is_empty()).collect()
}

const HELP: &str = "\
Usage: quorate get [OPTIONS] <--seed <S>|--bug <NAME>> <KEY> [VALUE]

Arguments:
  <KEY>    The key
  [VALUE]  The value

Options:
      --seed <S>         A seed [env: QUORATE_SEED]
      --bug <NAME>       A bug [aliases: --canary]
  -o, --output <FORMAT>
          The format [default: table] [possible values: table, json]
      --json             JSON

Examples:
  --gone  Not a flag
";

fn breaks_after(from: &str, to: &str) -> String {
    assert!(HELP.contains(from), "{from}");
    let describe = |help: &str| Commands::from([("get".to_owned(), parse(help).0)]);
    breaks(&describe(HELP), &describe(&HELP.replace(from, to))).join("\n")
}

#[test]
fn removals_and_new_requirements_are_breaks() {
    for (from, to, says) in [
        ("--json ", "--other ", "--json: is missing"),
        ("-o, ", "    ", "-o: is missing"),
        ("-o, --output", "-o, --other\n      --output", "-o: was"),
        (" [aliases: --canary]", "", "--canary: is missing"),
        ("  [VALUE]  The value\n", "", "#2: is missing"),
        ("--json ", "--json <STYLE> ", "--json: was"),
        ("table, json", "table", "--output: was"),
        ("A seed", "[possible values: 1]", "--seed: was"),
        ("QUORATE_SEED", "QUORATE_OTHER", "--seed: was"),
        ("[VALUE]", "<VALUE>", "requires one of {\"#2\"}"),
        (
            "[OPTIONS]",
            "--output <FORMAT>",
            "requires one of {\"--output\"}",
        ),
        ("|--bug <NAME>", "", "requires one of {\"--seed\"}"),
    ] {
        let breaks = breaks_after(from, to);
        assert!(breaks.contains(says), "{from}: {breaks}");
    }
}

#[test]
fn additions_are_compatible() {
    for (from, to) in [
        ("      --json", "      --new  New\n  -j, --json"),
        ("table, json", "table, json, csv"),
        ("<KEY>", "[KEY]"),
        ("|--bug <NAME>", "|--bug <NAME>|--json"),
        ("--gone", "--other"),
    ] {
        assert_eq!(breaks_after(from, to), "", "{from}");
    }
}

#[test]
fn a_hidden_spelling_counts_only_if_the_program_accepts_it() {
    let help = "Usage: quorate up\nOptions:\n  --gone\n  --form <MODE>  [possible values: join]\n  \
        --log-level <LEVEL>  [possible values: warning, loud]";
    let released = Commands::from([
        ("quorate up".to_owned(), parse(help).0),
        ("quorate gone".to_owned(), Command::default()),
    ]);
    let current = Parser::new(Program::this_build()).describe_like(&released);
    let breaks = breaks(&released, &current);
    let places: Vec<_> = breaks
        .iter()
        .map(|it| it.split(':').next().unwrap())
        .collect();
    assert_eq!(
        places,
        [
            "quorate gone",
            "quorate up --gone",
            "quorate up --log-level"
        ]
    );
}
