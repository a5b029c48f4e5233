//! `procedure`: calls a procedure that the group's program offers.

use std::io;

use clap::Args;
use hyper::Method;
use quorate::unstable::procedure::{NAME_RULE, is_name};
use quorate_api::{
    encoding::without_bom,
    limits::TXN_BODY,
    wire::{CallBody, CallResult},
};
use quorate_client::unstable::{call::ApiRequest, writer::Deadline};

use crate::base::{
    outcome::{Failure, Outcome},
    output::{self, Format, OutputArgs},
    runtime::run,
    stdout::print,
};

use super::{Target, input, json::Json};

/// Options of `quorate procedure`.
#[derive(Debug, Args)]
#[command(after_help = "\
The call is applied at most once, through any failover. Its result is printed as JSON.

Examples:
  quorate procedure reserve 17
  quorate procedure post '{\"room\":\"lobby\",\"text\":\"hello\"}'
")]
pub(crate) struct ProcedureArgs {
    /// The name of the procedure.
    #[arg(value_parser = name)]
    name: String,
    /// The arguments as JSON, or - to read them from stdin.
    #[arg(default_value = "null", allow_negative_numbers = true)]
    arguments: String,
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    output: OutputArgs,
}

/// Runs `quorate procedure`.
pub(crate) fn procedure(args: ProcedureArgs) -> Outcome {
    run(async {
        let body = CallBody {
            arguments: arguments(&args.arguments)?,
        };
        let path = format!("/v1/procedures/{}", args.name);
        let request = ApiRequest::new(Method::POST, &path, args.target.timeout_ms).with_json(&body);
        let writer = args.target.writer().await?;
        let answer = writer.write(request, Deadline::Timeout).await;
        writer.close().await;
        let called: CallResult = answer?.json()?;
        let text = match args.output.format() {
            Format::Table => output::line(&called.result),
            Format::Json | Format::Jsonl => output::line(&called),
        };
        print(&text).map(drop)
    })
}

fn name(text: &str) -> Result<String, &'static str> {
    is_name(text).then(|| text.to_owned()).ok_or(NAME_RULE)
}

fn arguments(text: &str) -> Result<Json, Failure> {
    let bytes = match text {
        "-" => input::read(io::stdin(), "stdin", TXN_BODY)?,
        text => text.as_bytes().to_vec(),
    };
    if bytes.len() > TXN_BODY {
        let message = format!("the arguments have more than {TXN_BODY} bytes");
        return Err(Failure::usage(message, "split them over several calls"));
    }
    serde_json::from_slice(&without_bom(bytes)).map_err(|error| {
        Failure::usage(
            format!("the arguments are not JSON: {error}"),
            r#"quote JSON for the shell, as in '"hello"' or '{"n":1}'"#,
        )
    })
}
