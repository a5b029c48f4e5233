//! The command line.

use std::{path::PathBuf, time::Duration};

use anyhow::ensure;

use crate::{
    bottleneck::{Buffer, Shape},
    group::Program,
    rows::Row,
};

/// Measures groups on emulated links, and prints a Markdown table. Needs root, `ip` and `tc`.
#[derive(clap::Parser, Debug)]
#[command(name = "bench-links")]
pub(crate) struct Options {
    /// The `quorate` binary to measure
    #[arg(value_parser = binary)]
    quorate: PathBuf,

    /// The rows to run [default: all]
    pub(crate) rows: Vec<Row>,

    /// The `etcd` binary; without it, etcd's column stays empty
    #[arg(long, value_name = "BINARY", value_parser = binary)]
    pub(crate) etcd: Option<PathBuf>,

    /// More options of `quorate up`, separated by spaces, for every peer
    #[arg(long, allow_hyphen_values = true)]
    flags: Vec<String>,

    /// Multiplies the size of every state, for a trial. The targets apply only at 1
    #[arg(long, value_name = "FACTOR", default_value_t = 1.0, value_parser = scale)]
    scale: f64,

    /// The number of members, instead of the row's
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u8).range(1..=100))]
    members: Option<u8>,

    /// The link's rate, instead of the row's
    #[arg(long, value_name = "RATE", value_parser = clap::value_parser!(u32).range(1..))]
    kbit: Option<u32>,

    /// The link's round trip, instead of the row's
    #[arg(long, value_name = "TIME")]
    round_trip_ms: Option<u64>,

    /// The link's random loss in each direction, instead of the row's
    #[arg(long, value_name = "SHARE", value_parser = clap::value_parser!(u8).range(..100))]
    loss_percent: Option<u8>,

    /// Adds a random delay of up to this time to each direction of the link
    #[arg(long, value_name = "TIME", default_value_t = 0)]
    jitter_ms: u64,

    /// The traffic that the link's queue holds [default: one round trip]
    #[arg(long, value_name = "TIME")]
    buffer_ms: Option<u64>,

    /// Replaces the link's queue with a token bucket, which drops packets and delays none
    #[arg(long, conflicts_with = "buffer_ms")]
    policer: bool,

    /// The working periods of the row `flapping`
    #[arg(long, value_name = "TIME", default_value_t = 10_000)]
    up_ms: u64,

    /// The outages of the row `flapping`
    #[arg(long, value_name = "TIME", default_value_t = 12_000)]
    down_ms: u64,
}

impl Options {
    pub(crate) fn quorate(&self) -> Program {
        let flags = self.flags.iter().flat_map(|it| it.split_whitespace());
        Program {
            path: self.quorate.clone(),
            flags: flags.map(str::to_owned).collect(),
            memory_mib: None,
        }
    }

    /// Applies the link's options to a row's link.
    pub(crate) fn shape(&self, row: Shape) -> Shape {
        let buffer = if self.policer {
            Buffer::Policer
        } else {
            self.buffer_ms.map_or(row.buffer, Buffer::Millis)
        };
        Shape {
            kbit: self.kbit.unwrap_or(row.kbit),
            round_trip_ms: self.round_trip_ms.unwrap_or(row.round_trip_ms),
            loss_percent: self.loss_percent.unwrap_or(row.loss_percent),
            jitter_ms: self.jitter_ms,
            buffer,
        }
    }

    /// Applies `--members` to a row's number of members.
    pub(crate) fn members(&self, row: usize) -> usize {
        self.members.map_or(row, usize::from)
    }

    /// Returns how long a flapping link is up, and how long it is down.
    pub(crate) fn flapping_periods(&self) -> (Duration, Duration) {
        (
            Duration::from_millis(self.up_ms),
            Duration::from_millis(self.down_ms),
        )
    }

    /// Applies `--scale` to a number of keys.
    pub(crate) fn scaled(&self, keys: usize) -> usize {
        (keys as f64 * self.scale).ceil() as usize
    }
}

/// Makes the path absolute, because each server runs in a directory of its own.
fn binary(text: &str) -> anyhow::Result<PathBuf> {
    let path = std::path::absolute(text)?;
    ensure!(path.is_file(), "no such file; give the binary's path");
    Ok(path)
}

fn scale(text: &str) -> anyhow::Result<f64> {
    let factor = text.parse()?;
    ensure!(
        factor > 0.0 && factor <= 10.0,
        "the factor must be above 0 and at most 10"
    );
    Ok(factor)
}
