//! The TOML file of `quorate up --config`.

use std::{fs::File, io::Read as _, path::Path};

use clap::{Arg, Command};
use quorate_api::encoding::without_bom;
use toml::de::{DeTable, DeValue};

use crate::base::{
    limits::CONFIG_FILE,
    outcome::{Failure, without_secrets},
};

use super::{
    CONFIG,
    setting::{self, Setting},
};

const SYNTAX: &str =
    "write one option on each line, with text in quotes: listen = \"0.0.0.0:7000\"";

/// Returns the settings in the file, in the order of its lines.
pub(super) fn read(up: &Command, path: &Path) -> Result<Vec<Setting>, Failure> {
    let bytes = read_bytes(path)?;
    let origin = |offset: usize| {
        let before = bytes.iter().take(offset);
        let line = before.filter(|byte| **byte == b'\n').count() + 1;
        format!("{}:{line}", path.display())
    };
    let text = std::str::from_utf8(&bytes).map_err(|error| {
        let origin = origin(error.valid_up_to());
        setting::error(&origin, "the text is not UTF-8", "save the file as UTF-8")
    })?;
    // The error's own text would quote the line, which may hold a ticket.
    let table = DeTable::parse(text).map_err(|error| {
        let origin = origin(error.span().map_or(0, |span| span.start));
        let problem = format!("invalid TOML: {}", error.message());
        setting::error(&origin, &problem, SYNTAX)
    })?;
    let mut entries: Vec<_> = table.get_ref().iter().collect();
    entries.sort_by_key(|(key, _)| key.span().start);
    let base = path.parent().unwrap_or(Path::new(""));
    let mut settings = Vec::new();
    for (key, value) in entries {
        let origin = origin(key.span().start);
        if value.get_ref().is_table() {
            let hint = "put every option at the top level, such as http-tls-cert = \"cert.pem\"";
            return Err(setting::error(&origin, "tables are not supported", hint));
        }
        let option = option(up, key.get_ref(), &origin)?;
        let Some(values) = values(option, value.get_ref()) else {
            let problem = "a list may hold only text and numbers";
            return Err(setting::error(&origin, problem, SYNTAX));
        };
        settings.push(Setting::new(option, values, origin, base)?);
    }
    Ok(settings)
}

fn read_bytes(path: &Path) -> Result<Vec<u8>, Failure> {
    let mut bytes = Vec::new();
    let most = CONFIG_FILE as u64 + 1;
    let read = File::open(path).and_then(|file| file.take(most).read_to_end(&mut bytes));
    let problem = match read {
        Ok(..=CONFIG_FILE) => return Ok(without_bom(bytes)),
        Ok(_) => format!("it is larger than {} KiB", CONFIG_FILE >> 10),
        Err(error) => error.to_string(),
    };
    let path = path.display().to_string();
    let path = match path.contains('/') {
        true => path,
        false => without_secrets(&path),
    };
    Err(Failure::usage(
        format!("cannot read the configuration file {path}: {problem}"),
        "name a TOML file with --config FILE or QUORATE_UP_CONFIG",
    ))
}

fn option<'a>(up: &'a Command, key: &str, origin: &str) -> Result<&'a Arg, Failure> {
    let hint = match setting::find(up, key) {
        Ok(option) if option.get_long() != Some(CONFIG) => return Ok(option),
        Ok(_) => "a configuration file cannot include another one".to_owned(),
        Err(_) if key.eq_ignore_ascii_case("secret") => {
            "put the secret into a file and name it with key-file, or set QUORATE_SECRET".to_owned()
        }
        Err(Some(similar)) => format!("did you mean {similar}?"),
        Err(None) => "the keys are the flags in --help, without `--`".to_owned(),
    };
    Err(setting::error(
        origin,
        &format!("unknown key {key:?}"),
        &hint,
    ))
}

fn values(option: &Arg, value: &DeValue<'_>) -> Option<Vec<String>> {
    match value {
        DeValue::Array(items) => items.iter().map(|item| scalar(item.get_ref())).collect(),
        value => Some(setting::split(option, &scalar(value)?)),
    }
}

fn scalar(value: &DeValue<'_>) -> Option<String> {
    Some(match value {
        DeValue::String(text) => text.to_string(),
        DeValue::Integer(number) => i128::from_str_radix(number.as_str(), number.radix())
            .map_or_else(|_| number.to_string(), |number| number.to_string()),
        DeValue::Float(number) => number.to_string(),
        DeValue::Boolean(is_on) => is_on.to_string(),
        DeValue::Datetime(time) => time.to_string(),
        DeValue::Array(_) | DeValue::Table(_) => return None,
    })
}
