//! The CPU time and the disk writes of a member that returns after it has missed some writes.

use std::time::Duration;

use anyhow::ensure;
use fastrand::Rng;

use super::difference::{VALUE_BYTES, overwrite, wait_for_writes};
use crate::{
    group::{Group, Peer, Storage},
    lan::Lan,
    options::Options,
    state::{self, State},
    table::Line,
    wait,
};

const MEMBERS: usize = 3;
const KEYS: usize = 2_000_000;

/// The missed writes have 12 MB of keys and values, which is more than a log keeps in memory.
const MISSED_WRITES: usize = 111_000;

/// The time for which a current peer may still hash its state or write a checkpoint.
const BACKGROUND_WORK: Duration = Duration::from_secs(5);

/// Restarts a follower twice, first without and then with missed writes.
pub(super) fn measure(options: &Options) -> anyhow::Result<Vec<Line>> {
    let state = State::random_values(options.scaled(KEYS), VALUE_BYTES);
    let lan = Lan::new(options.members(MEMBERS).max(MEMBERS))?;
    let group = Group::start(options.quorate().on_wan(), Storage::Disk, &lan.hosts)?;
    group.import(state.entries())?;
    group.flush()?;
    wait::pause(BACKGROUND_WORK)?;
    ensure!(group.is_led_by_first_member()?, "the leader has changed");
    let term = group.term()?;
    let follower = &group.members()[1];

    follower.0.kill();
    let plain = restart(&group, follower, "restarted")?;

    follower.0.kill();
    let mut random = Rng::with_seed(1);
    let draw = |_| state::key(random.usize(..state.keys()));
    let keys = Vec::from_iter((0..MISSED_WRITES).map(draw));
    overwrite(&group, &keys, &mut random)?;
    let late = restart(&group, follower, "returned")?;

    let missed = keys
        .iter()
        .map(|key| key.len() + VALUE_BYTES)
        .sum::<usize>() as f64
        / 1e6;
    let written = follower.0.written_bytes()? as f64 / 1e6;
    let elections = group.term()? - term;
    Ok(vec![
        Line {
            what: format!(
                "CPU seconds beyond a plain restart, after {missed:.0} MB of scattered writes to \
                 {} keys were missed",
                state.keys()
            ),
            quorate: format!("{:.2} ({late:.2} against {plain:.2})", late - plain),
            etcd: None,
            target: "at most 0.3 of release 0.1.4",
            elections,
        },
        Line {
            what: "Bytes that this follower writes to its disk, per missed byte".to_owned(),
            quorate: format!("{:.2} ({written:.0} MB)", written / missed),
            etcd: None,
            target: "at most 3",
            elections,
        },
    ])
}

/// Starts a killed follower, and returns its CPU seconds once it is current and idle.
fn restart(group: &Group, follower: &Peer, marker: &str) -> anyhow::Result<f64> {
    follower.0.restart()?;
    wait_for_writes(group, follower, marker)?;
    wait::pause(BACKGROUND_WORK)?;
    follower.0.cpu_seconds()
}
