//! Tests a bank in simulated clusters: `bank`, `bank fixed` or `bank numbered`.
#![forbid(unsafe_code)]
#![allow(clippy::print_stdout)] // The program prints its findings.

mod bank;
mod fixed;
mod numbered;

use std::{fmt, fs};

use quorate_sim::{Simulation, Subject};
use quorate_state::{StateMachine, View};

use self::{
    bank::{ACCOUNTS, Bank, START, Transfer, balance},
    fixed::Fixed,
    numbered::Numbered,
};

pub(crate) fn main() -> anyhow::Result<()> {
    let simulation = match std::env::args().nth(1).as_deref() {
        None => simulation(|| Bank),
        Some("fixed") => simulation(|| Fixed),
        Some("numbered") => simulation(Numbered::default),
        Some(other) => anyhow::bail!("unknown bank '{other}'; use fixed or numbered"),
    };
    let findings = simulation.run(0..10)?;
    println!("{findings}");
    for finding in &findings.found {
        let name = format!("{}.json", finding.violation.invariant);
        fs::write(&name, finding.file.to_json())?;
        println!("saved as {name}");
    }
    Ok(())
}

/// Returns a simulation of five peers whose clients transfer money, with all kinds of faults.
fn simulation<M>(make: fn() -> M) -> Simulation
where
    M: StateMachine<Command = Transfer>,
    M::Outcome: fmt::Debug,
{
    let bank = Subject::new(make)
        .commands(|rng| Transfer {
            from: rng.below(ACCOUNTS),
            to: rng.below(ACCOUNTS),
            amount: rng.between(1, 60),
        })
        .invariant("money-is-kept", money_is_kept);
    Simulation::of(&bank).peers(5).seconds(30).operations(20)
}

fn money_is_kept(state: View<'_>) -> Result<(), String> {
    let sum: Result<u64, _> = (0..ACCOUNTS).map(|account| balance(state, account)).sum();
    let sum = sum.map_err(|error| error.to_string())?;
    let wanted = ACCOUNTS * START;
    if sum == wanted {
        return Ok(());
    }
    Err(format!("the total is {sum}, not {wanted}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SAVED: &str = include_str!("../kept/money-is-kept.json");

    #[test]
    fn a_transfer_to_oneself_makes_no_money() {
        let report = simulation(|| Fixed).replay(SAVED).unwrap();
        assert!(report.violations.is_empty(), "{report}");
    }

    #[test]
    fn the_saved_scenario_fails_with_the_first_bank() {
        let report = simulation(|| Bank).replay(SAVED).unwrap();
        assert_eq!(report.violations[0].invariant, "money-is-kept");
    }
}
