//! The cost of a catch-up by differences, for values so small that finding a change matters.

use std::iter;

use anyhow::ensure;
use fastrand::Rng;

use crate::{
    bottleneck::Shape,
    group::{Group, Peer, Storage},
    link::Link,
    options::Options,
    state::{self, LAST_KEY, State, random_bytes},
    table::Line,
};

const MEMBERS: usize = 3;
const KEYS: usize = 200_000;
pub(super) const VALUE_BYTES: usize = 100;
const SHAPE: Shape = Shape::clean(100_000, 20);

/// One key in this many changes, so every leaf has changes.
const KEYS_PER_CHANGE: usize = 10;

/// The absent peer misses the bytes of two states, which is more than the log keeps.
const MISSED_OVERWRITES: usize = 2 * KEYS_PER_CHANGE;

/// Compares the bytes of a catch-up with those of the entries that change the same keys once.
pub(super) fn measure(options: &Options) -> anyhow::Result<Line> {
    let state = State::random_values(options.scaled(KEYS), VALUE_BYTES);
    let link = Link::new(options.shape(SHAPE))?;
    let hosts = iter::repeat_n(&link.near, options.members(MEMBERS));
    let group = Group::start(options.quorate().on_wan(), Storage::Disk, hosts)?;
    group.load(&state)?;
    let term = group.term()?;
    let joiner = group.start_joiner(&link.far)?;
    wait_for_writes(&group, &joiner, "joined")?;

    let mut random = Rng::with_seed(1);
    let mut keys = Vec::from_iter((0..state.keys()).map(state::key));
    random.shuffle(&mut keys);
    keys.truncate(state.keys() / KEYS_PER_CHANGE);

    let before = link.delivered()?.total();
    overwrite(&group, &keys, &mut random)?;
    wait_for_writes(&group, &joiner, "followed")?;
    let entries = link.delivered()?.total() - before;

    joiner.0.kill();
    for _ in 0..MISSED_OVERWRITES {
        overwrite(&group, &keys, &mut random)?;
    }
    let before = link.delivered()?.total();
    joiner.0.restart()?;
    wait_for_writes(&group, &joiner, "returned")?;
    let difference = link.delivered()?.total() - before;
    ensure!(
        difference < entries * MISSED_OVERWRITES as u64 / 2,
        "the peer replayed the log, so no difference was measured"
    );

    Ok(Line {
        what: format!(
            "Bytes of a catch-up after {} of {} values of {VALUE_BYTES} bytes changed, relative \
             to their entries",
            keys.len(),
            state.keys()
        ),
        quorate: format!(
            "{:.2} ({:.2} MB against {:.2} MB)",
            difference as f64 / entries as f64,
            difference as f64 / 1e6,
            entries as f64 / 1e6
        ),
        etcd: None,
        target: "none",
        elections: group.term()? - term,
    })
}

pub(super) fn overwrite(group: &Group, keys: &[String], random: &mut Rng) -> anyhow::Result<()> {
    let values = Vec::from_iter(keys.iter().map(|_| random_bytes(random, VALUE_BYTES)));
    group.import(iter::zip(keys, &values).map(|(key, value)| (key.clone(), &value[..])))
}

/// Waits until `joiner` has applied every earlier write. Each call needs a new `marker`.
pub(super) fn wait_for_writes(group: &Group, joiner: &Peer, marker: &str) -> anyhow::Result<()> {
    group.put(LAST_KEY, marker.as_bytes())?;
    let has_marker = || joiner.read_local(LAST_KEY).as_deref() == Some(marker.as_bytes());
    joiner.0.wait_for("last write", has_marker)
}
