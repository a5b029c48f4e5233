//! `collections`: lists the group's collections.

use clap::Args;
use hyper::Method;
use quorate_api::{
    escape,
    wire::{CollectionBody, CollectionsBody},
};
use quorate_client::unstable::call::{ApiRequest, Peer, parameter};
use serde_json::json;

use crate::base::{
    outcome::{Failure, Outcome},
    output::{self, Format, OutputArgs},
    runtime::run,
    stdout::print,
};

use super::{Consistency, Target};

/// Options of `quorate collections`.
#[derive(Debug, Args)]
#[command(after_help = "\
FORMAT is json; text for the map kv; typed if the peer's program exposes its types; or bytes for a
collection that is read-only here.

Examples:
  quorate collections
  quorate collections --json
")]
pub(crate) struct CollectionsArgs {
    #[command(flatten)]
    consistency: Consistency,
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    output: OutputArgs,
}

/// Prints the collections.
pub(crate) fn collections(args: CollectionsArgs) -> Outcome {
    run(async {
        let peer = args.target.peer().await?;
        let all = read_all(&peer, &args.consistency, &args.target).await?;
        let text = match args.output.format() {
            Format::Table => {
                let header = ["NAME", "KIND", "SIZE", "FORMAT"].map(str::to_owned);
                let mut rows = vec![header.to_vec()];
                for it in all {
                    let name = escape::word(it.name.as_bytes());
                    rows.push(vec![name, it.kind, it.size.to_string(), it.format]);
                }
                output::columns(&rows)
            }
            Format::Jsonl => all.iter().map(output::line).collect(),
            Format::Json => output::line(&json!({"collections": all})),
        };
        print(&text).map(drop)
    })
}

/// Reads all pages of the list of collections.
pub(super) async fn read_all(
    peer: &Peer,
    consistency: &Consistency,
    target: &Target,
) -> Result<Vec<CollectionBody>, Failure> {
    let (mut all, mut start) = (Vec::new(), Some(String::new()));
    while let Some(first) = start {
        let mut call = ApiRequest::new(Method::GET, "/v1/collections", target.timeout_ms);
        call.path += &(consistency.parameter() + &parameter("start", first));
        let page: CollectionsBody = peer.ask(call).await?.json()?;
        all.extend(page.collections);
        start = page.next;
    }
    Ok(all)
}
