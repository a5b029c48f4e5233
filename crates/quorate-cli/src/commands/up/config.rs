//! Options of `quorate up` from `QUORATE_UP_*` variables and from a TOML file.
//!
//! Both sources are translated into flags, which are put before those on the command line. Clap
//! then parses all of them, so an option has one definition and one parser, and a new option needs
//! no code here. A flag overrides a variable, and a variable overrides the file. An option also
//! overrides the options of lower layers that conflict with it.
//!
//! Any value may be a secret. An error therefore names the variable or the line, never the value.

mod file;
mod setting;
mod variables;

use std::{error::Error as _, ffi::OsString, path::PathBuf};

use clap::{
    Arg, ArgMatches, Command, Parser,
    builder::{Resettable, ValueParser},
    error::{ContextKind, ContextValue, ErrorKind},
    parser::ValueSource,
};

use crate::base::{
    outcome::{self, Failure},
    words::parse::name_server_outage,
};

use setting::Setting;

/// The option that names the file.
const CONFIG: &str = "config";

/// Parses the command line. For `up`, adds the options from variables and from the file.
///
/// Exits after `--help`, `--version` or a usage error on the command line.
pub(crate) fn parse_arguments<T: Parser>() -> Result<T, Failure> {
    let mut arguments: Vec<OsString> = std::env::args_os().collect();
    let mut settings = Vec::new();
    if arguments.get(1).is_some_and(|name| name == "up")
        && let Some(up) = T::command().find_subcommand("up")
    {
        settings = resolve(up, &arguments[1..], std::env::vars_os())?;
        arguments.splice(2..2, settings.iter().flat_map(Setting::flags));
    }
    outcome::parse_arguments(arguments, |error| {
        name_server_outage(error).or_else(|| explain(error, &settings))
    })
}

/// Returns the settings that `arguments` do not override, those of the file first.
fn resolve(
    up: &Command,
    arguments: &[OsString],
    environment: impl Iterator<Item = (OsString, OsString)>,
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
    let file = match file_path(&flags, &variables) {
        Some(path) => file::read(up, &path)?,
        None => Vec::new(),
    };
    let mut resolved = Vec::new();
    for mut layer in [variables, file] {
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
        &format!("see --{name} in `quorate up --help`"),
    ))
}

#[cfg(test)]
mod tests;
