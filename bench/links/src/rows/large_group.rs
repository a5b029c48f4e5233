//! The costs of a large group: its traffic, the effect of readers on writes, and its start.

use std::{
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context as _, ensure};
use tempfile::TempDir;

use crate::{
    group::{Group, Peer, Storage},
    lan::Lan,
    limits::SETUP,
    namespace::{Host, Traffic},
    options::Options,
    server::Server,
    state::{LAST_KEY, random_bytes},
    table::{Line, figure},
    wait,
};

const MEMBERS: usize = 35;
const VOTERS: usize = 3;
const READERS: usize = 8;
const UPLINK_MBIT: u32 = 8;
const LOCAL_PEERS: usize = 100;

const WRITES: usize = 250;
const WRITE_BYTES: usize = 16_000;

/// The pause after the last join, in which links close and the replication tree forms.
const REST: Duration = Duration::from_secs(10);
const IDLE: Duration = Duration::from_secs(20);
const WRITING: Duration = Duration::from_secs(8);
const DAY: Duration = Duration::from_hours(24);

pub(super) fn traffic(options: &Options) -> anyhow::Result<Vec<Line>> {
    let lan = Lan::new(MEMBERS)?;
    let group = Group::start(options.quorate().on_wan(), Storage::Memory, &lan.hosts)?;
    wait::pause(REST)?;
    let term = group.term()?;

    let idle = traffic_during(&lan.hosts, || wait::pause(IDLE))?;
    let mut idle = Vec::from_iter(idle.iter().map(|it| it.sent + it.received));
    idle.sort_unstable();
    let daily = |nth: usize| idle[nth] as f64 / 1e6 * DAY.div_duration_f64(IDLE);

    let busy = traffic_during(&lan.hosts, || {
        let mut random = fastrand::Rng::with_seed(1);
        for key in 0..WRITES {
            group.put(&format!("k{key}"), &random_bytes(&mut random, WRITE_BYTES))?;
        }
        group.flush()
    })?;
    let busiest = busy.iter().map(|it| it.sent).max().unwrap_or_default();
    let elections = group.term()? - term;

    let idle = Line {
        what: format!("MB a day, both ways, of the median of {MEMBERS} idle members"),
        quorate: format!(
            "{:.0} (the busiest: {:.0})",
            daily(MEMBERS / 2),
            daily(MEMBERS - 1)
        ),
        etcd: None,
        target: "at most 50",
        elections,
    };
    let written = Line {
        what: "Bytes that the busiest of them sends per byte written, in values of 16 kB".into(),
        quorate: figure(busiest as f64 / (WRITES * WRITE_BYTES) as f64, true),
        etcd: None,
        target: "at most 7",
        elections,
    };
    Ok(vec![idle, written])
}

pub(super) fn readers(options: &Options) -> anyhow::Result<Line> {
    let lan = Lan::new(VOTERS + READERS)?;
    let (voters, others) = lan.hosts.split_at(VOTERS);
    let group = Group::start(options.quorate().on_wan(), Storage::Memory, voters)?;
    lan.limit_uplinks(UPLINK_MBIT)?;
    let (term, alone) = (group.term()?, write_rate(&group)?);

    let start = |host| group.start_joiner(host);
    let readers: Vec<_> = others.iter().map(start).collect::<Result<_, _>>()?;
    let have = |key| Ok(readers.iter().all(|it| it.read_local(key).is_some()));
    let have_joined = wait::until(Instant::now() + SETUP, || have("k"))?;
    ensure!(have_joined, "a reader did not join within {SETUP:?}");
    let (forming, formed) = (write_rate(&group)?, write_rate(&group)?);

    group.put(LAST_KEY, b"written")?;
    let began = Instant::now();
    let is_finished = wait::until(began + SETUP, || have(LAST_KEY))?;
    let lag = began.elapsed().as_secs_f64();
    Ok(Line {
        what: format!(
            "Write rate with {READERS} readers, relative to {VOTERS} voters alone; \
             uplinks of {UPLINK_MBIT} Mbit/s"
        ),
        quorate: format!(
            "{} ({:.2} in the first {WRITING:?}; readers {lag:.1} s behind)",
            figure(formed / alone, is_finished),
            forming / alone
        ),
        etcd: None,
        target: "at least 0.7",
        elections: group.term()? - term,
    })
}

/// Starts the peers as a user does: without tickets, so that they find each other on the machine.
pub(super) fn one_machine(options: &Options) -> anyhow::Result<Line> {
    let (host, program) = (Host::isolated()?, options.quorate().on_wan());
    let home = TempDir::with_prefix("bench-links-")?;
    let start = |number: usize, role: &[&str]| {
        let port = 7000 + u16::try_from(number)?;
        let mut arguments = vec![
            format!("HOME={}", home.path().display()),
            format!("XDG_RUNTIME_DIR={}", home.path().display()),
            program.path.display().to_string(),
            "up".to_owned(),
            format!("--http=127.0.0.1:{port}"),
        ];
        arguments.extend(role.iter().map(|word| (*word).to_owned()));
        arguments.extend_from_slice(&program.flags);
        Server::start(&host, port, Path::new("env"), &arguments).map(Peer)
    };
    let voters = (0..VOTERS).map(|number| start(number, &["--expect=3", "--data-dir=data"]));
    let voters: Vec<_> = voters.collect::<Result<_, _>>()?;
    wait::retry("write a key", || {
        let content = Some(("text/plain", &b"loaded"[..]));
        voters[0]
            .0
            .request("PUT", &format!("/v1/kv/{LAST_KEY}"), content)
    })?;
    let term = || voters[0].status()?["term"].as_u64().context("no term");

    let (first_term, began) = (term()?, Instant::now());
    let joiners = (VOTERS..LOCAL_PEERS).map(|number| start(number, &["--memory"]));
    let joiners: Vec<_> = joiners.collect::<Result<_, _>>()?;
    let mut is_finished = true;
    for joiner in &joiners {
        is_finished &= joiner.catches_up(began)?;
    }
    Ok(Line {
        what: format!(
            "Seconds until {} peers that join {VOTERS} at once on loopback all serve reads",
            joiners.len()
        ),
        quorate: figure(began.elapsed().as_secs_f64(), is_finished),
        etcd: None,
        target: "at most 45",
        elections: term()? - first_term,
    })
}

/// Overwrites one key for [`WRITING`], and returns the writes per second.
fn write_rate(group: &Group) -> anyhow::Result<f64> {
    let (mut random, began, mut writes) = (fastrand::Rng::with_seed(1), Instant::now(), 0);
    while began.elapsed() < WRITING {
        wait::pause(Duration::ZERO)?;
        group.put("k", &random_bytes(&mut random, WRITE_BYTES))?;
        writes += 1;
    }
    Ok(f64::from(writes) / began.elapsed().as_secs_f64())
}

fn traffic_during(
    hosts: &[Host],
    work: impl FnOnce() -> anyhow::Result<()>,
) -> anyhow::Result<Vec<Traffic>> {
    let before: Vec<_> = hosts.iter().map(Host::traffic).collect::<Result<_, _>>()?;
    work()?;
    let growth = |(host, before): (&Host, Traffic)| {
        let after = host.traffic()?;
        Ok(Traffic {
            received: after.received - before.received,
            sent: after.sent - before.sent,
        })
    };
    hosts.iter().zip(before).map(growth).collect()
}
