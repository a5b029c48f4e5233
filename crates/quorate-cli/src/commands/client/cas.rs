//! `cas`: replaces a value only if it is the expected one.

use std::{io::stdin, path::PathBuf};

use bytes::Bytes;
use clap::Args;
use data_encoding::BASE64;
use hyper::Method;
use quorate_api::{
    entry::{self, largest},
    escape,
    wire::{CasBody, Exchanged},
};
use quorate_client::unstable::{
    answer::foreign,
    call::{ApiRequest, segment},
};
use serde_json::json;

use crate::base::{
    outcome::{Code, Failure, Outcome},
    output::{self, Format, OutputArgs},
    runtime::run,
    stdout::print,
};

use super::{
    Target,
    kv::{from_file, limited, short},
    screen,
};

/// Options of `quorate cas`.
#[derive(Debug, Args)]
#[command(after_help = "\
If the key does not have the expected value, nothing changes and the exit code is 6.

Examples:
  quorate cas counter 41 42
  quorate cas lock --absent ada          only if the key does not exist
  quorate cas lock ada --delete          only if ada still holds it
  quorate cas config --expect-file old.json --file new.json
")]
pub(crate) struct CasArgs {
    /// The key.
    key: String,
    /// The expected value, or - for stdin. Omit it with --absent or --expect-file.
    #[arg(allow_hyphen_values = true)]
    expected: Option<String>,
    /// The new value, or - for stdin. Omit it with --delete or --file.
    #[arg(allow_hyphen_values = true)]
    value: Option<String>,
    /// Expect that the key does not exist.
    #[arg(long, conflicts_with = "expect_file")]
    absent: bool,
    /// Read the expected value from a file.
    #[arg(long, value_name = "FILE")]
    expect_file: Option<PathBuf>,
    /// Delete the key instead of writing a value.
    #[arg(long, conflicts_with = "file")]
    delete: bool,
    /// Read the new value from a file.
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    output: OutputArgs,
}

const FORMS: &str = "use `quorate cas KEY EXPECTED VALUE`, with --absent in place of EXPECTED or \
                     --delete in place of VALUE if needed";

/// Compares and swaps.
pub(crate) fn cas(args: CasArgs) -> Outcome {
    run(async {
        let [expect, value] = args.values()?.map(|it| it.map(|it| BASE64.encode(&it)));
        let (key, timeout) = (&args.key, args.target.timeout_ms);
        let path = format!("/v1/kv/{}/cas", segment(key));
        let question =
            ApiRequest::new(Method::POST, &path, timeout).with_json(&CasBody { expect, value });
        let answer = args.target.peer().await?.ask(question).await?;
        let (Exchanged { swapped, current }, cursor) = (answer.json()?, answer.cursor());
        if args.output.format() != Format::Table {
            let line =
                json!({"key": key, "swapped": swapped, "current": current, "cursor": cursor});
            print(&output::line(&line))?;
        } else if swapped {
            let done = if args.delete { "removed" } else { "written" };
            let cursor = short(cursor, args.output.full_ids);
            print(&format!(
                "{} {done}, at cursor {cursor}\n",
                screen::key(key)
            ))?;
        }
        if swapped {
            return Ok(());
        }
        let current = current.map(|current| entry::decode("current", &current));
        let current = current.transpose().map_err(|why| foreign(&why))?;
        Err(mismatch(key, current.as_deref()))
    })
}

impl CasArgs {
    /// Returns the expected value and the new one. `None` means that the key is absent.
    fn values(&self) -> Result<[Option<Bytes>; 2], Failure> {
        let words: Vec<&String> = self.expected.iter().chain(&self.value).collect();
        let sides = [(self.absent, &self.expect_file), (self.delete, &self.file)];
        let open = sides.iter().filter(|(none, file)| !none && file.is_none());
        let wanted = open.count();
        if words.len() != wanted {
            let given = words.len();
            let message =
                format!("wrong number of values after the key: {given} given, {wanted} needed");
            return Err(Failure::usage(message, FORMS));
        }
        if words.iter().filter(|word| **word == "-").count() > 1 {
            return Err(Failure::usage(
                "only one value can come from stdin",
                "use --expect-file FILE or --file FILE for the other",
            ));
        }
        let (most, mut words) = (largest(self.key.as_bytes()), words.into_iter());
        let [expect, value] = sides.map(|side| match side {
            (true, _) => None,
            (false, Some(path)) => Some(from_file(path, most)),
            (false, None) => words.next().map(|word| match word.as_str() {
                "-" => limited(stdin().lock(), "stdin", most),
                _ => Ok(word.clone().into()),
            }),
        });
        Ok([expect.transpose()?, value.transpose()?])
    }
}

fn mismatch(key: &str, current: Option<&[u8]>) -> Failure {
    let key = escape::quoted(key.as_bytes());
    let (found, hint) = match current {
        Some(value) => {
            let value = screen::shortened(value).unwrap_or_else(|| escape::quoted(value));
            let hint = "read the value with `quorate get KEY`, and try again with that";
            (format!("the key {key} has the value {value}"), hint)
        }
        None => (
            format!("there is no key {key}"),
            "create it with `quorate cas KEY --absent VALUE`",
        ),
    };
    Failure::new(Code::Damaged, format!("not swapped: {found}"), hint)
}
