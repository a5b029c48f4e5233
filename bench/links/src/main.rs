//! Real processes on emulated links: catch-up beside an etcd learner, and large groups.
//!
//! Every process runs in a network namespace that this program made, so no packet leaves the
//! machine. Processes, namespaces and directories are owned by values that remove them on drop.
//! A signal only makes the next wait fail, so it takes the same path as any other error.

#![forbid(unsafe_code)]

mod bottleneck;
mod etcd;
mod group;
mod lan;
mod limits;
mod link;
mod namespace;
mod options;
mod rows;
mod server;
mod state;
mod table;
mod wait;
mod writer;

use std::{process::ExitCode, time::Instant};

use clap::{Parser as _, ValueEnum as _};

use crate::{options::Options, rows::Row};

fn main() -> ExitCode {
    run(&Options::parse()).unwrap_or_else(|error| {
        eprintln!("error: {error:#}");
        ExitCode::FAILURE
    })
}

/// Measures the chosen rows. A failed row does not end the run, but a signal does.
fn run(options: &Options) -> anyhow::Result<ExitCode> {
    wait::catch_signals()?;
    let controller = namespace::Namespace::new()?.tcp_controller()?;
    let rows = match &options.rows[..] {
        [] => Row::value_variants(),
        chosen => chosen,
    };
    let (mut lines, mut code) = (Vec::new(), ExitCode::SUCCESS);
    for row in rows {
        eprintln!("{row}: running");
        let began = Instant::now();
        match row.measure(options) {
            Ok(measured) => {
                eprintln!("{row}: took {:.0} s", began.elapsed().as_secs_f64());
                lines.extend(measured.into_iter().map(|line| (*row, line)));
            }
            Err(_) if wait::is_interrupted() => {
                eprintln!("{row}: interrupted");
                code = ExitCode::FAILURE;
                break;
            }
            Err(error) => {
                eprintln!("{row}: failed: {error:#}");
                code = ExitCode::FAILURE;
            }
        }
    }
    table::print(&lines);
    if lines.iter().any(|(_, line)| line.etcd.is_some()) {
        eprintln!("note: etcd's TCP uses the kernel's default controller, {controller}");
    }
    Ok(code)
}
