//! `cas`: replaces a value only if it is the expected one.

use std::{io::stdin, path::PathBuf};

use bytes::Bytes;
use clap::Args;
use data_encoding::BASE64;
use hyper::Method;
use quorate_api::{
    entry::{self, largest},
    escape,
    limits::TXN_BODY,
    wire::{CasBody, CollectionExchange, Exchanged, OperationResult},
};
use quorate_client::unstable::{
    answer::foreign,
    call::{ApiRequest, segment},
};
use serde::Serialize;

use crate::base::{
    outcome::{Code, Failure, Outcome},
    output::{self, Format, OutputArgs},
    runtime::run,
    stdout::print,
};

use super::{
    Target,
    collection::Collection,
    json,
    kv::{from_file, limited, short},
    map::MapArg,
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
  quorate cas apple 7 6 --map stock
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
    map: MapArg,
    /// With --map, take both values as strings, instead of parsing them as JSON.
    #[arg(long, requires = "map")]
    text: bool,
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
        if let Some(map) = args.map.named(&args.target) {
            return cas_in(map, &args).await;
        }
        let values = args.values(largest(args.key.as_bytes()))?;
        let [expect, value] = values.map(|it| it.map(|it| BASE64.encode(&it)));
        let (key, timeout) = (&args.key, args.target.timeout_ms);
        let path = format!("/v1/kv/{}/cas", segment(key));
        let question =
            ApiRequest::new(Method::POST, &path, timeout).with_json(&CasBody { expect, value });
        let answer = args.target.write(question).await?;
        let Exchanged { swapped, current } = answer.json()?;
        args.report(swapped, &current, answer.cursor())?;
        if swapped {
            return Ok(());
        }
        let current = current.map(|current| entry::decode("current", &current));
        let current = current.transpose().map_err(|why| foreign(&why))?;
        let shown = |it: Vec<u8>| screen::shortened(&it).unwrap_or_else(|| escape::quoted(&it));
        Err(mismatch(key, current.map(shown), ""))
    })
}

async fn cas_in(map: Collection<'_>, args: &CasArgs) -> Result<(), Failure> {
    let mut arguments = vec![("key", json::of(&args.key))];
    for (name, value) in ["expect", "value"].into_iter().zip(args.values(TXN_BODY)?) {
        if let Some(value) = value {
            arguments.push((name, json::parse(&value, args.text)?));
        }
    }
    let done = map.write("compare_exchange", arguments);
    let OperationResult { result, cursor, .. } = done.await?;
    let CollectionExchange { swapped, current } = result;
    args.report(swapped, &current, cursor.as_deref())?;
    if swapped {
        return Ok(());
    }
    let shown = |it: String| screen::shortened(it.as_bytes()).unwrap_or(escape::inert(&it));
    let current = current.as_ref().map(json::value).map(shown);
    Err(mismatch(&args.key, current, " --map NAME"))
}

/// The JSON output. `serde_json::Value` could round the numbers in `current`.
#[derive(Serialize)]
struct Report<'a, T> {
    current: T,
    cursor: Option<&'a str>,
    key: &'a str,
    swapped: bool,
}

impl CasArgs {
    fn report(
        &self,
        swapped: bool,
        current: impl Serialize,
        cursor: Option<&str>,
    ) -> Result<(), Failure> {
        let key = &self.key;
        if self.output.format() != Format::Table {
            print(&output::line(&Report {
                current,
                cursor,
                key,
                swapped,
            }))?;
        } else if swapped {
            let done = if self.delete { "removed" } else { "written" };
            let (key, cursor) = (screen::key(key), short(cursor, self.output.full_ids));
            print(&format!("{key} {done}, at cursor {cursor}\n"))?;
        }
        Ok(())
    }

    /// Returns the expected value and the new one. `None` means that the key is absent.
    fn values(&self, most: usize) -> Result<[Option<Bytes>; 2], Failure> {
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
        let mut words = words.into_iter();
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

fn mismatch(key: &str, current: Option<String>, flag: &str) -> Failure {
    let key = escape::quoted(key.as_bytes());
    let (found, hint) = match current {
        Some(value) => (
            format!("the key {key} has the value {value}"),
            format!("read the value with `quorate get KEY{flag}`, and try again with that"),
        ),
        None => (
            format!("there is no key {key}"),
            format!("create it with `quorate cas KEY --absent VALUE{flag}`"),
        ),
    };
    Failure::new(Code::Damaged, format!("not swapped: {found}"), hint)
}
