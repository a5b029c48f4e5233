//! `leave`: removes a peer from its group and stops it.

use clap::Args;
use hyper::{
    Method,
    header::{CONTENT_TYPE, HeaderMap, HeaderValue},
};
use serde_json::json;

use crate::{
    outcome::Outcome,
    output::{self, Format, OutputArgs},
};

use super::{Target, call::ApiRequest, print, run};

/// Options of `quorate leave`.
#[derive(Debug, Args)]
#[command(after_help = "\
With several peers on this machine, name the one that leaves with --http.

Examples:
  quorate leave --http 127.0.0.1:8080
  quorate leave --dissolve               end the group if this is its last voter
")]
pub(crate) struct LeaveArgs {
    /// End the group if the peer is its last voter.
    #[arg(long)]
    dissolve: bool,
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    output: OutputArgs,
}

/// Has a peer leave.
pub(crate) fn leave(args: LeaveArgs) -> Outcome {
    run(async {
        let peer = args.target.only_peer()?;
        let ms = args.target.timeout_ms.as_millis();
        let path = format!("/v1/leave?timeout_ms={ms}");
        let kind = HeaderValue::from_static("application/json");
        peer.ask(ApiRequest {
            method: Method::POST,
            headers: HeaderMap::from_iter([(CONTENT_TYPE, kind)]),
            body: json!({"dissolve": args.dissolve}).to_string().into(),
            ..ApiRequest::get(path, args.target.timeout_ms)
        })
        .await?;
        let text = match args.output.format() {
            Format::Table => format!("the peer at {peer} left the group and is stopping\n"),
            Format::Json | Format::Jsonl => {
                output::line(&json!({"left": true, "http": peer.to_string()}))
            }
        };
        print(&text).map(drop)
    })
}
