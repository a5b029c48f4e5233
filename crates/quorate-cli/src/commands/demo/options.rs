//! The options of `quorate demo`.

use std::path::PathBuf;

use clap::Args;

use super::entries::Entries;
use crate::base::limits::PLAYGROUND_PEERS;

/// Options of `quorate demo`.
#[derive(Debug, Args)]
pub(crate) struct DemoArgs {
    /// The number of peers. Up to 15 bootstrap the group, and the others join as learners.
    #[arg(
        long,
        value_name = "N",
        allow_negative_numbers = true,
        default_value_t = 5,
        value_parser = peers
    )]
    pub(crate) peers: usize,
    /// The number of 100-byte entries to generate.
    #[arg(
        long,
        value_name = "N",
        allow_negative_numbers = true,
        default_value_t = 100_000,
        value_parser = entries
    )]
    pub(crate) entries: u64,
    /// Load the lines of this file instead, keyed by line number.
    #[arg(long, value_name = "FILE", conflicts_with = "entries")]
    pub(crate) input: Option<PathBuf>,
    /// The seed for the peers' keys and the generated entries.
    #[arg(
        long,
        value_name = "N",
        allow_negative_numbers = true,
        default_value_t = 1
    )]
    pub(crate) seed: u64,
    /// Kill the leader while the late peer catches up.
    #[arg(long)]
    pub(crate) kill_leader: bool,
    /// Kill a follower while it sends the snapshot to the late peer.
    #[arg(long)]
    pub(crate) kill_provider: bool,
    /// Print the result as one JSON object on stdout, and the steps on stderr.
    #[arg(long)]
    pub(crate) json: bool,
    /// Run a playground until Ctrl-C: the peers stay under a write load, and a web page has buttons
    /// that kill, pause, partition and add peers.
    #[arg(long, conflicts_with_all = ["input", "kill_leader", "kill_provider", "json"])]
    pub(crate) ui: bool,
    /// The port of the playground's page, on 127.0.0.1. [default: any free port]
    #[arg(long, value_name = "PORT", requires = "ui")]
    pub(crate) port: Option<u16>,
    /// Open the playground's page in the default browser.
    #[arg(long, requires = "ui")]
    pub(crate) open: bool,
}

impl DemoArgs {
    /// Reads the input, or prepares to generate it.
    ///
    /// # Errors
    /// The options conflict, or the input file is unusable. The message gives the next step.
    pub(crate) fn source(&self) -> Result<Entries, String> {
        if self.ui && self.peers > PLAYGROUND_PEERS {
            return Err(format!(
                "the playground has at most {PLAYGROUND_PEERS} peers: use fewer"
            ));
        }
        let killed = usize::from(self.kill_leader) + usize::from(self.kill_provider);
        let least = 2 * killed + 1;
        if self.peers < least {
            return Err(format!(
                "killing {killed} of {} peers would leave no majority: use --peers {least} or more",
                self.peers
            ));
        }
        match &self.input {
            None => Ok(Entries::generated(self.entries, self.seed)),
            Some(path) => Entries::lines_of(path),
        }
    }
}

fn peers(text: &str) -> Result<usize, String> {
    let most = MOST_PEERS;
    match text.parse() {
        Ok(0) => Err("the demo needs a peer: use --peers 1 or more".to_owned()),
        Ok(n) if n > most => Err(format!("the demo runs at most {most} peers: use fewer")),
        Ok(n) => Ok(n),
        Err(_) => Err(format!("expected a number of peers from 1 to {most}")),
    }
}

fn entries(text: &str) -> Result<u64, String> {
    match text.parse() {
        Ok(0) => Err("the demo needs an entry: use --entries 1 or more".to_owned()),
        Ok(n) if n > MOST_ENTRIES => Err(format!(
            "the limit is {MOST_ENTRIES} entries, because every peer keeps a copy in memory"
        )),
        Ok(n) => Ok(n),
        Err(_) => Err("expected a number of entries, such as 100000".to_owned()),
    }
}

/// The most peers: a group of this size has room for the late peer.
const MOST_PEERS: usize = 256;

/// The most entries that may be generated. By default, six peers each keep a copy in memory.
const MOST_ENTRIES: u64 = 100_000_000;
