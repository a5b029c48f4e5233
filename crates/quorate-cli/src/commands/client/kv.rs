//! `put`, `get` and `delete`.

use std::{
    io::{Read, stdin},
    path::{Path, PathBuf},
    time::Duration,
};

use bytes::Bytes;
use clap::Args;
use data_encoding::BASE64;
use hyper::Method;
use quorate::LeaseId;
use quorate_api::{
    entry::largest,
    escape,
    wire::{DeletedBody, MetadataBody, Written},
};
use quorate_client::unstable::call::{ApiRequest, parameter, segment};
use serde_json::json;

use crate::base::{
    outcome::{Code, Failure, Outcome},
    output::{self, Format, OutputArgs},
    runtime::run,
    stdout::{print, unprinted},
    words::parse,
};

use super::{Consistency, Target, input, screen};

/// Options of `quorate put`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  quorate put hello world
  quorate put config --file config.json
  date | quorate put now -
  quorate put session/ada active --ttl 30s
")]
pub(crate) struct PutArgs {
    /// The key.
    key: String,
    /// The value, or - for stdin.
    #[arg(conflicts_with = "file", allow_hyphen_values = true)]
    value: Option<String>,
    /// Read the value from a file.
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Delete the key after this time, such as 30s or 5m. A bare number is seconds.
    #[arg(long, value_name = "DURATION", value_parser = parse::ttl, allow_hyphen_values = true)]
    ttl: Option<Duration>,
    /// Delete the key when this lease ends.
    #[arg(long, value_name = "ID", value_parser = parse::lease, conflicts_with = "ttl")]
    lease: Option<LeaseId>,
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    output: OutputArgs,
}

/// Options of `quorate get`.
#[derive(Debug, Args)]
#[command(after_help = "\
A pipe or a file gets the exact bytes. On a terminal, a value with control characters, invisible
characters or binary data is shown in quotes, with escapes.

Examples:
  quorate get hello
  quorate get hello --consistency local
  quorate get photo > photo.jpg
")]
pub(crate) struct GetArgs {
    /// The key.
    key: String,
    #[command(flatten)]
    consistency: Consistency,
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    output: OutputArgs,
}

/// Options of `quorate delete`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  quorate delete hello
  quorate delete --prefix users/
")]
pub(crate) struct DeleteArgs {
    /// The key, or with --prefix the prefix.
    #[arg(required_unless_present = "all")]
    key: Option<String>,
    /// Delete all keys that begin with KEY, atomically.
    #[arg(long)]
    prefix: bool,
    /// Delete every key.
    #[arg(long, conflicts_with_all = ["key", "prefix"])]
    all: bool,
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    output: OutputArgs,
}

/// Writes a value.
pub(crate) fn put(args: PutArgs) -> Outcome {
    run(async {
        let most = largest(args.key.as_bytes());
        let body = match (&args.file, args.value.as_deref()) {
            (Some(path), _) => from_file(path, most)?,
            (None, Some("-")) => limited(stdin().lock(), "stdin", most)?,
            (None, Some(value)) => value.to_owned().into(),
            (None, None) => {
                return Err(Failure::usage(
                    "the value is missing",
                    "put the value after the key, use - for stdin, or use --file FILE",
                ));
            }
        };
        let expiry = match (args.ttl, args.lease) {
            (Some(ttl), _) => format!("&ttl={}ms", ttl.as_millis()),
            (None, Some(lease)) => format!("&lease={lease}"),
            (None, None) => String::new(),
        };
        let path = at(&args.key, &args.target, &expiry);
        write(
            Method::PUT,
            path,
            body,
            &args.key,
            &args.target,
            args.output,
        )
        .await
    })
}

/// Removes a value.
pub(crate) fn delete(args: DeleteArgs) -> Outcome {
    run(async {
        let (key, target) = match &args.key {
            Some(key) if !args.prefix => (key, &args.target),
            _ => return delete_prefix(&args).await,
        };
        let path = at(key, target, "");
        write(Method::DELETE, path, Bytes::new(), key, target, args.output).await
    })
}

