//! One option of `quorate up` with the values that a variable or the file gives it.

use std::{
    any::TypeId,
    ffi::OsString,
    path::{Path, PathBuf},
};

use clap::{
    Arg, ArgAction, Command,
    error::{ContextKind, ContextValue},
};
use quorate_api::escape;

use crate::base::outcome::{Failure, without_secrets};

/// An option that is set outside the command line.
#[derive(Debug)]
pub(super) struct Setting {
    pub(super) option: Arg,
    /// A switch has one value, `true` or `false`.
    pub(super) values: Vec<OsString>,
    /// The variable's name, or `FILE:LINE`.
    pub(super) origin: String,
}

impl Setting {
    /// Checks the number of values and normalizes them. Relative paths start at `base`.
    pub(super) fn new(
        option: &Arg,
        values: Vec<String>,
        origin: String,
        base: &Path,
    ) -> Result<Self, Failure> {
        let name = option.get_long().unwrap_or_default();
        if values.len() != 1 && !is_list(option) {
            let problem = format!("{name} takes one value, not a list");
            return Err(error(&origin, &problem, "give a single value"));
        }
        let normalize = |value: String| {
            if !is_boolean(option) {
                return Ok(with_base(option, value.trim(), base));
            }
            match value.trim().to_ascii_lowercase().as_str() {
                "true" | "yes" | "y" | "on" | "1" => Ok("true".into()),
                "false" | "no" | "n" | "off" | "0" => Ok("false".into()),
                _ => Err(error(
                    &origin,
                    &format!("invalid value for {name}: expected true or false"),
                    "yes, no, on, off, 1 and 0 work too",
                )),
            }
        };
        let values = values.into_iter().map(normalize);
        Ok(Self {
            option: option.clone(),
            values: values.collect::<Result<_, _>>()?,
            origin,
        })
    }

    /// Returns the option's flag without its dashes.
    pub(super) fn name(&self) -> &str {
        self.option.get_long().unwrap_or_default()
    }

    /// Returns false for a switch that is off and for an empty list.
    pub(super) fn is_on(&self) -> bool {
        !self.flags().is_empty()
    }

    /// Returns the flags that have the same effect.
    pub(super) fn flags(&self) -> Vec<OsString> {
        let flag = |value: &OsString| {
            let mut flag = OsString::from(format!("--{}", self.name()));
            if !self.option.get_action().takes_values() {
                return (value == "true").then_some(flag);
            }
            flag.push("=");
            flag.push(value);
            Some(flag)
        };
        self.values.iter().filter_map(flag).collect()
    }
}

/// Finds the option called `name`, in any case and with `_` or `-`.
///
/// The error holds the name of a similar option, if there is one.
pub(super) fn find<'a>(up: &'a Command, name: &str) -> Result<&'a Arg, Option<String>> {
    let name = name.to_ascii_lowercase().replace('_', "-");
    let is_called = |option: &&Arg| {
        let aliases = option.get_all_aliases().unwrap_or_default();
        option.get_long() == Some(&name) || aliases.contains(&name.as_str())
    };
    up.get_arguments().find(is_called).ok_or_else(|| {
        let parser = up.clone().disable_help_flag(true);
        let parsed = parser.try_get_matches_from(["up", &format!("--{name}")]);
        match parsed.err()?.get(ContextKind::SuggestedArg)? {
            ContextValue::String(flag) => Some(flag.trim_start_matches('-').to_owned()),
            _ => None,
        }
    })
}

/// Returns the values in one string: for a list, the items between commas and white space.
pub(super) fn split(option: &Arg, text: &str) -> Vec<String> {
    if !is_list(option) {
        return vec![text.to_owned()];
    }
    // A header has commas and spaces of its own.
    if option.get_id() == "http_site_header" {
        let lines = text.lines().filter(|line| !line.trim().is_empty());
        return lines.map(str::to_owned).collect();
    }
    let mut items = Vec::new();
    for item in text.split([',', '\n']).map(str::trim) {
        if item.starts_with('@') || is_path(option) {
            // A path may contain spaces.
            items.extend((!item.is_empty()).then(|| item.to_owned()));
        } else {
            items.extend(item.split_whitespace().map(str::to_owned));
        }
    }
    items
}

/// Returns a usage error at `origin`. The problem may quote a mistyped name, so it is redacted.
pub(super) fn error(origin: &str, problem: &str, hint: &str) -> Failure {
    let message = format!("{origin}: {}", without_secrets(problem));
    Failure::usage(escape::inert(&message), hint)
}

pub(super) fn is_list(option: &Arg) -> bool {
    matches!(option.get_action(), ArgAction::Append)
}

pub(super) fn is_boolean(option: &Arg) -> bool {
    !option.get_action().takes_values()
        || option.get_value_parser().type_id() == TypeId::of::<bool>()
}

fn is_path(option: &Arg) -> bool {
    option.get_value_parser().type_id() == TypeId::of::<PathBuf>()
}

/// Resolves a value that is a path, or has the form `@FILE`. Other values stay.
fn with_base(option: &Arg, value: &str, base: &Path) -> OsString {
    // No shell has expanded the tilde.
    let resolve = |path: &str| {
        let rest = path.strip_prefix('~');
        let rest = rest.and_then(|it| it.strip_prefix(std::path::is_separator));
        match (rest, std::env::home_dir()) {
            (Some(rest), Some(home)) => home.join(rest).into_os_string(),
            _ => base.join(path).into_os_string(),
        }
    };
    let names = option.get_value_names().unwrap_or_default();
    let takes_file = is_list(option) || names.iter().any(|name| name.ends_with("@FILE"));
    if let Some(path) = value.strip_prefix('@').filter(|_| takes_file) {
        let mut value = OsString::from("@");
        value.push(resolve(path));
        return value;
    }
    // An option such as `--backup URL` takes a directory in place of a URL.
    let may_be_path = names.iter().any(|name| name == "URL");
    let is_path = is_path(option)
        || (may_be_path && !value.contains(':'))
        || ["./", "../", "~/"].iter().any(|it| value.starts_with(it));
    // A secret in place of a path must stay recognizable, or a file would be named after it.
    match is_path && !value.is_empty() && !crate::base::outcome::looks_like_secret(value) {
        true => resolve(value),
        false => value.into(),
    }
}
