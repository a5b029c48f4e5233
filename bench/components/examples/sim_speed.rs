//! Measures the simulator's speed at a fixed load, in CPU time, with all checks on.
//!
//! Seeds draw loads from one to hundreds of operations per second, so the time of a batch says
//! little about any one load. Here 5 peers share LOAD writes, compare-and-swaps and linearizable
//! reads per second, for 60 simulated seconds. The seeds run with and without their faults. They
//! also run with an idempotency key on a third of the writes, which costs more because clients
//! retry those writes through other peers.
//!
//! `just bench-component sim_speed`
//!
//! Arguments: `[SEEDS] [LOAD]`

#![allow(clippy::print_stdout, reason = "a benchmark prints its results")]

use std::time::Duration;

use quorate_sim::{Action, Keep, Operation, Scenario, run_scenario};
use rustix::time::{ClockId, clock_gettime};

/// A run allocates and frees all the time, in one thread.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const PEERS: usize = 5;
const SECONDS: u64 = 60;

fn main() {
    let mut numbers = std::env::args()
        .skip(1)
        .filter_map(|text| text.parse().ok());
    let seeds: u64 = numbers.next().unwrap_or(40);
    let per_second: u64 = numbers.next().unwrap_or(100).max(1);
    for (faults, named) in [(true, false), (false, false), (true, true), (false, true)] {
        let (mut simulated, mut events, mut begun) = (Duration::ZERO, 0, 0);
        let before = worked();
        for seed in 0..seeds {
            let mut scenario = Scenario::draw(seed, PEERS, SECONDS);
            scenario.operations = operations(per_second, named);
            if !faults {
                scenario.faults.clear();
                scenario.broken.clear();
            }
            let report = run_scenario(scenario, SECONDS, Keep::Nothing);
            assert!(report.violations.is_empty(), "{report}");
            simulated += report.simulated;
            events += report.events;
            begun += report.operations.begun;
        }
        let took = (worked() - before).as_secs_f64();
        println!(
            "{} faults, {}: {:.0} simulated seconds per core-second ({seeds} seeds, {begun} \
             operations, {:.1} million events a second)",
            if faults { "with" } else { "without" },
            if named {
                "a third of the writes named"
            } else {
                "no write named"
            },
            simulated.as_secs_f64() / took,
            events as f64 / took / 1e6,
        );
    }
}

fn worked() -> Duration {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    Duration::try_from(time).unwrap_or_default()
}

/// The same operations for every seed.
fn operations(per_second: u64, named: bool) -> Vec<Operation> {
    let operation = |number: u64| {
        // Far apart for neighbours, and the same on every machine.
        let mixed = number.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32;
        let key = (mixed % 1_000) as u32;
        let size = 16 + (mixed / 1_000 % 240) as u32;
        let action = match number % 4 {
            0 | 1 => Action::Insert { key, size },
            2 => Action::Exchange {
                key,
                size,
                informed: true,
            },
            _ => Action::Read {
                key,
                linearizable: true,
            },
        };
        let named = named && number % 2 == 1 && !matches!(action, Action::Read { .. });
        Operation {
            at: Duration::from_nanos(number * 1_000_000_000 / per_second),
            peer: (mixed % PEERS as u64) as usize,
            action,
            patience: Duration::from_secs(2),
            client: named.then_some((mixed % 8) as u32),
        }
    };
    (0..SECONDS * per_second).map(operation).collect()
}
