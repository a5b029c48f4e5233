//! State machines with opaque state, through crashes and catch-ups.

use std::{
    collections::BTreeMap,
    io,
    sync::atomic::{AtomicU64, Ordering},
};

use quorate_sim::{Findings, Simulation, Subject};
use quorate_state::{ApplyContext, OpaqueMachine, View};

use crate::scaled;

/// A correct, canonical serialization.
const CORRECT: u8 = 0;
/// A serialization that differs each time, and is declared non-canonical.
const NON_CANONICAL: u8 = 1;
/// A serialization that differs each time, but is declared canonical.
const FALSELY_CANONICAL: u8 = 2;
/// A serialization that omits the first entry.
const LOSSY: u8 = 3;

/// Counts votes.
struct Tally<const FORMAT: u8>;

#[derive(Clone, Default)]
struct Votes {
    sum: u64,
    each: BTreeMap<u64, u64>,
}

impl<const FORMAT: u8> OpaqueMachine for Tally<FORMAT> {
    type Command = u64;
    type Outcome = u64;
    type Query = ();
    type Answer = u64;
    type State = Votes;

    const CANONICAL: bool = FORMAT != NON_CANONICAL;

    fn name(&self) -> &str {
        "test.tally"
    }

    fn apply(&self, votes: &mut Votes, _: &ApplyContext<'_>, of: u64) -> u64 {
        votes.sum += 1;
        *votes.each.entry(of).and_modify(|it| *it += 1).or_insert(1)
    }

    fn query(&self, votes: &Votes, (): ()) -> u64 {
        votes.sum
    }

    fn write(votes: &Votes, to: &mut dyn io::Write) -> io::Result<()> {
        static NUMBER: AtomicU64 = AtomicU64::new(0);
        let number = match FORMAT {
            NON_CANONICAL | FALSELY_CANONICAL => NUMBER.fetch_add(1, Ordering::Relaxed),
            _ => 0,
        };
        writeln!(to, "{number} {}", votes.sum)?;
        let skip = usize::from(FORMAT == LOSSY);
        let written = votes.each.iter().skip(skip);
        written
            .into_iter()
            .try_for_each(|(of, count)| writeln!(to, "{of} {count}"))
    }

    fn read(from: &mut dyn io::Read) -> io::Result<Votes> {
        let text = io::read_to_string(from)?;
        let number = |text: &str| text.parse().map_err(io::Error::other);
        let mut pairs = text.lines().map(|line| {
            let (one, other) = line.split_once(' ').ok_or(io::ErrorKind::InvalidData)?;
            Ok::<(u64, u64), io::Error>((number(one)?, number(other)?))
        });
        let (_, sum) = pairs.next().ok_or(io::ErrorKind::InvalidData)??;
        let each = pairs.collect::<io::Result<_>>()?;
        Ok(Votes { sum, each })
    }
}

fn all_are_counted(state: View<'_>) -> Result<(), String> {
    let votes = state.opaque::<Votes>().ok_or("there are none")?;
    let sum: u64 = votes.each.values().sum();
    let right = sum == votes.sum;
    right
        .then_some(())
        .ok_or_else(|| format!("{sum} of {}", votes.sum))
}

fn run<const FORMAT: u8>(seeds: u64) -> Findings {
    let subject = Subject::new(|| Tally::<FORMAT>)
        .commands(|dice| dice.below(500))
        .invariant("all-are-counted", all_are_counted);
    let simulation = Simulation::of(&subject).seconds(30);
    simulation.run(0..seeds).unwrap()
}

#[test]
#[ignore = "slow"]
fn an_opaque_state_survives_all_faults() {
    let seeds = scaled(6, 12);
    for findings in [run::<CORRECT>(seeds), run::<NON_CANONICAL>(seeds)] {
        assert!(findings.is_clean(), "{findings:#}");
        let marks = &findings.batch.marks;
        assert!(marks["event: restored"] > 5, "{marks:?}");
    }
}

#[test]
fn a_faulty_serialization_is_found_without_a_restore() {
    // The omitted entry is detected only after a second command.
    for (findings, commands) in [(run::<FALSELY_CANONICAL>(1), 1), (run::<LOSSY>(1), 2)] {
        let found = &findings.found[0];
        assert_eq!(found.violation.invariant, "state-comes-back", "{findings}");
        assert_eq!(found.after, (1, 0, commands), "{findings}");
    }
}
