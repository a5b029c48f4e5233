//! The arguments of `quorate simulate`. A misspelled name is an error, because it would otherwise
//! be a fault that silently never happens.

use std::{collections::BTreeSet, ops::Range, path::PathBuf, time::Duration};

use clap::Args;
use quorate_sim::{BUDGET, Canary, FaultKind, GenOptions, Kinds, SHORT};

use crate::base::{outcome::Outcome, words::parse};

/// Options of `quorate simulate`.
#[derive(Debug, Args)]
#[command(group(
    clap::ArgGroup::new("which")
        .required(true)
        .multiple(true)
        .args(["seed", "seeds", "scenario", "bug"])
))]
pub(crate) struct SimulateArgs {
    /// Number of peers in each cluster.
    #[arg(
        long,
        value_name = "N",
        allow_negative_numbers = true,
        default_value_t = 5,
        value_parser = nodes
    )]
    pub(crate) nodes: usize,
    /// Run one seed.
    #[arg(
        long,
        value_name = "S",
        allow_negative_numbers = true,
        conflicts_with_all = ["seeds", "scenario"]
    )]
    pub(crate) seed: Option<u64>,
    /// Run the seeds from A up to, but not including, B.
    #[arg(long, value_name = "A..B", value_parser = seeds, conflicts_with = "scenario")]
    pub(crate) seeds: Option<Range<u64>>,
    /// Run a scenario file, such as one that --shrink wrote.
    #[arg(
        long,
        value_name = "FILE",
        conflicts_with_all = ["nodes", "seconds", "hours", "faults", "bug"]
    )]
    pub(crate) scenario: Option<PathBuf>,
    /// Simulated time with faults per seed, in seconds or as a duration such as 5m. Defaults to 60,
    /// or to 20 with --bug and no seed.
    #[arg(long, value_name = "T", allow_negative_numbers = true, value_parser = seconds)]
    seconds: Option<Duration>,
    /// Like --seconds, in hours.
    #[arg(
        long,
        value_name = "H",
        allow_negative_numbers = true,
        conflicts_with = "seconds",
        value_parser = hours
    )]
    hours: Option<Duration>,
    /// Faults to inject: a comma-separated list such as crash,partition, or `none`. With `all`,
    /// each seed enables a random subset.
    #[arg(long, value_name = "LIST", default_value = "all")]
    pub(crate) faults: String,
    /// Plant a known bug in every peer, and stop at the first failing seed. Searches 0..2000 unless
    /// --seed or --seeds is given.
    #[arg(long, value_name = "NAME")]
    pub(crate) bug: Option<String>,
    /// Shrink the first failing scenario and save it as seed-S-INVARIANT.json.
    #[arg(long)]
    pub(crate) shrink: bool,
    /// Write the clients' operations and results as JSON lines, for Jepsen-style checkers.
    #[arg(long, value_name = "FILE", conflicts_with = "seeds")]
    pub(crate) history: Option<PathBuf>,
    /// Write the run as a self-contained web page. With several seeds, the page shows the first
    /// one that fails. With --shrink, it shows the shrunk scenario.
    #[arg(long, value_name = "FILE")]
    pub(crate) html: Option<PathBuf>,
    /// Print a violation with the last events of each peer and the coverage marks.
    #[arg(long)]
    pub(crate) verbose: bool,
    /// Print the summary as one JSON object on the last line of stdout.
    #[arg(long)]
    pub(crate) json: bool,
}

impl SimulateArgs {
    /// Returns true if `--bug` is given without seeds, so that the default range is searched.
    fn hunts(&self) -> bool {
        self.bug.is_some() && self.seed.is_none() && self.seeds.is_none()
    }

    /// Returns the seeds to run.
    pub(crate) fn range(&self) -> Result<Range<u64>, Outcome> {
        match (self.seed, &self.seeds) {
            (_, Some(seeds)) => Ok(seeds.clone()),
            (Some(u64::MAX), None) => {
                let text = format!("--seed must be below {}", u64::MAX);
                Err(Outcome::Usage(text))
            }
            (Some(seed), None) => Ok(seed..seed + 1),
            (None, None) if self.hunts() && self.history.is_some() => {
                let text = "--history records a single run; add --seed S".to_owned();
                Err(Outcome::Usage(text))
            }
            (None, None) if self.hunts() => Ok(0..BUDGET),
            (None, None) => Err(Outcome::Usage("pass --seed S or --seeds A..B".to_owned())),
        }
    }

    /// Returns how many seconds of faults each seed has.
    fn length(&self) -> u64 {
        let otherwise = if self.hunts() { SHORT.1 } else { SECONDS };
        let length = self.hours.or(self.seconds);
        length.map_or(otherwise, |length| length.as_secs())
    }

    /// Returns the options for generating scenarios. Fails for an unknown fault or bug.
    pub(crate) fn gen_options(&self) -> Result<GenOptions, Outcome> {
        Ok(GenOptions {
            nodes: self.nodes,
            seconds: self.length(),
            faults: kinds(&self.faults)?,
            bug: self.bug.as_deref().map(bug).transpose()?,
        })
    }
}

