//! The syncs and the written bytes of a new reader, from its start to its first read.

use std::{fs, path::Path};

use anyhow::{Context as _, ensure};

use crate::{
    Count,
    peer::{Peer, key},
};

const KEYS: usize = 200_000;

const WRAPPER: &str =
    "strace --daemonize --follow-forks --seccomp-bpf --output=syncs --trace=fsync,fdatasync";

pub(crate) fn measure(binary: &Path) -> anyhow::Result<[Count; 2]> {
    let voter = Peer::start(&[], binary, &["--bootstrap=alone"])?;
    // The log must be larger than the state, or the joiner would replay it.
    for _ in 0..2 {
        voter.load(KEYS)?;
    }
    let wrapper = Vec::from_iter(WRAPPER.split_whitespace());
    let joiner = Peer::start(&wrapper, binary, &["--reader", "--peer", voter.ticket()])?;
    joiner.wait_for(&format!("/v1/kv/{}", key(KEYS - 1)))?;
    let trace = fs::read_to_string(joiner.file("syncs"))?;
    let io = fs::read_to_string(format!("/proc/{}/io", joiner.id()))?;
    let written = io.lines().find_map(|line| line.strip_prefix("wchar: "));
    let written: f64 = written.context("the kernel counts no writes")?.parse()?;
    let report = joiner.connect().send("GET", "/v1/catch-up", "")?;
    let report: serde_json::Value = serde_json::from_str(&report)?;
    ensure!(
        report["catch_up"].is_object(),
        "the joiner has restored no snapshot"
    );
    Ok([
        Count {
            name: "Syncs of a join".to_owned(),
            value: trace.matches("sync(").count() as f64,
        },
        Count {
            name: "Written MB of a join".to_owned(),
            value: written / 1e6,
        },
    ])
}
