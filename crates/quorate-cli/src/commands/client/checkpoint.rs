//! `checkpoint create`: asks a running peer to write a checkpoint.

use std::time::Duration;

use clap::Args;
use hyper::Method;
use percent_encoding::utf8_percent_encode;
use quorate::checkpoints::{IdentifierError, check_identifier};
use quorate_api::{failure::Failure, wire::CreatedBody};
use quorate_client::unstable::{
    ANSWER_TIME,
    call::{ApiRequest, PLAIN, Peer},
    endpoint::CallError,
};

use crate::base::{
    outcome::Outcome,
    output::{self, Format, OutputArgs},
    runtime::run,
    stdout::print,
};

use super::Target;

/// The time between two checks that the peer still answers.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// The wait for the response, which is longer than any checkpoint. The peer applies the timeout.
const LONGEST_WAIT: Duration = Duration::from_secs(7 * 24 * 3600);

/// Options of `quorate checkpoint create`.
#[derive(Debug, Args)]
#[command(after_help = "\
The peer keeps serving requests meanwhile. It also writes checkpoints automatically: see
--checkpoint in `quorate up --help`.

Examples:
  quorate checkpoint create
  quorate checkpoint create --identifier 'before the update'
  quorate checkpoint create --http 127.0.0.1:8080 --timeout-ms 60000
")]
pub(crate) struct CreateCheckpointArgs {
    /// A one-line name, shown by `quorate checkpoint list`.
    #[arg(long, value_name = "NAME", value_parser = identifier)]
    identifier: Option<String>,
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    output: OutputArgs,
}

fn identifier(text: &str) -> Result<String, IdentifierError> {
    check_identifier(text).map(|()| text.to_owned())
}

/// Waits until the peer stops answering. A frozen peer cannot report its own timeout.
async fn until_silent(peer: &Peer, timeout: Duration) -> Failure {
    let probe = ApiRequest::get("/healthz", timeout.saturating_add(ANSWER_TIME));
    loop {
        tokio::time::sleep(PROBE_INTERVAL).await;
        match peer.exchange(probe.clone()).await {
            Ok(_) | Err(CallError::Status(_)) => {}
            Err(error) => return error.failure(),
        }
    }
}

/// Asks a peer for a checkpoint, and waits until it is durable.
pub(crate) fn create_checkpoint(args: CreateCheckpointArgs) -> Outcome {
    run(async {
        let peer = args.target.peer().await?;
        let ms = args.target.timeout_ms.as_millis();
        let mut path = format!("/v1/checkpoint?timeout_ms={ms}");
        if let Some(identifier) = &args.identifier {
            path += &format!("&identifier={}", utf8_percent_encode(identifier, PLAIN));
        }
        let request = ApiRequest {
            method: Method::POST,
            ..ApiRequest::get(path, LONGEST_WAIT)
        };
        let answer = tokio::select! {
            biased;
            answer = peer.ask(request) => answer?,
            failure = until_silent(&peer, args.target.timeout_ms) => return Err(failure),
        };
        let created: CreatedBody = answer.json()?;
        let place = match &created.directory {
            Some(directory) => format!("in {directory}"),
            None => format!("of {peer}"),
        };
        let name = created.identifier.as_ref();
        let name = name.map_or_else(String::new, |name| format!(" ({name})"));
        let text = match args.output.format() {
            Format::Table => match created.id {
                Some(id) => format!(
                    "checkpoint {id}{name} {place} covers the log up to cursor {}\n",
                    created.cursor
                ),
                None => format!("{peer} wrote a checkpoint at cursor {}\n", created.cursor),
            },
            Format::Json | Format::Jsonl => output::line(&created),
        };
        print(&text).map(drop)
    })
}
