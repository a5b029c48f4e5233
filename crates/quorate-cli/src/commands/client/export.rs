//! `export`: prints keys and values, or all collections, as JSON lines from one cursor.

use clap::Args;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use quorate_api::{entry::CUT_OFF, escape, limits::IMPORT_BODY, wire::CollectionItem};
use quorate_client::unstable::{
    answer::{foreign, is_error},
    call::{ApiRequest, Peer, parameter},
};
use serde::Serialize;
use tokio::time::timeout;

use crate::base::{
    limits::{EXPORT_NAMES, EXPORT_SILENCE},
    outcome::{Code, Failure, Outcome},
    output,
    runtime::run,
    stdout::print,
    words::count,
};

use super::{Consistency, Target, collections, list::Items, map::OnlyKv, tally::Tally};

/// Options of `quorate export`.
#[derive(Debug, Args)]
#[command(after_help = "\
Each line is {\"key\":TEXT,\"value\":BASE64}. A key that is not UTF-8 is in \"key_base64\".
A key with a TTL or a lease has the time that remains in \"ttl\", so it expires after an import.
An export that is cut off exits with an error, and ends in a line that `quorate import` refuses.

Without --all, only the map kv is exported, and a note names the collections that were left out.

--all writes a program's own types as base64 of their stored bytes, so that an import loses nothing.
To read them, add --decode.

Examples:
  quorate export > backup.jsonl
  quorate export --all > everything.jsonl
  quorate export users/ | gzip > users.jsonl.gz
")]
pub(crate) struct ExportArgs {
    /// Export only keys with this prefix.
    prefix: Option<String>,
    /// Export every collection. The lines of collections other than kv have a "kind".
    #[arg(long, conflicts_with_all = ["prefix", "map"])]
    all: bool,
    /// Print the types that the peer's program exposes as JSON. This output cannot be imported, and
    /// each collection is read at a cursor of its own.
    #[arg(long, requires = "all")]
    decode: bool,
    #[command(flatten)]
    map: OnlyKv,
    #[command(flatten)]
    consistency: Consistency,
    #[command(flatten)]
    target: Target,
}

/// Prints an export.
pub(crate) fn export(args: ExportArgs) -> Outcome {
    run(async {
        let hint = "use `quorate export --all`, or `quorate list --map NAME -o jsonl`";
        args.map.check("export", hint)?;
        let peer = args.target.peer().await?;
        if args.decode {
            return print_decoded(&peer, &args).await;
        }
        let (route, prefix) = match (args.all, args.prefix.as_deref()) {
            (true, _) => ("/v1/collections/export", String::new()),
            (false, prefix) => (
                "/v1/export",
                parameter("prefix", prefix.unwrap_or_default()),
            ),
        };
        let path = format!(
            "{route}?timeout_ms={}{}{prefix}",
            args.target.timeout_ms.as_millis(),
            args.consistency.parameter(),
        );
        let time_limit = args.target.timeout_ms + EXPORT_SILENCE;
        let call = ApiRequest::get(path, time_limit);
        let response = peer.open(call, args.target.timeout_ms).await?;
        let cursor = response.headers().get("quorate-cursor");
        let cursor = cursor.and_then(|cursor| cursor.to_str().ok());
        let cursor = cursor.unwrap_or("unknown").to_owned();
        let mut tally = Tally::default();
        let end = copy(response.into_body(), &mut tally).await?;
        let copied = tally.describe();
        match end {
            End::Complete => {
                output::say(format_args!("exported {copied} at cursor {cursor}"));
                if !args.all {
                    say_left_out(&peer, &args).await;
                }
            }
            End::ReaderLeft => {}
            End::CutOff(why) => {
                print(&format!("{CUT_OFF}\n"))?;
                return Err(Failure::new(
                    Code::Failed,
                    format!("the export is incomplete: after {copied}, {peer} {why}"),
                    format!(
                        "discard the output and run `quorate export{}` again",
                        if args.all { " --all" } else { "" }
                    ),
                ));
            }
        }
        Ok(())
    })
}

async fn print_decoded(peer: &Peer, args: &ExportArgs) -> Result<(), Failure> {
    #[derive(Serialize)]
    struct Line<'a> {
        collection: &'a str,
        kind: &'a str,
        #[serde(flatten)]
        item: CollectionItem,
    }
    for found in collections::read_all(peer, &args.consistency, &args.target).await? {
        let (collection, kind) = (found.name.as_str(), found.kind.as_str());
        let source = args.target.collection(kind, collection);
        let mut items = Items::new(peer, source, args.consistency.parameter());
        while let Some(page) = items.next_page(u64::MAX).await? {
            let line = |item| {
                output::line(&Line {
                    collection,
                    kind,
                    item,
                })
            };
            if !print(&String::from_iter(page.into_iter().map(line)))? {
                return Ok(());
            }
        }
    }
    Ok(())
}

async fn say_left_out(peer: &Peer, args: &ExportArgs) {
    let mut others = match collections::read_all(peer, &args.consistency, &args.target).await {
        Ok(all) => all,
        // An older release cannot list or export its collections.
        Err(failure) if is_error(&failure, "no_such_address") => return,
        Err(Failure { message, .. }) => {
            return output::say(format_args!(
                "warning: cannot tell whether the group has collections other than kv: {message}"
            ));
        }
    };
    others.retain(|it| it.format != "text");
    if others.is_empty() {
        return;
    }
    let names = others.iter().take(EXPORT_NAMES);
    let mut names = Vec::from_iter(names.map(|it| escape::quoted(it.name.as_bytes())));
    names.extend((others.len() > EXPORT_NAMES).then(|| "...".to_owned()));
    output::say(format_args!(
        "note: left out {}: {}; `quorate export --all` exports every collection",
        count(others.len() as u64, "collection"),
        names.join(", "),
    ));
}

enum End {
    Complete,
    /// Nobody reads stdout any more, as in `quorate export | head`.
    ReaderLeft,
    CutOff(String),
}

/// Prints the complete lines of `body` and counts them in `tally`.
async fn copy(mut body: Incoming, tally: &mut Tally) -> Result<End, Failure> {
    let cut_off = |why: &str| Ok(End::CutOff(why.to_owned()));
    let mut pending = Vec::new();
    loop {
        let data = match timeout(EXPORT_SILENCE, body.frame()).await {
            Ok(Some(Ok(frame))) => frame.into_data().unwrap_or_default(),
            Ok(None) if pending.is_empty() => {
                let short = tally.check().err();
                return short.map_or(Ok(End::Complete), |why| cut_off(&format!("sent {why}")));
            }
            Ok(None | Some(Err(_))) => return cut_off("closed the connection"),
            Err(_) => return cut_off(&format!("was silent for {} s", EXPORT_SILENCE.as_secs())),
        };
        let complete = data.iter().rposition(|byte| *byte == b'\n');
        let (complete, rest) = data.split_at(complete.map_or(0, |at| at + 1));
        if !complete.is_empty() {
            pending.extend_from_slice(complete);
            let text = String::from_utf8_lossy(&pending);
            for line in text.lines() {
                match line.starts_with("{\"key") {
                    true => tally.add_key(),
                    false => {
                        let step = serde_json::from_str(line);
                        tally.add(&step.map_err(|error| foreign(&error.to_string()))?);
                    }
                }
            }
            if !print(&text)? {
                return Ok(End::ReaderLeft);
            }
            pending.clear();
        }
        pending.extend_from_slice(rest);
        if pending.len() > IMPORT_BODY {
            return cut_off(&format!("sent a line of over {IMPORT_BODY} bytes"));
        }
    }
}
