//! The options of `quorate bench`.

use std::{ops::RangeInclusive, time::Duration};

use clap::{Args, ValueEnum};
use serde::Serialize;

use crate::{
    base::{
        limits::{BENCH_CONNECTIONS, BENCH_COUNT, BENCH_DURATION},
        outcome::Failure,
        output::OutputArgs,
        words::parse,
    },
    commands::client::{Consistency, Target},
};

use super::load::{KeyOrder, Load};

const DEFAULT_DURATION: Duration = Duration::from_secs(10);
const DEFAULT_READ_PERCENT: u64 = 50;

/// The requests that a benchmark sends.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Workload {
    /// Only writes.
    Put,
    /// Only reads. The keys are written first.
    Get,
    /// Reads and writes, in the proportion of --reads. The keys are written first.
    Mixed,
}

/// Options of `quorate bench`.
#[derive(Debug, Args)]
#[command(after_help = "\
Each connection sends one request at a time, for a key chosen at random. The keys have a new
prefix under bench/ and are deleted at the end, so existing keys are not changed. The writes are
real: watches and backups see them. Ctrl-C ends the run early and prints its results.

Examples:
  quorate bench put
  quorate bench put --connections 1 --leader
  quorate bench get --keys 100000 --consistency local
  quorate bench mixed --reads 90 --rate 5000 --duration 1m --json
")]
pub(crate) struct BenchArgs {
    /// The requests to send.
    #[arg(value_name = "put|get|mixed", ignore_case = true)]
    pub(super) workload: Workload,
    /// The number of connections. They are spread over all available peers.
    #[arg(short, long, value_name = "N", default_value = "64", value_parser = connections)]
    pub(super) connections: u64,
    /// Connect only to the leader.
    #[arg(long)]
    pub(super) leader: bool,
    /// Stop after this time, such as 30s or 5m. A bare number is seconds.
    ///
    /// [default: 10s, or no limit with --requests]
    #[arg(short, long, value_name = "DURATION", value_parser = duration)]
    duration: Option<Duration>,
    /// Stop after this many requests.
    #[arg(short = 'n', long, value_name = "N", value_parser = count)]
    requests: Option<u64>,
    /// Send this many requests per second in total. If a request is late because every connection
    /// is busy, the delay counts as latency.
    ///
    /// [default: as fast as the group answers]
    #[arg(long, value_name = "N", value_parser = count)]
    rate: Option<u64>,
    /// The number of distinct keys.
    #[arg(long, value_name = "N", default_value = "10000", value_parser = count)]
    pub(super) keys: u64,
    /// The size of each value, such as 100 or 4KiB.
    #[arg(long, value_name = "SIZE", default_value = "100", value_parser = parse::size)]
    pub(super) value_size: u64,
    /// The percentage of reads in the workload `mixed`.
    ///
    /// [default: 50]
    #[arg(long, value_name = "PERCENT", value_parser = percent)]
    reads: Option<u64>,
    /// Do not delete the keys at the end.
    #[arg(long)]
    pub(super) keep: bool,
    #[command(flatten)]
    pub(super) consistency: Consistency,
    #[command(flatten)]
    pub(super) target: Target,
    #[command(flatten)]
    pub(super) output: OutputArgs,
}

impl BenchArgs {
    /// Fails if an option does not apply to the workload.
    pub(super) fn check(&self) -> Result<(), Failure> {
        match self.reads {
            Some(reads) if self.workload != Workload::Mixed => Err(Failure::usage(
                "--reads applies only to the workload `mixed`",
                format!("run `quorate bench mixed --reads {reads}`"),
            )),
            _ => Ok(()),
        }
    }

    /// Returns the load that is measured.
    pub(super) fn load(&self) -> Load {
        let default_duration = self.requests.is_none().then_some(DEFAULT_DURATION);
        Load {
            keys: self.keys,
            order: KeyOrder::Random,
            read_percent: match self.workload {
                Workload::Put => 0,
                Workload::Get => 100,
                Workload::Mixed => self.reads.unwrap_or(DEFAULT_READ_PERCENT),
            },
            requests: self.requests,
            duration: self.duration.or(default_duration),
            rate: self.rate,
            stops_at_error: false,
        }
    }
}

fn connections(text: &str) -> Result<u64, String> {
    number(text, 1..=BENCH_CONNECTIONS)
}

fn count(text: &str) -> Result<u64, String> {
    number(text, 1..=BENCH_COUNT)
}

fn percent(text: &str) -> Result<u64, String> {
    number(text.trim().trim_end_matches('%'), 0..=100)
}

/// Parses `10000`, `10,000`, `10_000`, `10k` or `1M`.
fn number(text: &str, range: RangeInclusive<u64>) -> Result<u64, String> {
    let text = text.trim().to_ascii_lowercase();
    let (digits, factor) = match (text.strip_suffix('k'), text.strip_suffix('m')) {
        (Some(digits), _) => (digits, 1_000),
        (_, Some(digits)) => (digits, 1_000_000),
        _ => (text.as_str(), 1),
    };
    // `1,5k` has a decimal comma, and must not become 15,000.
    let is_grouped = digits.split(',').skip(1).all(|group| group.len() == 3);
    let number = digits.replace([',', '_'], "").parse::<u64>().ok();
    (number.and_then(|number| number.checked_mul(factor)))
        .filter(|number| is_grouped && range.contains(number))
        .ok_or_else(|| {
            let (least, most) = range.into_inner();
            format!("expected a whole number from {least} to {most}")
        })
}

fn duration(text: &str) -> Result<Duration, String> {
    match parse::seconds(text)? {
        time if time.is_zero() || time > BENCH_DURATION => Err(format!(
            "expected more than zero and at most {}",
            humantime::format_duration(BENCH_DURATION)
        )),
        time => Ok(time),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_taken_as_people_write_them() {
        for text in ["10000", " 10,000 ", "10_000", "10k", "10K"] {
            assert_eq!(count(text), Ok(10_000), "{text}");
        }
        assert_eq!(count("2M"), Ok(2_000_000));
        assert_eq!(percent("90 %"), Ok(90));
        for text in ["", "0", "-1", "1.5", "1,5k", "k", "99999999999999999999m"] {
            assert!(count(text).is_err(), "{text}");
        }
    }
}
