//! `leave`: removes a peer from its group and stops it.

use clap::Args;
use hyper::Method;
use quorate_api::wire::LeaveBody;
use quorate_client::unstable::call::ApiRequest;
use serde_json::json;

use crate::base::{
    outcome::Outcome,
    output::{self, Format, OutputArgs},
    runtime::run,
    stdout::print,
};

use super::Target;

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

/// Runs `quorate leave`.
pub(crate) fn leave(args: LeaveArgs) -> Outcome {
    run(async {
        let peer = args.target.only_peer()?;
        let body = LeaveBody {
            dissolve: args.dissolve,
        };
        let request = ApiRequest::new(Method::POST, "/v1/leave", args.target.timeout_ms);
        peer.ask(request.with_json(&body)).await?;
        let text = match args.output.format() {
            Format::Table => format!("the peer at {peer} left the group and is stopping\n"),
            Format::Json | Format::Jsonl => {
                output::line(&json!({"left": true, "http": peer.to_string()}))
            }
        };
        print(&text).map(drop)
    })
}
