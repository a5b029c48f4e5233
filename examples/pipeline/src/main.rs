//! A pipeline that factors numbers: sources publish them, workers factor them, and stores keep the
//! results in a replicated map. No process is told the address of another.

#![forbid(unsafe_code)]
#![allow(clippy::print_stdout)] // The example prints to the terminal.

mod source;
mod store;
mod worker;

use anyhow::bail;
use quorate::mesh::{Function, Topic};

const NETWORK: &str = "pipeline";

/// A real application reads its secret from a file.
const SECRET: [u8; 32] = *b"the pipeline example's secret...";

const NUMBERS: Topic<u32> = Topic::new("numbers");

/// Factoring twice is harmless, so a call moves to another worker if its worker dies.
const FACTOR: Function<u32, Vec<u32>> = Function::new("factor").idempotent().concurrency(4);

#[tokio::main]
pub(crate) async fn main() -> anyhow::Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["source"] => source::run().await,
        ["worker"] => worker::run().await,
        ["store"] => store::run(None).await,
        ["store", directory] => store::run(Some(directory)).await,
        _ => bail!("usage: pipeline source | worker | store [DATA_DIR]"),
    }
}
