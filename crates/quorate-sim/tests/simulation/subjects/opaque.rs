//! Machines that keep their state in a structure of their own, through crashes and catch-ups.

use std::{
    collections::BTreeMap,
    io,
    sync::atomic::{AtomicU64, Ordering},
};

use quorate_sim::{Findings, Simulation, Subject};
use quorate_state::{ApplyContext, OpaqueMachine, View};

use crate::scaled;

/// How votes are written.
const RIGHT: u8 = 0;
/// With a number that is another one each time, and said not to be canonical.
const NUMBERED: u8 = 1;
/// The same, and nothing is said.
const MISTAKEN: u8 = 2;
/// Without the first one.
const SHORT: u8 = 3;

/// Counts votes.
struct Tally<const WRITTEN: u8>;

#[derive(Clone, Default)]
struct Votes {
    sum: u64,
    each: BTreeMap<u64, u64>,
}

impl<const WRITTEN: u8> OpaqueMachine for Tally<WRITTEN> {
    type Command = u64;
    type Outcome = u64;
    type Query = ();
    type Answer = u64;
    type State = Votes;

    const CANONICAL: bool = WRITTEN != NUMBERED;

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
        let number = match WRITTEN {
            NUMBERED | MISTAKEN => NUMBER.fetch_add(1, Ordering::Relaxed),
            _ => 0,
        };
        writeln!(to, "{number} {}", votes.sum)?;
        let skip = usize::from(WRITTEN == SHORT);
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

fn run<const WRITTEN: u8>(seeds: u64) -> Findings {
    let subject = Subject::new(|| Tally::<WRITTEN>)
        .commands(|dice| dice.below(500))
        .invariant("all-are-counted", all_are_counted);
    let simulation = Simulation::of(&subject).seconds(30);
    simulation.run(0..seeds).unwrap()
}

#[test]
fn an_opaque_state_survives_all_faults() {
    let seeds = scaled(6, 12);
    for findings in [run::<RIGHT>(seeds), run::<NUMBERED>(seeds)] {
        assert!(findings.is_clean(), "{findings:#}");
        let marks = &findings.batch.marks;
        assert!(marks["event: restored"] > 5, "{marks:?}");
    }
}

#[test]
fn a_state_that_is_written_wrongly_is_found_before_anybody_restores_it() {
    // One that is left out is missed once there is another.
    for (findings, commands) in [(run::<MISTAKEN>(1), 1), (run::<SHORT>(1), 2)] {
        let found = &findings.found[0];
        assert_eq!(found.violation.invariant, "state-comes-back", "{findings}");
        assert_eq!(found.after, (1, 0, commands), "{findings}");
    }
}
