//! `queue`: its options, and the pushing of jobs.

mod work;

use std::{ffi::OsString, io::stdin, time::Duration};

use clap::{Args, Subcommand};
use quorate_api::{limits::TXN_BODY, wire::OperationResult};

use crate::base::{
    outcome::{Failure, Outcome},
    output::{self, Format, OutputArgs},
    runtime::run,
    stdout::print,
    words::parse,
};

use super::{Target, collection, json, kv::limited, lock::lease_ttl};

/// Options of `quorate queue`.
#[derive(Debug, Args)]
pub(crate) struct QueueArgs {
    #[command(subcommand)]
    command: QueueCommand,
}

#[derive(Debug, Subcommand)]
enum QueueCommand {
    /// Add a job to a work queue and print its id.
    Push(PushArgs),
    /// Run a command for each job of a work queue, until Ctrl-C.
    Work(WorkArgs),
}

#[derive(Debug, Args)]
#[command(after_help = r#"Examples:
  quorate queue push mail '{"to":"ada"}'
  quorate queue push thumbnails --text photo.jpg --delay 5m
  quorate queue push orders - < order.json
"#)]
struct PushArgs {
    /// The name of the queue. The first job creates it.
    #[arg(value_parser = collection::name)]
    name: String,
    /// The job's value in JSON, or - for stdin.
    #[arg(allow_negative_numbers = true)]
    value: String,
    /// Store VALUE as a string, instead of parsing it as JSON.
    #[arg(long)]
    text: bool,
    /// Keep the job from workers for this time, such as 30s or 5m. A bare number is seconds.
    #[arg(long, value_name = "DURATION", value_parser = parse::seconds)]
    delay: Option<Duration>,
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Debug, Args)]
#[command(after_help = "\
Each job runs at least once, and one at a time. The command gets the job's JSON on stdin, and
QUORATE_JOB_ID and QUORATE_JOB_DELIVERIES in its environment. Exit code 0 removes the job. After
any other, the job runs again in 1 s, and the delay doubles with each delivery, up to 5 minutes.
With --max-deliveries, a job whose last delivery has failed moves to the --dead-letter queue.
After the exit code of --retry-on, the worker keeps the job and runs it again in the same delivery.

Exit codes 126 and 127 mean that the command could not start, and also end the worker. If the claim
is lost or the worker is stopped, the command and all its child processes are stopped.

Examples:
  quorate queue work mail -- ./send.py
  quorate queue work mail --max-deliveries 5 --dead-letter mail-failed -- ./send.py
  quorate queue work thumbnails --text -- sh -c 'make-thumbnail \"$(cat)\"'
")]
struct WorkArgs {
    /// The name of the queue. It need not exist yet.
    #[arg(value_parser = collection::name)]
    name: String,
    /// The command to run, and its arguments.
    #[arg(last = true, required = true)]
    command: Vec<OsString>,
    /// Pass a string without its quotes and escapes. Other values stay JSON.
    #[arg(long)]
    text: bool,
    /// The claim's time to live: how long a job waits after this process dies, and about the
    /// longest outage that a running job survives. A bare number is seconds.
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = lease_ttl)]
    ttl: Duration,
    /// Deliver a job at most this many times, and then move it to the dead-letter queue.
    #[arg(long, value_name = "N", requires = "dead_letter")]
    #[arg(value_parser = clap::value_parser!(u32).range(1..))]
    max_deliveries: Option<u32>,
    /// The queue for the jobs that have used up --max-deliveries.
    #[arg(long, value_name = "QUEUE", requires = "max_deliveries")]
    #[arg(value_parser = collection::name)]
    dead_letter: Option<String>,
    /// The exit code with which the command reports a failure that is not the job's, such as a
    /// full quota. The job runs again after a growing delay, and uses up no delivery.
    #[arg(long, value_name = "CODE", value_parser = clap::value_parser!(u8).range(1..126))]
    retry_on: Option<u8>,
    #[command(flatten)]
    target: Target,
}

/// Runs `quorate queue`.
pub(crate) fn queue(args: QueueArgs) -> Outcome {
    match &args.command {
        QueueCommand::Push(args) => run(push(args)),
        QueueCommand::Work(args) => work::run(args),
    }
}

async fn push(args: &PushArgs) -> Result<(), Failure> {
    let value = match args.value.as_str() {
        "-" => limited(stdin().lock(), "stdin", TXN_BODY)?,
        value => value.to_owned().into(),
    };
    let value = ("value", json::parse(&value, args.text)?);
    let delay = args.delay.map(|delay| ("delay", json::time(delay)));
    let queue = args.target.collection("queue", &args.name);
    let pushed = queue.write::<u64>("push", delay.into_iter().chain([value]));
    let OperationResult { result, cursor, .. } = pushed.await?;
    let text = match args.output.format() {
        Format::Table => format!("{result}\n"),
        Format::Json | Format::Jsonl => {
            output::line(&serde_json::json!({"name": args.name, "id": result, "cursor": cursor}))
        }
    };
    print(&text).map(drop)
}
