//! `checkpoint create`: having a running peer keep its state.

use clap::Args;
use hyper::Method;
use percent_encoding::utf8_percent_encode;
use quorate::checkpoints::{IdentifierError, check_identifier};

use crate::{
    http::KeptBody,
    outcome::Outcome,
    output::{self, Format, OutputArgs},
};

use super::{
    Target,
    call::{PLAIN, Question},
    print, run,
};

/// Options of `quorate checkpoint create`.
#[derive(Debug, Args)]
#[command(after_help = "\
The peer goes on meanwhile. It keeps its state by itself, too: see `quorate up --checkpoint`.

Examples:
  quorate checkpoint create
  quorate checkpoint create --identifier 'before the update'
  quorate checkpoint create --http 127.0.0.1:8080 --timeout-ms 60000
")]
pub(crate) struct CreateCheckpointArgs {
    /// A name under which to find it on the list, of one line.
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

/// Has a peer keep its state, and waits until it has.
pub(crate) fn create_checkpoint(args: CreateCheckpointArgs) -> Outcome {
    run(async {
        let peer = args.target.peer().await?;
        let ms = args.target.timeout_ms.as_millis();
        let mut path = format!("/v1/checkpoint?timeout_ms={ms}");
        if let Some(identifier) = &args.identifier {
            path += &format!("&identifier={}", utf8_percent_encode(identifier, PLAIN));
        }
        let answer = peer
            .ask(Question {
                method: Method::POST,
                ..Question::get(path, args.target.timeout_ms)
            })
            .await?;
        let kept: KeptBody = answer.json()?;
        let place = match &kept.directory {
            Some(directory) => format!("in {directory}"),
            None => format!("of {peer}"),
        };
        let name = kept.identifier.as_ref();
        let name = name.map_or_else(String::new, |name| format!(" ({name})"));
        let text = match args.output.format() {
            Format::Table => match kept.id {
                Some(id) => format!(
                    "checkpoint {id}{name} {place} has the state up to cursor {}\n",
                    kept.cursor
                ),
                None => format!("{peer} has kept the state up to cursor {}\n", kept.cursor),
            },
            Format::Json | Format::Jsonl => output::line(&kept),
        };
        print(&text).map(drop)
    })
}
