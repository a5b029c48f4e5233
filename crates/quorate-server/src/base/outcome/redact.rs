//! Removal of secrets from error messages.
//!
//! Errors repeat the values that they refuse, and stderr ends up in logs and bug reports. A user
//! can put a secret anywhere: a ticket without `--peer`, or a key where a path belongs. Secrets are
//! therefore recognized by their shape:
//!
//! - The start of a ticket, an invitation or a connection string is unmistakable, so they are
//!   removed from every error.
//! - A key looks like a peer id or a hash, and a later line of a wrapped ticket looks like any long
//!   word. Such a word is removed only if the user typed it where no such word belongs.

use std::{ffi::OsString, process, sync::OnceLock};

use clap::{
    Arg, ArgMatches, Command, Parser,
    error::{ContextKind, ContextValue},
};

use super::Failure;
use crate::base::words::parse::name_server_outage;

const REDACTED: &str = "[redacted]";

/// The start of every ticket: the prefix and the high bits of the version.
const TICKET_START: &str = "quoratea";

/// The start of every invitation, likewise.
const INVITATION_START: &str = "qinvitea";

/// The start of every connection string, likewise.
const CONNECTION_START: &str = "qconnecta";

/// The number of characters at the start of a ticket that hold no bit of the secret.
const TICKET_HEAD: usize = 18;

/// The shortest run of base 32 that counts as a part of a ticket. No word in a message is as long.
const TICKET_PART: usize = 24;

/// The shortest run of hexadecimal digits that counts as a key or a token: 128 bits.
const KEY_PART: usize = 32;

/// The words on the command line that look like secrets.
static TYPED: OnceLock<Vec<String>> = OnceLock::new();

/// Parses the command line like [`Parser::parse`], but keeps secrets out of errors.
///
/// Exits after `--help`, `--version` or a usage error.
pub fn parse_arguments<T: Parser>() -> Result<T, Failure> {
    let mut command = T::command();
    let matches = match_arguments(&mut command, std::env::args_os().collect());
    let matches =
        matches.map_err(|error| name_server_outage(&error).unwrap_or_else(|| exit(error)))?;
    T::from_arg_matches(&matches).map_err(|error| exit(error.format(&mut command)))
}

/// Parses `arguments`, and notes the secrets among them for [`redact`].
pub(crate) fn match_arguments(
    command: &mut Command,
    arguments: Vec<OsString>,
) -> Result<ArgMatches, clap::Error> {
    let matches = command.try_get_matches_from_mut(arguments)?;
    TYPED.get_or_init(|| typed_secrets(command, &matches));
    Ok(matches)
}

/// Removes every word that may be a secret, from text that has no reason to name an id or a hash.
pub fn without_secrets(text: &str) -> String {
    replace_words(text, may_be_secret)
}

/// Returns a message without the secrets in it.
pub fn redact(message: &str) -> String {
    let typed = TYPED.get().into_iter().flatten();
    let message = replace_words(message, is_ticket_or_invitation);
    typed.fold(message, |message, word| message.replace(word, REDACTED))
}

/// Returns true if `text` contains the start of an invitation.
pub fn has_invitation(text: &str) -> bool {
    let mut words = text.split(is_separator);
    words.any(|word| has_start(word, INVITATION_START))
}

/// Returns true if `text` contains a ticket or an invitation, or is nothing but a key.
pub fn looks_like_secret(text: &str) -> bool {
    text.split(is_separator).any(is_ticket_or_invitation) || is_key(text.trim())
}

/// Returns the text of a parser's error, without secrets.
pub(crate) fn parser_message(error: &mut clap::Error) -> String {
    // A damaged ticket may have any shape.
    if let Some(ContextValue::String(flag)) = error.get(ContextKind::InvalidArg)
        && (flag.contains("<TICKET") || flag.contains("<INVITATION"))
        && let Some(ContextValue::String(value)) = error.get(ContextKind::InvalidValue)
        && value.len() > TICKET_HEAD
    {
        let hidden = ContextValue::String(REDACTED.to_owned());
        error.insert(ContextKind::InvalidValue, hidden);
    }
    without_secrets(&error.to_string())
}

/// Prints the help, the version or a usage error, and exits.
pub(crate) fn exit(mut error: clap::Error) -> ! {
    let redacted = parser_message(&mut error);
    if !error.use_stderr() || redacted == error.to_string() {
        error.exit();
    }
    crate::base::output::say(redacted.trim_end());
    process::exit(error.exit_code())
}

/// Collects the words that may be secrets from the values of options and from paths.
fn typed_secrets(command: &Command, matches: &ArgMatches) -> Vec<String> {
    let mut found = Vec::new();
    for argument in command.get_arguments().filter(|it| !holds_data(it)) {
        let values = matches.try_get_raw(argument.get_id().as_str());
        for value in values.ok().flatten().into_iter().flatten() {
            let value = value.to_string_lossy();
            // A cursor starts with a hash, and a path may contain one, as container volumes do.
            if !value.contains('/') {
                let words = value.split(is_separator).filter(|it| may_be_secret(it));
                found.extend(words.map(str::to_owned));
            }
        }
    }
    if let Some((name, matches)) = matches.subcommand()
        && let Some(command) = command.find_subcommand(name)
    {
        found.extend(typed_secrets(command, matches));
    }
    found
}

/// Returns true for an argument such as a map's key or a peer id, which an error has to name.
fn holds_data(argument: &Arg) -> bool {
    let mut names = argument.get_value_names().into_iter().flatten();
    argument.is_positional() && !names.any(|name| name.contains("DIR") || name.contains("FILE"))
}

/// Replaces the runs of ASCII letters and digits for which `is_secret` is true.
fn replace_words(text: &str, is_secret: fn(&str) -> bool) -> String {
    let mut result = String::with_capacity(text.len());
    for piece in text.split_inclusive(is_separator) {
        let word = piece.trim_end_matches(is_separator);
        result.push_str(if is_secret(word) { REDACTED } else { word });
        result.push_str(&piece[word.len()..]);
    }
    result
}

fn is_separator(c: char) -> bool {
    !c.is_ascii_alphanumeric()
}

fn may_be_secret(word: &str) -> bool {
    let is_base32 = |c: char| c.is_ascii_alphabetic() || matches!(c, '2'..='7');
    is_ticket_or_invitation(word)
        || is_key(word)
        || (word.len() >= TICKET_PART && word.chars().all(is_base32))
}

fn is_ticket_or_invitation(word: &str) -> bool {
    let starts = [TICKET_START, INVITATION_START, CONNECTION_START];
    starts.iter().any(|start| has_start(word, start))
}

fn has_start(word: &str, start: &str) -> bool {
    word.len() > TICKET_HEAD && word.to_ascii_lowercase().contains(start)
}

fn is_key(word: &str) -> bool {
    let digits = word.strip_prefix("0x").unwrap_or(word);
    digits.len() >= KEY_PART && digits.bytes().all(|byte| byte.is_ascii_hexdigit())
}
