//! `member`: what is done to the members of a group.

use clap::{Args, Subcommand};
use hyper::{
    Method,
    header::{CONTENT_TYPE, HeaderMap, HeaderValue},
};
use serde_json::{Value, json};

use crate::{
    outcome::Outcome,
    output::{self, Format, OutputArgs},
    words,
};

use super::{Target, call::ApiRequest, print, run};

/// Options of `quorate member`.
#[derive(Debug, Args)]
pub(crate) struct MemberArgs {
    #[command(subcommand)]
    command: MemberCommand,
}

#[derive(Debug, Subcommand)]
enum MemberCommand {
    /// Transfer leadership to another voter.
    TransferLeader(TransferLeaderArgs),
}

/// Options of `quorate member transfer-leader`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  quorate member transfer-leader               to the most up-to-date voter
  quorate member transfer-leader 7f9c24e8b1    to the voter with this id prefix
")]
struct TransferLeaderArgs {
    /// The new leader: a voter's id, or a unique prefix of it.
    ///
    /// [default: the most up-to-date voter]
    #[arg(value_name = "PEER")]
    to: Option<String>,
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    output: OutputArgs,
}

/// Does what is asked of the members.
pub(crate) fn member(args: MemberArgs) -> Outcome {
    match args.command {
        MemberCommand::TransferLeader(args) => transfer_leader(args),
    }
}

fn transfer_leader(args: TransferLeaderArgs) -> Outcome {
    run(async {
        let peer = args.target.peer().await?;
        let ms = args.target.timeout_ms.as_millis();
        let path = format!("/v1/transfer-leader?timeout_ms={ms}");
        let kind = HeaderValue::from_static("application/json");
        let answer = peer
            .ask(ApiRequest {
                method: Method::POST,
                headers: HeaderMap::from_iter([(CONTENT_TYPE, kind)]),
                body: json!({"to": args.to}).to_string().into(),
                ..ApiRequest::get(path, args.target.timeout_ms)
            })
            .await?;
        let answer: Value = answer.json()?;
        let text = match args.output.format() {
            Format::Table => match answer["leader"].as_str() {
                Some(leader) => format!(
                    "{} is now the leader\n",
                    words::id(leader, args.output.full_ids)
                ),
                None => "leadership was transferred\n".to_owned(),
            },
            Format::Json | Format::Jsonl => output::line(&answer),
        };
        print(&text).map(drop)
    })
}