async fn delete_prefix(args: &DeleteArgs) -> Result<(), Failure> {
    let path = match args.key.as_deref() {
        Some("") => {
            let hint = "to delete every key, use `quorate delete --all`";
            return Err(Failure::usage("the prefix is empty", hint));
        }
        Some(prefix) => format!("/v1/kv?{}", parameter("prefix", prefix)),
        None => "/v1/kv?all=true".to_owned(),
    };
    let call = ApiRequest::new(Method::DELETE, &path, args.target.timeout_ms);
    let done: DeletedBody = args.target.peer().await?.ask(call).await?.json()?;
    let text = match args.output.format() {
        Format::Table => format!(
            "{} removed, at cursor {}\n",
            screen::key_count(done.deleted),
            short(done.cursor.as_deref(), args.output.full_ids)
        ),
        Format::Json | Format::Jsonl => output::line(&done),
    };
    print(&text).map(drop)
}

async fn write(
    method: Method,
    path: String,
    body: Bytes,
    key: &str,
    target: &Target,
    output: OutputArgs,
) -> Result<(), Failure> {
    let done = if method == Method::PUT {
        "written"
    } else {
        "removed"
    };
    let peer = target.peer().await?;
    let question = ApiRequest {
        method,
        body,
        ..ApiRequest::get(path, target.timeout_ms)
    };
    let answer = peer.ask(question).await?;
    let Written { existed, .. } = answer.json()?;
    let cursor = answer.cursor();
    let text = match output.format() {
        Format::Table => {
            let what = if done == "removed" && !existed {
                "did not exist"
            } else {
                done
            };
            format!(
                "{} {what}, at cursor {}\n",
                screen::key(key),
                short(cursor, output.full_ids)
            )
        }
        Format::Json | Format::Jsonl => {
            output::line(&json!({"key": key, "existed": existed, "cursor": cursor}))
        }
    };
    print(&text).map(drop)
}

/// Reads a value.
pub(crate) fn get(args: GetArgs) -> Outcome {
    run(async {
        let path = at(&args.key, &args.target, &args.consistency.parameter());
        let peer = args.target.peer().await?;
        let answer = peer
            .ask(ApiRequest::get(path, args.target.timeout_ms))
            .await?;
        let printed = match args.output.format() {
            Format::Table if output::is_terminal() => {
                output::print(escape::block(&answer.body).as_bytes())
            }
            Format::Table => output::print(&answer.body),
            Format::Json | Format::Jsonl => {
                let mut line = json!(MetadataBody::from_headers(&answer.headers));
                line["key"] = json!(args.key);
                line["value"] = json!(BASE64.encode(&answer.body));
                line["cursor"] = json!(answer.cursor());
                return print(&output::line(&line)).map(drop);
            }
        };
        printed.map_err(|error| unprinted(&error))
    })
}

/// Returns the path of a key with the parameters of a request.
fn at(key: &str, target: &Target, more: &str) -> String {
    let ms = target.timeout_ms.as_millis();
    format!("/v1/kv/{}?timeout_ms={ms}{more}", segment(key))
}

/// Formats a cursor as `(TERM, INDEX)`. The genesis rarely changes, so only `full` includes it.
pub(super) fn short(cursor: Option<&str>, full: bool) -> String {
    match cursor {
        Some(cursor) if full => cursor.to_owned(),
        Some(cursor) => {
            let place = cursor.split_once('/').map_or(cursor, |(_, place)| place);
            format!("({})", place.replace('/', ", "))
        }
        None => "unknown".to_owned(),
    }
}

pub(super) fn from_file(path: &Path, most: usize) -> Result<Bytes, Failure> {
    check_size(input::file(path, most)?, &path.display().to_string(), most)
}

/// Reads a value of at most `most` bytes, because the peer would refuse a larger one.
pub(super) fn limited(source: impl Read, name: &str, most: usize) -> Result<Bytes, Failure> {
    check_size(input::read(source, name, most)?, name, most)
}

fn check_size(value: Vec<u8>, name: &str, most: usize) -> Result<Bytes, Failure> {
    if value.len() > most {
        return Err(Failure::new(
            Code::Failed,
            format!("{name} is larger than {most} bytes, the limit for a value with this key"),
            "split it over several keys",
        ));
    }
    Ok(value.into())
}
