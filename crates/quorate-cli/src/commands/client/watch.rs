//! `watch`: prints changes as they come. The reasons for a resumption go to stderr.

use clap::Args;
use data_encoding::BASE64;
use quorate_api::{
    entry, escape,
    wire::{ChangeEvent, CollectionItem, RangeEvent},
};
use quorate_client::unstable::{
    answer::foreign,
    sse::Event,
    watcher::{KV_ROUTE, Watcher, parse},
};
use serde_json::{Map, Value, json};

use crate::base::{
    outcome::{Failure, Outcome},
    output::{self, Format, OutputArgs},
    runtime::run,
    stdout::print,
};

use super::{Target, cursor, json, map::MapArg, screen};

/// Options of `quorate watch`.
#[derive(Debug, Args)]
#[command(after_help = "\
If the peer goes away or loses its quorum, the watch resumes on another peer. It fails after 30 s
without one.

Examples:
  quorate watch
  quorate watch users/ -o jsonl
  quorate watch --map stock
  quorate watch --from '(2, 17)'     the changes after a cursor that `quorate put` printed
")]
pub(crate) struct WatchArgs {
    /// Watch only keys with this prefix.
    prefix: Option<String>,
    /// Start after this cursor. By default, only new changes are shown.
    ///
    /// The form (TERM, INDEX) refers to the group's current history. The form GENESIS/TERM/INDEX,
    /// which --full-ids and JSON output print, is refused if the history has changed.
    #[arg(long, value_name = "CURSOR")]
    from: Option<String>,
    /// Exit after this many changes.
    #[arg(long, value_name = "N")]
    count: Option<u64>,
    #[command(flatten)]
    map: MapArg,
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    output: OutputArgs,
}

/// Prints changes.
pub(crate) fn watch(args: WatchArgs) -> Outcome {
    run(async {
        let mut watcher = open(&args).await?;
        let mut printer = Printer {
            left: args.count,
            args,
        };
        while printer.left != Some(0) {
            for event in watcher.next_batch().await? {
                printer.event(event)?;
            }
        }
        Ok(())
    })
}

/// Opens the watch. A starting peer serves HTTP before it has joined its group, and declines a
/// watch at once until then, so the command retries until its timeout.
async fn open(args: &WatchArgs) -> Result<Watcher, Failure> {
    let prefix = args.prefix.clone().map(String::into_bytes);
    let from = args.from.as_deref().map(cursor);
    let map = args.map.named(&args.target);
    let route = map.map_or_else(|| KV_ROUTE.to_owned(), |map| map.path("watch"));
    let (selector, patience) = (args.target.selector(), args.target.timeout_ms);
    Watcher::open_within(selector, &route, prefix, from, patience).await
}

struct Printer {
    args: WatchArgs,
    /// How many changes are still wanted.
    left: Option<u64>,
}

impl Printer {
    fn event(&mut self, event: Event) -> Result<(), Failure> {
        let text = match event.kind.as_str() {
            _ if self.left == Some(0) => return Ok(()),
            "put" | "delete" => self.format_change(&event, parse(&event.data)?)?,
            "delete_range" => self.format_range(&event)?,
            "change" => self.format_item(&event, parse(&event.data)?),
            "reset" => {
                output::say("the peer installed a snapshot; the resulting changes follow");
                return Ok(());
            }
            // A position, whose id is all that matters, or an event of a newer release.
            _ => return Ok(()),
        };
        self.left = match print(&text)? {
            true => self.left.map(|left| left.saturating_sub(1)),
            false => Some(0),
        };
        Ok(())
    }

