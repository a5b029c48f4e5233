//! The crate `mosaik`, doing what rows of the benchmarks do with Quorate.
//!
//! `bench` starts this program for each such row and reads the line that it prints. It is a program
//! and a workspace of its own because `mosaik` compiles only with an older version of a crate that
//! Quorate uses too, and because who measures other rows need not build it.
//!
//! With the argument `relay`, the program is the relay server of Quorate's `relay` rows. That keeps
//! the server's many dependencies out of `bench`.

#![forbid(unsafe_code)]

mod catch_up;
mod peers;
mod relay;
#[path = "../../src/sample.rs"]
mod sample;
mod stream;
mod write;

use std::{
    env,
    sync::mpsc::{self, RecvTimeoutError},
    thread,
    time::Duration,
};

use anyhow::Context as _;

// The allocator that `bench` has.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// How long a row may take: several times what it takes on two cores.
const DEADLINE: Duration = Duration::from_mins(10);

fn main() -> anyhow::Result<()> {
    let row = env::args().nth(1).context("which row?")?;
    if row == "relay" {
        return tokio::runtime::Runtime::new()?.block_on(relay::serve());
    }
    let (done, measured) = mpsc::sync_channel(1);
    // Waited for from outside the runtime: a deadline within it would not pass if it stood still.
    thread::spawn({
        let row = row.clone();
        move || done.send(run(&row))
    });
    let value = match measured.recv_timeout(DEADLINE) {
        Ok(value) => value?,
        Err(RecvTimeoutError::Timeout) => {
            anyhow::bail!("{row} was not measured within {} s", DEADLINE.as_secs())
        }
        Err(RecvTimeoutError::Disconnected) => anyhow::bail!("measuring {row} panicked"),
    };
    println!("{}", serde_json::json!({ "row": row, "value": value }));
    Ok(())
}

/// Measures a row in a runtime that is set up as that of `bench`.
fn run(row: &str) -> anyhow::Result<f64> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .event_interval(7)
        .enable_all()
        .build()?;
    let row = row.to_owned();
    runtime.block_on(async { tokio::spawn(async move { measure(&row).await }).await })?
}

async fn measure(row: &str) -> anyhow::Result<f64> {
    match row {
        "mosaik.catchup_100k_ms" => catch_up::entries_ms(100_000, 3).await,
        // A minute each: the rounds differ less than what it is compared with.
        "mosaik.catchup_1m_ms" => catch_up::entries_ms(1_000_000, 1).await,
        "mosaik.write_follower_p50_us" => write::follower_p50_us().await,
        "mosaik.pipelined_per_s" => write::pipelined_per_s().await,
        "mosaik.stream_100b_per_s" => stream::items_per_s().await,
        _ => anyhow::bail!("no row is named {row}"),
    }
}
