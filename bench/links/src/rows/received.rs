//! The bytes that a joiner receives through a limited downlink, with a host for every peer.

use std::time::Instant;

use crate::{
    group::{Group, Storage},
    lan::Lan,
    options::Options,
    state::State,
    table::{Line, figure},
};

const ZSTD_LEVEL: i32 = 3;

/// The reference compresses blocks of this size separately, as a transfer in chunks must.
const ZSTD_BLOCK: usize = 1 << 20;

pub(super) fn copies(options: &Options, members: usize) -> anyhow::Result<Line> {
    let (state, mbit) = (State::random(options.scaled(8_000)), 4);
    let join = Join::run(options, &state, members, mbit)?;
    let copies = figure(state.copies(join.received), join.is_finished);
    Ok(Line {
        what: format!(
            "Copies of {} MB received from {members} members at {mbit} Mbit/s",
            state.megabytes()
        ),
        quorate: format!("{copies} ({:.1} s)", join.seconds),
        etcd: None,
        target: "at most 1.2",
        elections: join.elections,
    })
}

pub(super) fn json(options: &Options) -> anyhow::Result<Line> {
    let (state, mbit) = (State::orders(options.scaled(20_000)), 20);
    let compressed = compressed_bytes(&state)? as f64;
    let join = Join::run(options, &state, 3, mbit)?;
    let received = join.received as f64;
    Ok(Line {
        what: format!(
            "Bytes received for {:.1} MB of JSON at {mbit} Mbit/s, relative to zstd",
            state.megabytes()
        ),
        quorate: format!(
            "{} ({:.2} MB against {:.2} MB)",
            figure(received / compressed, join.is_finished),
            received / 1e6,
            compressed / 1e6
        ),
        etcd: None,
        target: "at most 2",
        elections: join.elections,
    })
}

struct Join {
    seconds: f64,
    is_finished: bool,
    received: u64,
    elections: u64,
}

impl Join {
    fn run(options: &Options, state: &State, members: usize, mbit: u32) -> anyhow::Result<Self> {
        let lan = Lan::new(members + 1)?;
        let group = Group::start(options.quorate(), Storage::Memory, &lan.hosts[..members])?;
        group.load(state)?;
        lan.limit_downlink(members, mbit)?;
        let host = &lan.hosts[members];
        let (term, before, began) = (group.term()?, host.traffic()?, Instant::now());
        let joiner = group.start_joiner(host)?;
        let is_finished = joiner.catches_up(began)?;
        Ok(Self {
            seconds: began.elapsed().as_secs_f64(),
            is_finished,
            received: host.traffic()?.received - before.received,
            elections: group.term()? - term,
        })
    }
}

fn compressed_bytes(state: &State) -> anyhow::Result<usize> {
    let mut plain = Vec::new();
    for (key, value) in state.entries() {
        plain.extend_from_slice(key.as_bytes());
        plain.extend_from_slice(value);
    }
    let size = |block| Ok(zstd::bulk::compress(block, ZSTD_LEVEL)?.len());
    plain.chunks(ZSTD_BLOCK).map(size).sum()
}
