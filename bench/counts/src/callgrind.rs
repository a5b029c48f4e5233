//! Profiles of a peer's main thread, which serves HTTP, runs consensus and applies commands.
//!
//! The other threads write the log and checkpoints. Their work follows timers, so it varies.

use std::{fs, path::Path, process::Command};

use anyhow::{Context as _, ensure};

use crate::peer::Peer;

/// Releases up to 0.1.4 crash under valgrind unless their calls of `prctl` fail.
const WRAPPER: &str = "strace --daemonize --follow-forks --seccomp-bpf --output=/dev/null \
    --trace=prctl --inject=prctl:error=EINVAL \
    valgrind --tool=callgrind --trace-children=yes --fair-sched=yes --separate-threads=yes \
    --compress-strings=no --compress-pos=no --callgrind-out-file=profile";

/// The functions that apply commands, and that prepare the state for a read.
const STATE: [&str; 2] = ["::StateHost::step", "::Replica::tree"];

pub(crate) struct Profiler {
    pub(crate) peer: Peer,
    dumps: usize,
}

#[derive(Default, PartialEq, Debug)]
pub(crate) struct Totals {
    pub(crate) instructions: u64,
    pub(crate) state_instructions: u64,
    pub(crate) allocations: u64,
}

impl Profiler {
    /// Starts a lone voter.
    pub(crate) fn start(binary: &Path) -> anyhow::Result<Self> {
        let wrapper = Vec::from_iter(WRAPPER.split_whitespace());
        let peer = Peer::start(&wrapper, binary, &["--bootstrap=alone"])?;
        Ok(Self { peer, dumps: 0 })
    }

    /// Returns the profile since the previous call.
    pub(crate) fn dump(&mut self) -> anyhow::Result<String> {
        // vgdb finds the process by variables that the peer does not have.
        let mut command = Command::new("vgdb");
        for name in ["TMPDIR", "USER", "LOGNAME", "HOST", "HOSTNAME"] {
            command.env_remove(name);
        }
        command.arg(format!("--pid={}", self.peer.id()));
        // strace is the tracer, so vgdb cannot wake the peer, and waits for one of its timers.
        command.args(["--max-invoke-ms=0", "dump"]);
        let output = command.output().context("cannot start vgdb")?;
        let errors = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "vgdb has failed: {errors}");
        self.dumps += 1;
        let file = self.peer.file(&format!("profile.{}-01", self.dumps));
        Ok(fs::read_to_string(file)?)
    }
}

impl Totals {
    /// Sums a profile. A line of costs belongs to the call before it, or else to the function.
    pub(crate) fn of(profile: &str) -> anyhow::Result<Self> {
        let mut totals = Self::default();
        let (mut caller, mut callee, mut calls) = ("", "", None);
        for line in profile.lines() {
            if let Some(name) = line.strip_prefix("fn=") {
                caller = name;
            } else if let Some(name) = line.strip_prefix("cfn=") {
                callee = name;
            } else if let Some(rest) = line.strip_prefix("calls=") {
                calls = Some(rest.split(' ').next().unwrap_or_default().parse::<u64>()?);
            } else if line.starts_with(|first: char| first.is_ascii_digit()) {
                let cost: u64 = line.split(' ').nth(1).unwrap_or("0").parse()?;
                match calls.take() {
                    None => totals.instructions += cost,
                    Some(count) if is_allocation(caller, callee) => totals.allocations += count,
                    Some(_) if enters_state(caller, callee) => totals.state_instructions += cost,
                    Some(_) => {}
                }
            }
        }
        Ok(totals)
    }
}

fn is_allocation(caller: &str, callee: &str) -> bool {
    callee.starts_with("mi_")
        && callee.contains("alloc")
        && !caller.trim_start_matches('_').starts_with("mi_")
}

/// Rust's two manglings name a method `<a::Type>::method` and `a::Type::method`. The first also
/// lists generic arguments, so only the start of a name says which crate the function belongs to.
fn enters_state(caller: &str, callee: &str) -> bool {
    let callee = callee.replace(">::", "::");
    let is_inside = caller
        .trim_start_matches('<')
        .starts_with("quorate_state::");
    STATE.iter().any(|name| callee.ends_with(name)) && !is_inside
}
