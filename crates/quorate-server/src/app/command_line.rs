//! The command line of a program: the server's options with its own, and its subcommands.

use std::{
    any::{TypeId, type_name},
    collections::BTreeMap,
    ffi::OsString,
    fmt::Display,
    str::FromStr,
};

use clap::{Arg, ArgAction, Args, Command, FromArgMatches as _};

use crate::{
    base::{names, outcome},
    up::{
        config::{self, ParseError},
        context::{OwnOptions, own_option_id},
        options::{EXAMPLES, Program, UpArgs},
        private_paths::OptionPaths,
    },
};

pub(super) struct CommandLine {
    pub(super) program: Program,
    pub(super) version: Option<String>,
    pub(super) defaults: BTreeMap<String, String>,
    options: BTreeMap<String, Arg>,
    types: BTreeMap<String, &'static str>,
}

impl CommandLine {
    pub(super) fn new(program: Program) -> Self {
        Self {
            program,
            version: None,
            defaults: BTreeMap::new(),
            options: BTreeMap::new(),
            types: BTreeMap::new(),
        }
    }

    #[track_caller]
    pub(super) fn add_option<T>(&mut self, name: &str, help: &str)
    where
        T: FromStr<Err: Display> + Clone + Send + Sync + 'static,
    {
        let is_word = |word: &str| {
            !word.is_empty()
                && word
                    .bytes()
                    .all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9'))
        };
        assert!(
            name.split('-').all(is_word) && !["help", "version", "config"].contains(&name),
            "the option name {name:?} is invalid or reserved: use a name such as \"max-seats\""
        );
        let option = Arg::new(own_option_id(name))
            .long(name.to_owned())
            .help(help.to_owned())
            .help_heading("Application");
        let option = if TypeId::of::<T>() == TypeId::of::<bool>() {
            option.action(ArgAction::SetTrue)
        } else {
            let parse = |text: &str| text.parse::<T>().map_err(|error| error.to_string());
            option
                .value_name("VALUE")
                .allow_negative_numbers(true)
                .value_parser(parse)
        };
        self.types.insert(name.to_owned(), type_name::<T>());
        self.options.insert(name.to_owned(), option);
    }

    /// Parses the server's options. A first word `up` is ignored, so that a program can replace
    /// `quorate` in a service's definition.
    pub(super) fn parse(
        &self,
        mut arguments: Vec<OsString>,
    ) -> Result<(UpArgs, OwnOptions), ParseError> {
        if arguments.first().is_none_or(|first| first != "up") {
            arguments.insert(0, "up".into());
        }
        let matches = config::parse(self.command(), arguments, &self.defaults)?;
        let mut args = UpArgs::from_arg_matches(&matches).map_err(ParseError::Parser)?;
        args.program = self.program.clone();
        args.paths = OptionPaths::new(&self.command(), &matches);
        let options = OwnOptions {
            values: matches,
            types: self.types.clone(),
        };
        Ok((args, options))
    }

    /// Parses the subcommand with which `arguments` begin. Exits after `--help` or a mistake.
    pub(super) fn parse_subcommand<T: Args>(&self, name: &str, arguments: Vec<OsString>) -> T {
        let words = format!("{} {name}", self.program.command);
        let command = T::augment_args(Command::new(words.clone()).bin_name(&words));
        let help = command
            .get_after_help()
            .map(ToString::to_string)
            .unwrap_or_default();
        let help = help.replace(&format!("quorate {name}"), &words);
        let mut command = command.about(None).after_help(help);
        let matches = outcome::match_arguments(&mut command, arguments);
        let parsed = matches.and_then(|matches| T::from_arg_matches(&matches));
        parsed.unwrap_or_else(|error| outcome::exit(error))
    }

    fn command(&self) -> Command {
        let name = &self.program.command;
        let yield_name = |option: Arg| match option.get_long() {
            Some(long) if self.options.contains_key(long) => {
                let long = format!("quorate-{long}");
                option.long(long)
            }
            _ => option,
        };
        let mut command = UpArgs::augment_args(Command::new(name).bin_name(name))
            .mut_args(yield_name)
            .args(self.options.values());
        if let Some(version) = &self.version {
            command = command.version(version);
        }
        if name == names::UP {
            return command.about("Run a peer of a key-value group");
        }
        command
            .about(format!("Run a peer of {name}"))
            .after_help(self.notes())
    }

    /// Returns the end of an application's help.
    fn notes(&self) -> String {
        let name = &self.program.command;
        let mut text = String::new();
        if !self.defaults.is_empty() {
            text += "This program's own defaults:\n";
            for (option, value) in &self.defaults {
                text += &format!("  {option} = {value}\n");
            }
            text += "\n";
        }
        text += &EXAMPLES.replace(names::UP, name);
        text + &format!(
            "\nThe `quorate` command operates a running group: `quorate status --network {name}`.\n\
             After a disaster, see `{name} restore --help` and `{name} recover --help`.\n"
        )
    }
}
