//! Startup and failover times of three durable peers on a LAN of network namespaces. Needs root.
//!
//! Each `--binary PATH` names a `quorate` program to measure. The programs take turns in every
//! round, so that a change in the machine's load affects all of them alike.
#![allow(clippy::unwrap_used, clippy::print_stdout)] // A failed measurement ends the run.

#[expect(dead_code, reason = "the tests use the rest")]
#[path = "../tests/networks/lan.rs"]
mod lan;
#[path = "../tests/networks/namespace.rs"]
mod namespace;

use std::{
    collections::BTreeMap,
    path::PathBuf,
    process::Command,
    time::{Duration, Instant},
};

use clap::Parser;
use lan::{Host, Lan};
use quorate_tests::{PATIENCE, Request, pause};

#[derive(Parser)]
#[command(ignore_errors = true)] // cargo passes on the options of its test harness.
struct Arguments {
    /// An absolute path of a `quorate` program. May be repeated.
    #[arg(long)]
    binary: Vec<PathBuf>,
    /// The number of rounds [default: 21].
    #[arg(long)]
    rounds: Option<usize>,
}

fn main() {
    let arguments = Arguments::parse();
    if arguments.binary.is_empty() {
        return println!("nothing measured: name a program with --binary PATH");
    }
    let mut rows: BTreeMap<_, Vec<Duration>> = BTreeMap::new();
    for _ in 0..arguments.rounds.unwrap_or(21) {
        for binary in &arguments.binary {
            let binary = binary.to_str().unwrap();
            let mut record = |row, time| rows.entry((row, binary)).or_default().push(time);
            if supports_lan(binary) {
                record("hosts.lan_start_ms", start(&lan_of(binary)));
            }
            record("hosts.failover_ms", failover(&lan_of(binary)));
        }
    }
    for ((row, binary), mut times) in rows {
        times.sort_unstable();
        let [min, median, max] =
            [0, times.len() / 2, times.len() - 1].map(|i| times[i].as_millis());
        println!("{row:<20} median {median:>5}  min {min:>5}  max {max:>5}  {binary}");
    }
}

fn supports_lan(binary: &str) -> bool {
    let help = Command::new(binary).args(["up", "--help"]).output();
    let help = help.unwrap_or_else(|error| panic!("cannot run {binary}: {error}"));
    String::from_utf8_lossy(&help.stdout).contains("--lan")
}

fn lan_of(binary: &str) -> Lan {
    let mut lan = Lan::new(1_500).expect("network namespaces are available");
    for host in &mut lan.hosts {
        binary.clone_into(&mut host.program);
    }
    lan
}

/// Measures the time from starting three processes to the first acknowledged write.
fn start(lan: &Lan) -> Duration {
    let began = Instant::now();
    let _peers = lan.up_all("--lan --key-file secret --expect 3");
    write(&lan.hosts[0]);
    began.elapsed()
}

/// Measures the time from killing the leader to the next acknowledged write at a follower. The
/// peers join by ticket, which every release supports.
fn failover(lan: &Lan) -> Duration {
    let mut peers = lan.group_with("--listen 0.0.0.0:7000");
    lan.hosts.iter().for_each(write);
    // The followers connect to each other only after the leader has introduced them.
    pause(Duration::from_secs(1));
    let leads = |host: &Host| {
        let status = host.get("/v1/status");
        status["leader"] == status["peer"]
    };
    let leader = quorate_tests::eventually("a leader", || lan.hosts.iter().position(leads));
    let began = Instant::now();
    peers[leader].kill();
    write(&lan.hosts[(leader + 1) % 3]);
    began.elapsed()
}

/// Retries a write every millisecond, which is finer than the tests' polling.
fn write(host: &Host) {
    let (request, deadline) = (Request::put("/v1/kv/key", "v"), Instant::now() + PATIENCE);
    while host.send(&request).is_none_or(|it| it.status != 200) {
        assert!(Instant::now() < deadline, "no write was acknowledged");
        pause(Duration::from_millis(1));
    }
}
