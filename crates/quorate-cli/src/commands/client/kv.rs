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
use quorate_api::{
    entry::largest,
    escape,
    limits::{JSON_VALUE, TXN_BODY},
    wire::{CollectionItem, DeletedBody, MetadataBody, OperationResult, Written},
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

use super::{Consistency, Target, collection::Collection, input, json, map::MapArg, screen};

/// Options of `quorate put`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  quorate put hello world
  quorate put config --file config.json
  date | quorate put now -
  quorate put session/ada active --ttl 30s
  quorate put apple '{\"left\":7}' --map stock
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
    #[arg(long, value_name = "ID", value_parser = super::lease::id, conflicts_with = "ttl")]
    lease: Option<String>,
    #[command(flatten)]
    map: MapArg,
    /// With --map, store the value as a string, instead of parsing it as JSON.
    #[arg(long, requires = "map")]
    text: bool,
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
  quorate get apple --map stock
")]
pub(crate) struct GetArgs {
    /// The key.
    key: String,
    #[command(flatten)]
    map: MapArg,
    /// With --map, print a string without its quotes and escapes. Other values stay JSON.
    #[arg(long, requires = "map", conflicts_with_all = ["json", "output"])]
    text: bool,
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
    map: MapArg,
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    output: OutputArgs,
}

/// Writes a value.
pub(crate) fn put(args: PutArgs) -> Outcome {
    run(async {
        let map = args.map.named(&args.target);
        let most = map.map_or(largest(args.key.as_bytes()), |_| TXN_BODY);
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
        let written = match map {
            Some(map) => put_in(map, &args, &body).await?,
            None => {
                let expiry = match (args.ttl, &args.lease) {
                    (Some(ttl), _) => format!("&ttl={}ms", ttl.as_millis()),
                    (None, Some(lease)) => format!("&lease={lease}"),
                    (None, None) => String::new(),
                };
                let call = request(Method::PUT, &args.key, &args.target, &expiry);
                write(ApiRequest { body, ..call }, &args.target).await?
            }
        };
        report(&args.key, "written", &written, args.output)
    })
}

/// Whether a key existed before a write, and the cursor of that write.
type Existed = OperationResult<bool>;

async fn put_in(map: Collection<'_>, args: &PutArgs, value: &[u8]) -> Result<Existed, Failure> {
    let value = json::parse(value, args.text)?;
    let mut arguments = vec![("key", json::of(&args.key)), ("value", value)];
    arguments.extend(args.ttl.map(|ttl| ("ttl", json::time(ttl))));
    arguments.extend(args.lease.as_ref().map(|it| ("lease", json::of(it))));
    let is_new = map.write::<bool>("insert", arguments).await?;
    let result = !is_new.result;
    Ok(Existed { result, ..is_new })
}

/// Removes a value.
pub(crate) fn delete(args: DeleteArgs) -> Outcome {
    run(async {
        let (key, target) = match &args.key {
            Some(key) if !args.prefix => (key, &args.target),
            _ => return delete_prefix(&args).await,
        };
        let existed: Existed = match args.map.named(target) {
            Some(map) => map.write("remove", [("key", json::of(key))]).await?,
            None => write(request(Method::DELETE, key, target, ""), target).await?,
        };
        let done = match existed.result {
            true => "removed",
            false => "did not exist",
        };
        report(key, done, &existed, args.output)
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
    let done = match args.map.named(&args.target) {
        Some(map) => {
            let prefix = args.key.as_ref().map(|it| ("prefix", json::of(it)));
            let operation = prefix.as_ref().map_or("clear", |_| "remove_prefix");
            let done = map.write(operation, prefix).await?;
            let (cursor, deleted) = (done.cursor, done.result);
            DeletedBody { cursor, deleted }
        }
        None => {
            let call = ApiRequest::new(Method::DELETE, &path, args.target.timeout_ms);
            args.target.write(call).await?.json()?
        }
    };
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

/// Writes one key of `kv`.
async fn write(call: ApiRequest, target: &Target) -> Result<Existed, Failure> {
    let answer = target.write(call).await?;
    let result = answer.json::<Written>()?.existed;
    let cursor = answer.cursor().map(str::to_owned);
    Ok(Existed {
        representation: None,
        result,
        cursor,
    })
}

fn report(key: &str, done: &str, existed: &Existed, output: OutputArgs) -> Result<(), Failure> {
    let (existed, cursor) = (existed.result, existed.cursor.as_deref());
    let text = match output.format() {
        Format::Table => {
            let (key, cursor) = (screen::key(key), short(cursor, output.full_ids));
            format!("{key} {done}, at cursor {cursor}\n")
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
        if let Some(map) = args.map.named(&args.target) {
            return get_in(map, &args).await;
        }
        let level = args.consistency.parameter();
        let call = request(Method::GET, &args.key, &args.target, &level);
        let answer = args.target.peer().await?.ask(call).await?;
        match args.output.format() {
            Format::Table => print_value(&answer.body),
            Format::Json | Format::Jsonl => {
                let mut line = json!(MetadataBody::from_headers(&answer.headers));
                line["key"] = json!(args.key);
                line["value"] = json!(BASE64.encode(&answer.body));
                line["cursor"] = json!(answer.cursor());
                let age = answer.headers.get("quorate-age-ms");
                if let Some(age) = age.and_then(|it| it.to_str().ok()?.parse::<u64>().ok()) {
                    line["age_ms"] = json!(age);
                }
                print(&output::line(&line)).map(drop)
            }
        }
    })
}

async fn get_in(map: Collection<'_>, args: &GetArgs) -> Result<(), Failure> {
    let parameters = parameter("key", &args.key) + &args.consistency.parameter();
    let peer = args.target.peer().await?;
    let found = map.read::<Option<CollectionItem>>(&peer, "get", &parameters);
    let OperationResult { result, cursor, .. } = found.await?;
    let Some(item) = result else {
        let [key, name] = [&args.key, map.name].map(|it| escape::quoted(it.as_bytes()));
        return Err(Failure::new(
            Code::NotFound,
            format!("the map {name} has no key {key}"),
            "`quorate list --map NAME` lists its keys",
        ));
    };
    let text = item.value.as_deref().filter(|_| args.text);
    match (args.output.format(), text.and_then(json::string)) {
        (Format::Table, Some(text)) => print_value(text.as_bytes()),
        (Format::Table, None) => print(&(json::value(&item) + "\n")).map(drop),
        _ => print(&json::line(&item, cursor.as_deref())).map(drop),
    }
}

fn print_value(value: &[u8]) -> Result<(), Failure> {
    let printed = match output::is_terminal() {
        true => output::print(escape::block(value).as_bytes()),
        false => output::print(value),
    };
    printed.map_err(|error| unprinted(&error))
}

/// Returns a request for one key of `kv`. Each of the `parameters` has a leading `&`.
fn request(method: Method, key: &str, target: &Target, parameters: &str) -> ApiRequest {
    let path = format!("/v1/kv/{}", segment(key));
    let mut call = ApiRequest::new(method, &path, target.timeout_ms);
    call.path += parameters;
    call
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
    if value.len() > most && most == TXN_BODY {
        return Err(Failure::new(
            Code::Failed,
            format!("{name} is larger than {most} bytes, and a value is at most {JSON_VALUE}"),
            "split the value over several items",
        ));
    }
    if value.len() > most {
        return Err(Failure::new(
            Code::Failed,
            format!("{name} is larger than {most} bytes, the limit for a value with this key"),
            "split it over several keys",
        ));
    }
    Ok(value.into())
}
