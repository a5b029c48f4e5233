//! `watch`: changes as they come, for as long as anybody looks.
//!
//! When a peer goes away or loses its quorum, the command says so on stderr and resumes on a live
//! peer from the last id, so that no change is lost. It fails if it finds no such peer within
//! [`WATCH_RETRY`], or if the peer no longer has the changes after that id.
//!
//! The changes of one transaction are printed once the last has arrived, so a lost connection
//! neither splits a transaction nor repeats its beginning.

use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use data_encoding::BASE64;
use http_body_util::BodyExt as _;
use hyper::{body::Incoming, header::HeaderValue};
use quorate_api::{entry, escape, limits::WATCH_ALIVE, wire::StatusBody};
use serde::Deserialize;
use serde_json::{Map, Value, json};
use tokio::time::{Instant, sleep, timeout};

use crate::{
    limits::{ANSWER_TIME, WATCH_BATCH, WATCH_RETRY},
    outcome::{Code, Failure, Outcome},
    output::{self, Format, OutputArgs},
};

use super::{
    Target,
    answer::{ErrorBody, foreign},
    call::{ApiRequest, Peer, parameter},
    cursor, print, run, screen,
    sse::{Event, Events},
};

/// Options of `quorate watch`.
#[derive(Debug, Args)]
#[command(after_help = "\
If the peer goes away or loses its quorum, the watch resumes on another peer. It fails after 30 s
without one.

Examples:
  quorate watch
  quorate watch users/ -o jsonl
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
    target: Target,
    #[command(flatten)]
    output: OutputArgs,
}

/// A change, as a peer tells it.
#[derive(Debug, Deserialize)]
struct ChangeBody {
    key: Option<String>,
    key_base64: Option<String>,
    value: Option<String>,
    #[serde(default)]
    expired: bool,
}

/// The removal of a range of keys.
#[derive(Debug, Deserialize)]
struct RangeBody {
    start: Option<String>,
    start_base64: Option<String>,
    end: Option<String>,
    end_base64: Option<String>,
    count: u64,
}

/// Prints changes.
pub(crate) fn watch(args: WatchArgs) -> Outcome {
    run(async {
        let mut watcher = Watcher {
            from: args.from.as_deref().map(cursor),
            left: args.count,
            args,
        };
        watcher.run().await
    })
}

struct Watcher {
    args: WatchArgs,
    /// The cursor of the last change of which everything has been printed.
    from: Option<String>,
    /// How many changes are still wanted.
    left: Option<u64>,
}

/// How one connection ended.
enum Ended {
    /// As many changes have come as were wanted.
    Enough,
    /// The peer said why it ends the watch.
    Told(ErrorBody),
    /// The connection was closed or went silent.
    Lost,
}

impl Watcher {
    async fn run(&mut self) -> Result<(), Failure> {
        let mut peer = self.args.target.peer().await?;
        let mut body = self.ask(&peer).await?;
        loop {
            let mut needs_quorum = false;
            match self.follow(body).await? {
                Ended::Enough => return Ok(()),
                Ended::Told(why) => {
                    let failure = why.failure(Code::Damaged);
                    if why.error == "foreign_data" {
                        return Err(failure);
                    }
                    needs_quorum = why.error == "no_quorum";
                    output::say(format_args!("{peer} ended the watch: {}", failure.message));
                }
                // A peer drops a connection that is not read, as when stdout is a paused pager.
                Ended::Lost if status(&peer).await.is_ok() => {
                    output::say(format_args!("the connection to {peer} was lost; resuming"));
                }
                Ended::Lost => output::say(format_args!(
                    "{peer} is unreachable; looking for another peer"
                )),
            }
            (peer, body) = self.again(needs_quorum).await?;
            output::say(format_args!("resumed on {peer}"));
        }
    }

    /// Asks whichever peer can be found, for a while.
    async fn again(&self, needs_quorum: bool) -> Result<(Peer, Incoming), Failure> {
        let until = Instant::now() + WATCH_RETRY;
        loop {
            let asked = async {
                let peer = self.args.target.peer().await?;
                if needs_quorum && let Some(why) = status(&peer).await?.standstill {
                    return Err(self.no_quorum(&peer, &why));
                }
                let body = self.ask(&peer).await?;
                Ok((peer, body))
            };
            match asked.await {
                // What is no longer remembered will not come back.
                Err(failure) if failure.code == Code::Damaged => return Err(failure),
                Err(failure) if Instant::now() >= until => return Err(failure),
                Err(_) => sleep(PAUSE).await,
                Ok(found) => return Ok(found),
            }
        }
    }

