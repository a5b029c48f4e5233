//! Searches the choice of voters exhaustively: `search_voters [MACHINES ZONES TROUBLED]`.
//!
//! Without arguments, it runs the bounds of the soak.
#![allow(clippy::print_stdout, reason = "an example is for people")]
use std::process::ExitCode;

use quorate_sim::unstable::{VoterBounds, search_voters};

/// A search allocates and frees all the time, in one thread.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Machines, zones and troubled voters. With zones, each further machine leaves time for less
/// trouble.
const SOAK: [[u8; 3]; 4] = [[6, 0, 6], [4, 3, 4], [5, 3, 2], [6, 3, 1]];

fn main() -> ExitCode {
    let numbers = std::env::args().skip(1).map(|word| word.parse().ok());
    let all = match numbers.collect::<Option<Vec<u8>>>().as_deref() {
        Some([]) => SOAK.to_vec(),
        Some(&[machines @ 1..=6, zones @ 0..=3, troubled]) => vec![[machines, zones, troubled]],
        _ => {
            println!("usage: search_voters [MACHINES (1 to 6) ZONES (0 to 3) TROUBLED]");
            return ExitCode::from(2);
        }
    };
    for [machines, zones, troubled] in all {
        let bounds = VoterBounds {
            machines: machines.into(),
            zones,
            troubled: troubled.into(),
        };
        let search = search_voters(bounds, None);
        println!(
            "{machines} machines, {zones} zones, up to {troubled} troubled voters: {} states, {} \
             changes",
            search.states, search.changes
        );
        if let Some((invariant, detail)) = search.violation {
            println!("{invariant}: {detail}");
            return ExitCode::FAILURE;
        }
    }
    ExitCode::SUCCESS
}