    fn format_change(&self, event: &Event, change: ChangeEvent) -> Result<String, Failure> {
        Ok(match self.args.output.format() {
            Format::Table if output::is_terminal() => {
                on_terminal(change).map_err(|why| foreign(&why))?
            }
            Format::Table => {
                let key = change.key.as_ref().or(change.key_base64.as_ref());
                let key = key
                    .map(|key| key.escape_debug().to_string())
                    .unwrap_or_default();
                match &change.value {
                    Some(value) => format!("{key} = {}\n", readable(value)),
                    None => format!("{key} {}\n", removal(change.expired)),
                }
            }
            Format::Json | Format::Jsonl => {
                let mut line = json!({"change": event.kind, "cursor": event.id});
                match (&change.key, &change.key_base64) {
                    (Some(key), _) => line["key"] = json!(key),
                    (None, key) => line["key_base64"] = json!(key),
                }
                line["value"] = change.value.map_or(Value::Null, Value::String);
                if change.expired == Some(true) {
                    line["expired"] = json!(true);
                }
                output::line(&line)
            }
        })
    }

    /// Formats a change of a map other than `kv`.
    fn format_item(&self, event: &Event, item: CollectionItem) -> String {
        if self.args.output.format() != Format::Table {
            return json::line(&item, event.id.as_deref());
        }
        match item.change.as_deref().unwrap_or_default() {
            "put" => json::assignment(&item),
            "remove" => format!("{} {}\n", json::key(&item), removal(item.expired)),
            "remove_range" => {
                let bound = |word, key, base64: Option<_>| match (key, base64) {
                    (None, None) => String::new(),
                    (key, key_base64) => {
                        let item = CollectionItem {
                            key,
                            key_base64,
                            ..Default::default()
                        };
                        format!(" {word} {}", json::key(&item))
                    }
                };
                format!(
                    "{} removed: all{}{}\n",
                    screen::key_count(item.size.unwrap_or(0)),
                    bound("from", item.key, item.key_base64),
                    bound("up to but excluding", item.end, item.end_base64),
                )
            }
            other => format!("({other})\n"),
        }
    }

    fn format_range(&self, event: &Event) -> Result<String, Failure> {
        if self.args.output.format() != Format::Table {
            let mut line: Map<String, Value> = parse(&event.data)?;
            line.insert("change".to_owned(), json!(event.kind));
            line.insert("cursor".to_owned(), json!(event.id));
            return Ok(output::line(&line));
        }
        let range: RangeEvent = parse(&event.data)?;
        let bound = |word, text, base64| match entry::key_from(text, base64) {
            Ok(key) if !key.is_empty() => format!(" {word} {}", escape::quoted(&key)),
            _ => String::new(),
        };
        Ok(format!(
            "{} removed: all{}{}\n",
            screen::key_count(range.count),
            bound("from", range.start, range.start_base64),
            bound("up to but excluding", range.end, range.end_base64),
        ))
    }
}

fn removal(expired: Option<bool>) -> &'static str {
    if expired == Some(true) {
        "expired"
    } else {
        "removed"
    }
}

fn on_terminal(change: ChangeEvent) -> Result<String, String> {
    let key = entry::key_from(change.key, change.key_base64)?;
    Ok(match change.value {
        Some(value) => screen::assignment(&key, &entry::decode("value", &value)?),
        None => format!("{} {}\n", escape::word(&key), removal(change.expired)),
    })
}

/// Shows a value on one line of a pipe or a file.
fn readable(base64: &str) -> String {
    let Ok(bytes) = BASE64.decode(base64.as_bytes()) else {
        return base64.to_owned();
    };
    match std::str::from_utf8(&bytes) {
        Ok(text) if !text.contains(|c: char| c.is_control()) => text.to_owned(),
        Ok(text) => format!("{text:?}"),
        Err(_) => format!(
            "({} bytes of binary data; use -o jsonl to print them)",
            bytes.len()
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_shown_on_one_line() {
        let shown = |value: &[u8]| readable(&BASE64.encode(value));
        assert_eq!(shown(b"two words"), "two words");
        assert_eq!(shown(b"two\nlines"), "\"two\\nlines\"");
        assert_eq!(shown(b""), "");
        assert!(shown(&[0xff; 9]).starts_with("(9 bytes of binary data"));
        let long = "x".repeat(1_000);
        assert_eq!(shown(long.as_bytes()), long);
    }
}
