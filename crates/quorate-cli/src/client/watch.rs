//! `watch`: changes as they come, for as long as anybody looks.
//!
//! When a peer goes away or loses its quorum, the command says so on stderr and resumes on a live
//! peer from the last id, so that no change is lost. It fails if it finds no such peer within
//! [`WATCH_RETRY`], or if the peer no longer has the changes after that id.

use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use data_encoding::BASE64;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout};

use crate::{
    entry, escape,
    http::StatusBody,
    limits::{ANSWER_TIME, WATCH_ALIVE, WATCH_RETRY},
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
        let question = ApiRequest::get(path, time_limit.saturating_add(ANSWER_TIME));
        Ok(peer.open(question).await?.into_body())
    }

    /// Prints what comes over one connection.
    async fn follow(&mut self, mut body: Incoming) -> Result<Ended, Failure> {
        let mut events = Events::default();
        loop {
            if self.left == Some(0) {
                return Ok(Ended::Enough);
            }
            if let Some(event) = events.next()? {
                if event.kind == "end" {
                    return Ok(Ended::Told(parse(&event.data)?));
                }
                self.event(event)?;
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
        match event.kind.as_str() {
            "put" | "delete" => {
                let goes_on = self.print(&event, parse(&event.data)?)?;
                self.left = match goes_on {
                    true => self.left.map(|left| left.saturating_sub(1)),
                    false => Some(0),
                };
                Ok(())
            }
            "reset" => {
                output::say("the peer installed a snapshot; the resulting changes follow");
                Ok(())
            }
            // A position, whose id is all that matters, or an event of a newer release.
            _ => Ok(()),
        }
    }

    /// Prints a change; tells whether anybody wants more.
    fn print(&self, event: &Event, change: ChangeBody) -> Result<bool, Failure> {
        let text = match self.args.output.format() {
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
                    None => format!("{key} removed\n"),
                }
            }
            Format::Json | Format::Jsonl => {
                let mut line = json!({"change": event.kind, "cursor": event.id});
                match (&change.key, &change.key_base64) {
                    (Some(key), _) => line["key"] = json!(key),
                    (None, key) => line["key_base64"] = json!(key),
                }
                line["value"] = change.value.map_or(Value::Null, Value::String);
                output::line(&line)
            }
        };
        print(&text)
    }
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
        None => format!("{} removed\n", escape::word(&key)),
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
