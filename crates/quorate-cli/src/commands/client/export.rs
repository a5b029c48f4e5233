//! `export`: prints keys and values as JSON lines, all from one cursor.

use clap::Args;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use quorate_api::{entry::CUT_OFF, limits::IMPORT_BODY};
use quorate_client::unstable::call::{ApiRequest, parameter};
use tokio::time::timeout;

use crate::base::{
    limits::EXPORT_SILENCE,
    outcome::{Code, Failure, Outcome},
    output,
    runtime::run,
    stdout::print,
};

use super::{Consistency, Target, screen};

/// Options of `quorate export`.
#[derive(Debug, Args)]
#[command(after_help = "\
Each line is {\"key\":TEXT,\"value\":BASE64}. A key that is not UTF-8 is in \"key_base64\".
A key with a TTL or a lease has the time that remains in \"ttl\", so it expires after an import.
An export that is cut off exits with an error, and ends in a line that `quorate import` refuses.

Examples:
  quorate export > backup.jsonl
  quorate export users/ | gzip > users.jsonl.gz
")]
pub(crate) struct ExportArgs {
    /// Export only keys with this prefix.
    prefix: Option<String>,
    #[command(flatten)]
    consistency: Consistency,
    #[command(flatten)]
    target: Target,
}

/// Prints an export.
pub(crate) fn export(args: ExportArgs) -> Outcome {
    run(async {
        let peer = args.target.peer().await?;
        let path = format!(
            "/v1/export?timeout_ms={}{}{}",
            args.target.timeout_ms.as_millis(),
            args.consistency.parameter(),
            parameter("prefix", args.prefix.as_deref().unwrap_or_default()),
        );
        let time_limit = args.target.timeout_ms + EXPORT_SILENCE;
        let response = peer.open(ApiRequest::get(path, time_limit)).await?;
        let cursor = response.headers().get("quorate-cursor");
        let cursor = cursor.and_then(|cursor| cursor.to_str().ok());
        let cursor = cursor.unwrap_or("unknown").to_owned();
        let mut keys = 0;
        let end = copy(response.into_body(), &mut keys).await?;
        let keys = screen::key_count(keys);
        match end {
            End::Complete => output::say(format_args!("exported {keys} at cursor {cursor}")),
            End::ReaderLeft => {}
            End::CutOff(why) => {
                print(&format!("{CUT_OFF}\n"))?;
                return Err(Failure::new(
                    Code::Failed,
                    format!("the export is incomplete: after {keys}, {peer} {why}"),
                    "discard the output and run `quorate export` again",
                ));
            }
        }
        Ok(())
    })
}

enum End {
    Complete,
    /// Nobody reads stdout any more, as in `quorate export | head`.
    ReaderLeft,
    CutOff(String),
}

/// Prints the complete lines of `body` and counts them in `lines`.
async fn copy(mut body: Incoming, lines: &mut u64) -> Result<End, Failure> {
    let cut_off = |why: &str| Ok(End::CutOff(why.to_owned()));
    let mut pending = Vec::new();
    loop {
        let data = match timeout(EXPORT_SILENCE, body.frame()).await {
            Ok(Some(Ok(frame))) => frame.into_data().unwrap_or_default(),
            Ok(None) if pending.is_empty() => return Ok(End::Complete),
            Ok(None | Some(Err(_))) => return cut_off("closed the connection"),
            Err(_) => return cut_off(&format!("was silent for {} s", EXPORT_SILENCE.as_secs())),
        };
        let complete = data.iter().rposition(|byte| *byte == b'\n');
        let (complete, rest) = data.split_at(complete.map_or(0, |at| at + 1));
        if !complete.is_empty() {
            pending.extend_from_slice(complete);
            let text = String::from_utf8_lossy(&pending);
            *lines += text.lines().count() as u64;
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
