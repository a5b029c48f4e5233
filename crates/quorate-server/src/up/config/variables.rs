//! The `QUORATE_UP_*` variables.

use std::{ffi::OsString, path::Path};

use clap::{Arg, Command};

use crate::base::outcome::{Failure, without_secrets};

use super::setting::{self, Setting};

const PREFIX: &str = "QUORATE_UP_";

/// Returns the variable of the option called `name`.
pub(super) fn variable(name: &str) -> String {
    format!("{PREFIX}{}", name.to_ascii_uppercase().replace('-', "_"))
}

/// Returns the settings in `environment`. An empty variable counts as unset.
pub(super) fn read(
    up: &Command,
    environment: impl Iterator<Item = (OsString, OsString)>,
) -> Result<Vec<Setting>, Failure> {
    let mut settings = Vec::new();
    for (origin, value) in environment {
        let origin = origin.to_string_lossy();
        let Some(name) = origin.strip_prefix(PREFIX) else {
            continue;
        };
        let Some(value) = value.to_str().map(unquoted) else {
            let hint = "pass the value as a flag";
            return Err(setting::error(&origin, "the value is not UTF-8", hint));
        };
        if value.is_empty() {
            continue;
        }
        let option = match setting::find(up, name) {
            Ok(option) => option,
            Err(_) if is_service_link(&origin, value) => continue,
            Err(similar) => return Err(unknown(&origin, similar)),
        };
        let (values, origin) = (values(option, value), origin.into_owned());
        settings.push(Setting::new(option, values, origin, Path::new(""))?);
    }
    settings.sort_by(|one, other| one.origin.cmp(&other.origin));
    Ok(settings)
}

/// Removes the quotes and the carriage return that `docker run --env-file` leaves in a value.
fn unquoted(value: &str) -> &str {
    let value = value.trim();
    let within = |quote: char| {
        let inner = value.strip_prefix(quote)?.strip_suffix(quote)?;
        (!inner.contains(quote)).then_some(inner)
    };
    within('"').or_else(|| within('\'')).unwrap_or(value)
}

fn values(option: &Arg, value: &str) -> Vec<String> {
    // Templates print a list as JSON.
    if setting::is_list(option)
        && let Ok(items) = serde_json::from_str(value)
    {
        return items;
    }
    let items = setting::split(option, value);
    items.iter().map(|it| unquoted(it).to_owned()).collect()
}

/// Returns true for a variable that Kubernetes sets for a Service named `quorate-up` or
/// `quorate-up-*`, such as `QUORATE_UP_PORT=tcp://10.0.0.11:80`.
fn is_service_link(name: &str, value: &str) -> bool {
    let mut after_port = name.split("_PORT_").skip(1);
    name.ends_with("_SERVICE_HOST")
        || name.contains("_SERVICE_PORT")
        || after_port.any(|rest| rest.starts_with(|c: char| c.is_ascii_digit()))
        || (name.ends_with("_PORT") && value.contains("://"))
}

/// A mistyped variable is an error: a peer that ignored `--expect` could split the group.
fn unknown(name: &str, similar: Option<String>) -> Failure {
    let hint = match similar {
        _ if name == variable("secret") => "did you mean QUORATE_SECRET?".to_owned(),
        _ if name == variable("port") => {
            "set the port in QUORATE_UP_LISTEN or QUORATE_UP_HTTP".to_owned()
        }
        Some(similar) => format!("did you mean {}?", variable(&similar)),
        None => "unset it; --help lists the options".to_owned(),
    };
    setting::error(&without_secrets(name), "unknown variable", &hint)
}
