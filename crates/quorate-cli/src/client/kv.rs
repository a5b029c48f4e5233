//! `put`, `get` and `delete`.

use std::{
    fs::File,
    io::{Read as _, stdin},
    path::{Path, PathBuf},
};

use bytes::Bytes;
use clap::Args;
use data_encoding::BASE64;
use hyper::Method;
use serde::Deserialize;
use serde_json::json;

use crate::{
    blob::largest,
    escape,
    outcome::{Code, Failure, Outcome},
    output::{self, Format, OutputArgs},
};

use super::{
    Consistency, Target,
    call::{ApiRequest, segment},
    print, run, screen, unprinted,
};

/// Options of `quorate put`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  quorate put hello world
  quorate put config --file config.json
  date | quorate put now -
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
")]
pub(crate) struct DeleteArgs {
    /// The key.
    key: String,
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    output: OutputArgs,
}

/// What a write answers.
#[derive(Debug, Deserialize)]
struct Written {
    existed: bool,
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
        let path = at(&args.key, &args.target, "");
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
        let path = at(&args.key, &args.target, "");
        let (key, target) = (&args.key, &args.target);
        write(Method::DELETE, path, Bytes::new(), key, target, args.output).await
    })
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
    let Written { existed } = answer.json()?;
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
                let line = output::line(&json!({
                    "key": args.key,
                    "value": BASE64.encode(&answer.body),
                    "cursor": answer.cursor(),
                }));
                return print(&line).map(drop);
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

/// Shows a cursor: without its history, which rarely changes, unless all of it is wanted.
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
    let name = path.display().to_string();
    let file = File::open(path).map_err(|error| {
        Failure::new(
            Code::Failed,
            format!("cannot read {name}: {error}"),
            "check the file's path and permissions",
        )
    })?;
    limited(file, &name, most)
}

/// Reads a value of at most so many bytes: the peer would refuse a larger one.
pub(super) fn limited(
    source: impl std::io::Read,
    name: &str,
    most: usize,
) -> Result<Bytes, Failure> {
    let mut value = Vec::new();
    let mut source = source.take(most as u64 + 1);
    source.read_to_end(&mut value).map_err(|error| {
        Failure::new(
            Code::Failed,
            format!("cannot read {name}: {error}"),
            "check the input and try again",
        )
    })?;
    if value.len() > most {
        return Err(Failure::new(
            Code::Failed,
            format!("{name} is larger than {most} bytes, the limit for a value with this key"),
            "split it over several keys",
        ));
    }
    Ok(value.into())
}