    fn no_quorum(&self, peer: &Peer, why: &str) -> Failure {
        let from = escape::inert(self.from.as_deref().unwrap_or("CURSOR"));
        Failure::new(
            Code::NoQuorum,
            format!("{peer} is not receiving changes: {}", escape::inert(why)),
            format!("run the watch again with --from {from} on a peer that has a quorum"),
        )
    }

    async fn ask(&self, peer: &Peer) -> Result<Incoming, Failure> {
        let time_limit = self.args.target.timeout_ms;
        let mut path = format!("/v1/watch?timeout_ms={}", time_limit.as_millis());
        if let Some(prefix) = &self.args.prefix {
            path += &parameter("prefix", prefix);
        }
        if let Some(from) = &self.from {
            path += &parameter("from", from);
        }
        let mut question = ApiRequest::get(path, time_limit.saturating_add(ANSWER_TIME));
        // A header, because peers of release 0.1 refuse unknown parameters.
        let all = HeaderValue::from_static("delete_range");
        question.headers.insert("quorate-events", all);
        Ok(peer.open(question).await?.into_body())
    }

    /// Prints what comes over one connection.
    async fn follow(&mut self, mut body: Incoming) -> Result<Ended, Failure> {
        let mut events = Events::default();
        let (mut batch, mut bytes, mut is_difference) = (Vec::new(), 0, false);
        loop {
            if self.left == Some(0) {
                return Ok(Ended::Enough);
            }
            if let Some(event) = events.next()? {
                if event.kind == "end" {
                    return Ok(Ended::Told(parse(&event.data)?));
                }
                // The difference to a snapshot has no ids and can be of any size.
                is_difference = event.kind == "reset" || (is_difference && event.id.is_none());
                bytes += event.data.len();
                let is_complete = event.id.is_some() || is_difference || bytes > WATCH_BATCH;
                batch.push(event);
                if is_complete {
                    bytes = 0;
                    batch.drain(..).try_for_each(|event| self.event(event))?;
                }
                continue;
            }
            match timeout(SILENCE, body.frame()).await {
                Ok(Some(Ok(frame))) => events.feed(frame.data_ref().map_or(&[], Bytes::as_ref)),
                Ok(None | Some(Err(_))) | Err(_) => return Ok(Ended::Lost),
            }
        }
    }

    fn event(&mut self, event: Event) -> Result<(), Failure> {
        if let Some(id) = &event.id {
            self.from = Some(id.clone());
        }
        let text = match event.kind.as_str() {
            _ if self.left == Some(0) => return Ok(()),
            "put" | "delete" => self.format_change(&event, parse(&event.data)?)?,
            "delete_range" => self.format_range(&event)?,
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

    fn format_change(&self, event: &Event, change: ChangeBody) -> Result<String, Failure> {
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
                if change.expired {
                    line["expired"] = json!(true);
                }
                output::line(&line)
            }
        })
    }

    fn format_range(&self, event: &Event) -> Result<String, Failure> {
        if self.args.output.format() != Format::Table {
            let mut line: Map<String, Value> = parse(&event.data)?;
            line.insert("change".to_owned(), json!(event.kind));
            line.insert("cursor".to_owned(), json!(event.id));
            return Ok(output::line(&line));
        }
        let range: RangeBody = parse(&event.data)?;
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

fn removal(expired: bool) -> &'static str {
    if expired { "expired" } else { "removed" }
}

/// Between two attempts to go on.
const PAUSE: Duration = Duration::from_millis(200);

/// Silence after which a peer is taken for gone: it would have said that it is there.
const SILENCE: Duration = WATCH_ALIVE.saturating_mul(3);

async fn status(peer: &Peer) -> Result<StatusBody, Failure> {
    let answer = peer.ask_once(ApiRequest::get("/v1/status", ANSWER_TIME));
    answer.await?.json()
}

fn on_terminal(change: ChangeBody) -> Result<String, String> {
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

fn parse<T: serde::de::DeserializeOwned>(data: &str) -> Result<T, Failure> {
    serde_json::from_str(data).map_err(|error| {
        Failure::new(
            Code::Failed,
            format!("cannot parse a watch event: {error}"),
            "check that the peer runs the same release",
        )
    })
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
