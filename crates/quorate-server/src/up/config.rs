//! A server's options from `QUORATE_UP_*` variables, a TOML file and the program's defaults.
//!
//! The sources are translated into flags, which are put before those on the command line. Clap
//! then parses all of them, so an option has one definition and one parser, and a new option needs
//! no code here. A flag overrides a variable, and a variable overrides the file. An option also
//! overrides the options of lower layers that conflict with it.
//!
//! Any value may be a secret. An error therefore names the variable or the line, never the value.

mod file;
mod setting;
mod variables;

use std::{
    collections::BTreeMap,
    error::Error as _,
    ffi::OsString,
    path::{Path, PathBuf},
};

use clap::{
    Arg, ArgMatches, Command,
    builder::{Resettable, ValueParser},
    error::{ContextKind, ContextValue, ErrorKind},
    parser::ValueSource,
};
use quorate_env::unstable::is_simulated;

use crate::base::{
    outcome::{self, Failure},
    words::parse::name_server_outage,
};

use setting::Setting;

/// The option that names the file.
const CONFIG: &str = "config";

/// The origin of a program's own defaults.
const DEFAULTS: &str = "the program's default";

/// The reason why the options were not parsed.
#[derive(Debug)]
pub(crate) enum ParseError {
    /// `--help`, `--version`, or a mistake on the command line.
    Parser(clap::Error),
    Failed(Failure),
}

/// Parses `arguments`, which begin with the program's name, over the variables, the file and
/// `defaults`.
pub(crate) fn parse(
    mut up: Command,
    mut arguments: Vec<OsString>,
    defaults: &BTreeMap<String, String>,
) -> Result<ArgMatches, ParseError> {
    let environment = std::env::vars_os().filter(|_| !is_simulated());
    let settings = resolve(&up, &arguments, environment, defaults).map_err(ParseError::Failed)?;
    arguments.splice(1..1, settings.iter().flat_map(Setting::flags));
    outcome::match_arguments(&mut up, arguments).map_err(|error| {
        let explained = name_server_outage(&error).or_else(|| explain(&error, &settings));
        explained.map_or(ParseError::Parser(error), ParseError::Failed)
    })
}

fn default_setting(up: &Command, name: &str, value: &str) -> Result<Setting, Failure> {
    let unknown = |_| {
        let hint = "give `App::default_option` a flag from --help, without its dashes";
        setting::error(DEFAULTS, &format!("unknown option {name:?}"), hint)
    };
    let option = setting::find(up, name).map_err(unknown)?;
    Setting::new(
        option,
        setting::split(option, value),
        DEFAULTS.to_owned(),
        Path::new(""),
    )
}

/// Returns the settings that `arguments` do not override, those of the lowest layer first.
fn resolve(
    up: &Command,
    arguments: &[OsString],
    environment: impl Iterator<Item = (OsString, OsString)>,
    defaults: &BTreeMap<String, String>,
) -> Result<Vec<Setting>, Failure> {
    let Ok(flags) = lenient(up).try_get_matches_from(arguments) else {
        // The real parser prints the help, or reports the same error.
        return Ok(Vec::new());
    };
    let is_given = |option: &&Arg| {
        flags.value_source(option.get_id().as_str()) == Some(ValueSource::CommandLine)
    };
    let mut above: Vec<(Arg, bool)> = (up.get_arguments().filter(is_given))
        .map(|option| (option.clone(), true))
        .collect();
    let variables = variables::read(up, environment)?;
    let defaults = defaults
        .iter()
        .map(|(name, value)| default_setting(up, name, value));
    let defaults = defaults.collect::<Result<Vec<_>, _>>()?;
    let file = match file_path(&flags, &variables).or_else(|| file_path(&flags, &defaults)) {
        Some(path) => file::read(up, &path)?,
        None => Vec::new(),
    };
    let mut resolved = Vec::new();
    for mut layer in [variables, file, defaults] {
        layer.retain(|setting| {
            !above.iter().any(|(option, is_on)| {
                option.get_id() == setting.option.get_id()
                    || (*is_on && conflict(up, option, &setting.option))
            })
        });
        check_layer(up, &layer)?;
        above.extend(layer.iter().map(|it| (it.option.clone(), it.is_on())));
        resolved.splice(0..0, layer);
    }
    Ok(resolved)
}

/// Returns a parser that only finds out which flags are given.
///
/// A flag may require an option that a lower layer sets. Values are not parsed, because a parser
/// may resolve a name or read a pipe.
fn lenient(up: &Command) -> Command {
    up.clone().mut_args(|option| {
        let option = option.requires(Resettable::Reset).required(false);
        match option.get_action().takes_values() {
            true => option.value_parser(ValueParser::os_string()),
            false => option,
        }
    })
}

fn file_path(flags: &ArgMatches, variables: &[Setting]) -> Option<PathBuf> {
    let variable = variables.iter().find(|setting| setting.name() == CONFIG);
    let path = flags.get_one::<OsString>(CONFIG);
    let path = path.or_else(|| variable?.values.first());
    path.map(PathBuf::from)
}

fn conflict(up: &Command, one: &Arg, other: &Arg) -> bool {
    // Clap lists a conflict only for the option that declares it.
    let declares = |one: &Arg, other: &Arg| {
        let conflicts = up.get_arg_conflicts_with(one);
        conflicts.iter().any(|it| it.get_id() == other.get_id())
    };
    declares(one, other) || declares(other, one)
}

/// Refuses duplicates and conflicts within a layer, where no precedence can resolve them.
fn check_layer(up: &Command, layer: &[Setting]) -> Result<(), Failure> {
    for (at, later) in layer.iter().enumerate() {
        for earlier in &layer[..at] {
            let (name, other, origin) = (later.name(), earlier.name(), &earlier.origin);
            let problem = if name == other {
                format!("{name} is already set ({origin})")
            } else if later.is_on()
                && earlier.is_on()
                && conflict(up, &later.option, &earlier.option)
            {
                format!("{name} cannot be used with {other} ({origin})")
            } else {
                continue;
            };
            return Err(setting::error(
                &later.origin,
                &problem,
                "remove one of them",
            ));
        }
    }
    Ok(())
}

/// Rewrites clap's error about a value that did not come from the command line.
fn explain(error: &clap::Error, settings: &[Setting]) -> Option<Failure> {
    let ContextValue::String(flag) = error.get(ContextKind::InvalidArg)? else {
        return None;
    };
    let name = flag.strip_prefix("--")?.split([' ', '=', '[']).next()?;
    let setting = settings.iter().find(|setting| setting.name() == name)?;
    let why = match (error.kind(), error.get(ContextKind::ValidValue)) {
        (ErrorKind::ValueValidation, _) => error.source()?.to_string(),
        (ErrorKind::InvalidValue, Some(ContextValue::Strings(valid))) if !valid.is_empty() => {
            format!("expected one of {}", valid.join(", "))
        }
        (ErrorKind::InvalidValue, _) => "the value is empty".to_owned(),
        _ => return None,
    };
    Some(setting::error(
        &setting.origin,
        &format!("invalid value for {name}: {why}"),
        &format!("see --{name} in --help"),
    ))
}

#[cfg(test)]
mod tests;