/// The default number of simulated seconds per seed.
const SECONDS: u64 = 60;

/// Returns the usage error for an unknown name, which lists the valid names, one per line.
fn unknown(what: &str, name: &str, names: &[&str]) -> Outcome {
    let names = names.join("\n");
    Outcome::Usage(format!("unknown {what} '{name}'; use one of:\n{names}"))
}

fn bug(name: &str) -> Result<Canary, Outcome> {
    Canary::named(name).ok_or_else(|| unknown("bug", name, &Canary::ALL.map(Canary::name)))
}

fn kinds(list: &str) -> Result<Kinds, Outcome> {
    match list {
        "all" => return Ok(Kinds::Swarm),
        "none" => return Ok(Kinds::Only(BTreeSet::new())),
        _ => {}
    }
    // The spelling is kept, so that the replay command repeats what the user typed.
    let known = |name: &str| {
        let mut names = FaultKind::DISPLAY_NAMES.into_iter().chain(FaultKind::NAMES);
        names.find(|known| *known == name.trim())
    };
    let kind = |name| known(name).ok_or_else(|| unknown("fault", name, &FaultKind::DISPLAY_NAMES));
    Ok(Kinds::Only(
        list.split(',').map(kind).collect::<Result<_, _>>()?,
    ))
}

fn nodes(text: &str) -> Result<usize, String> {
    let most = quorate_sim::limits::PEERS;
    match text.parse() {
        Ok(0) => Err("a cluster needs at least one peer; use --nodes 1 or more".to_owned()),
        Ok(n) if n > most => Err(format!(
            "a cluster has at most {most} peers; use --nodes {most} or less"
        )),
        Ok(n) => Ok(n),
        Err(_) => Err(format!("expected a number of peers from 1 to {most}")),
    }
}

fn seconds(text: &str) -> Result<Duration, String> {
    length(text, "seconds", MOST_SECONDS)
}

fn hours(text: &str) -> Result<Duration, String> {
    length(text, "hours", MOST_SECONDS / 3_600)
}

/// Parses the length of a run. `unit` is both the flag's name and the unit of a bare number.
fn length(text: &str, unit: &str, most: u64) -> Result<Duration, String> {
    match parse::duration_in(text, unit) {
        Ok(Duration::ZERO) => Err(format!("a run cannot be empty; use --{unit} 1 or more")),
        Ok(length) if length > Duration::from_secs(MOST_SECONDS) => Err(format!(
            "the limit is {most} {unit}, one day; run more seeds instead"
        )),
        Ok(length) if length.subsec_nanos() == 0 => Ok(length),
        Ok(_) => Err("a run lasts a whole number of seconds; round the value".to_owned()),
        Err(_) => Err(format!(
            "expected a number of {unit} from 1 to {most}, or a duration such as 90m"
        )),
    }
}

fn seeds(text: &str) -> Result<Range<u64>, String> {
    let hint = "expected A..B with A below B, such as 0..200";
    let (from, to) = text.split_once("..").ok_or(hint)?;
    match (from.parse(), to.parse()) {
        (Ok(from), Ok(to)) if from < to => Ok(from..to),
        (Ok(from), Ok(to)) => Err(format!("{from}..{to} is empty; {hint}")),
        _ => Err(hint.to_owned()),
    }
}

/// Simulated seconds of one seed: a day, whose operations (five million) fit in memory.
const MOST_SECONDS: u64 = 86_400;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_leave_their_end_out_and_reversed_ones_are_refused() {
        assert_eq!(seeds("3..7"), Ok(3..7));
        for text in ["7..3", "3..3", "3", "..", "a..b", "3..", "-1..2"] {
            assert!(seeds(text).is_err(), "{text}");
        }
    }

    #[test]
    fn the_length_of_a_run_is_a_number_or_a_duration() {
        for length in [
            seconds("5400"),
            seconds("90m"),
            hours("1.5"),
            hours("1h30m"),
        ] {
            assert_eq!(length, Ok(Duration::from_secs(5_400)));
        }
        assert_eq!(hours("24"), seconds("1d"));
        for text in ["0", "0s", "-1", "0.5", "1500ms", "86401", "2d", "soon"] {
            assert!(seconds(text).is_err(), "{text}");
        }
    }

    #[test]
    fn faults_are_named_by_a_list_or_a_word() {
        let only = |names: &[&'static str]| Kinds::Only(names.iter().copied().collect());
        assert_eq!(kinds("all").unwrap(), Kinds::Swarm);
        assert_eq!(kinds("none").unwrap(), only(&[]));
        assert_eq!(
            kinds("crash,slow-disk").unwrap(),
            only(&["crash", "slow-disk"])
        );
        for list in ["", "crash,", "crush", "crash,none"] {
            assert!(matches!(kinds(list), Err(Outcome::Usage(_))), "{list}");
        }
    }
}
