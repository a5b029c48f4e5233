//! The command line.

use std::path::PathBuf;

use anyhow::ensure;

use crate::{group::Program, rows::Row};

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
}

impl Options {
    pub(crate) fn quorate(&self) -> Program {
        let flags = self.flags.iter().flat_map(|it| it.split_whitespace());
        Program {
            path: self.quorate.clone(),
            flags: flags.map(str::to_owned).collect(),
        }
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
