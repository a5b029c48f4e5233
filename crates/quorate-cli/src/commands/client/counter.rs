//! `counter`: adds to a counter, and reads it.

use clap::{Args, Subcommand};
use quorate_api::wire::OperationResult;

use crate::base::{
    outcome::{Failure, Outcome},
    output::{self, Format, OutputArgs},
    runtime::run,
    stdout::print,
};

use super::{
    Consistency, Target,
    collection::{self, Collection},
    json,
};

/// Options of `quorate counter`.
#[derive(Debug, Args)]
#[command(after_help = "\
A counter is a signed 64-bit integer. The first addition creates it.

Examples:
  quorate counter add sold
  quorate counter add stock -3
  quorate counter get sold
")]
pub(crate) struct CounterArgs {
    #[command(subcommand)]
    command: CounterCommand,
}

#[derive(Debug, Subcommand)]
enum CounterCommand {
    /// Add to a counter and print its new value.
    Add {
        #[command(flatten)]
        counter: Counter,
        /// The amount, which may be negative.
        #[arg(default_value_t = 1, allow_negative_numbers = true)]
        amount: i64,
    },
    /// Print a counter's value.
    Get {
        #[command(flatten)]
        counter: Counter,
        #[command(flatten)]
        consistency: Consistency,
    },
}

#[derive(Debug, Args)]
struct Counter {
    /// The name of the counter.
    #[arg(value_parser = collection::name)]
    name: String,
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    output: OutputArgs,
}

/// Runs `quorate counter`.
pub(crate) fn counter(args: CounterArgs) -> Outcome {
    run(async {
        match &args.command {
            CounterCommand::Add { counter, amount } => {
                let delta = [("delta", json::of(amount))];
                counter.print(counter.at().write("add", delta).await?)
            }
            CounterCommand::Get {
                counter,
                consistency,
            } => {
                let (peer, level) = (counter.target.peer().await?, consistency.parameter());
                counter.print(counter.at().read(&peer, "get", &level).await?)
            }
        }
    })
}

impl Counter {
    fn at(&self) -> Collection<'_> {
        self.target.collection("counter", &self.name)
    }

    fn print(&self, found: OperationResult<i64>) -> Result<(), Failure> {
        let OperationResult { result, cursor, .. } = found;
        let text = match self.output.format() {
            Format::Table => format!("{result}\n"),
            Format::Json | Format::Jsonl => output::line(
                &serde_json::json!({"name": self.name, "value": result, "cursor": cursor}),
            ),
        };
        print(&text).map(drop)
    }
}
