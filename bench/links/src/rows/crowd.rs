//! Staggered joiners, relative to a single one. Every peer has a host with the same uplink, so
//! the crowd is fast only if the joiners serve each other.

use std::time::{Duration, Instant};

use crate::{
    group::{Group, Storage},
    lan::Lan,
    namespace::Host,
    options::Options,
    state::State,
    table::{Line, figure},
    wait,
};

const MEMBERS: usize = 3;
const JOINERS: usize = 12;
const KEYS: usize = 20_000;
const UPLINK_MBIT: u32 = 20;

/// The time between the starts of two joiners.
const GAP: Duration = Duration::from_millis(250);

pub(super) fn measure(options: &Options) -> anyhow::Result<Vec<Line>> {
    let state = State::random(options.scaled(KEYS));
    let lan = Lan::new(MEMBERS + 1 + JOINERS)?;
    let (members, others) = lan.hosts.split_at(MEMBERS);
    let group = Group::start(options.quorate(), Storage::Memory, members)?;
    group.load(&state)?;
    lan.limit_uplinks(UPLINK_MBIT)?;

    let (term, began) = (group.term()?, Instant::now());
    let single = group.start_joiner(&others[0])?;
    single.must_catch_up(began)?;
    let alone = began.elapsed().as_secs_f64();
    single.leave()?;

    let (before, began, mut joiners) = (sent_by(members)?, Instant::now(), Vec::new());
    for (nth, host) in (0..).zip(&others[1..]) {
        wait::pause_until(began + GAP * nth)?;
        joiners.push(group.start_joiner(host)?);
    }
    let mut is_finished = true;
    for joiner in &joiners {
        is_finished &= joiner.catches_up(began)?;
    }
    let together = began.elapsed().as_secs_f64();
    let copies = state.copies(sent_by(members)? - before);
    let elections = group.term()? - term;

    let time = Line {
        what: format!(
            "Time of {JOINERS} joiners, {GAP:?} apart, relative to one; {} MB, \
             uplinks of {UPLINK_MBIT} Mbit/s",
            state.megabytes()
        ),
        quorate: format!(
            "{} ({together:.1} s against {alone:.1} s)",
            figure(together / alone, is_finished)
        ),
        etcd: None,
        target: "at most 5",
        elections,
    };
    let sent = Line {
        what: format!("Copies that the {MEMBERS} members send to that crowd"),
        quorate: figure(copies, is_finished),
        etcd: None,
        target: "at most 4",
        elections,
    };
    Ok(vec![time, sent])
}

fn sent_by(hosts: &[Host]) -> anyhow::Result<u64> {
    hosts.iter().map(|host| Ok(host.traffic()?.sent)).sum()
}
