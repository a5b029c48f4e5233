//! The replacement of a slow or dead leader, and the lack of one under overload.

use std::{
    hint,
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, ensure};

use crate::{
    group::{Group, Peer, Storage},
    lan::Lan,
    limits::{SETTLE, SETUP},
    options::Options,
    state::random_bytes,
    table::{Line, figure},
    wait,
};

const VALUE_BYTES: usize = 10_000;

/// Five writes a second, to two followers, need 800 kbit/s.
const WRITE_INTERVAL: Duration = Duration::from_millis(200);
const THIN_KBIT: u32 = 500;
const THIN_WRITES: u32 = 225;

/// The longest write that counts as unaffected.
const PROMPT: Duration = Duration::from_secs(1);

const SLOW_SYNC: Duration = Duration::from_secs(2);
const KILLS: usize = 21;

const OVERLOAD_SECONDS: usize = 600;
const OVERLOAD_MEMBERS: usize = 6;
const OVERLOAD_WRITERS: usize = 192;

pub(super) fn thin_leader(options: &Options) -> anyhow::Result<Line> {
    let lan = Lan::new(3)?;
    let group = Group::start(options.quorate(), Storage::Disk, &lan.hosts)?;
    let (term, leader) = (group.term()?, healthy_leader(&group)?);
    let follower = &group.members()[(leader + 1) % 3];
    let value = random_value();
    lan.limit_uplink_kbit(leader, THIN_KBIT)?;

    let began = Instant::now();
    let end_if_affected = || {
        let sent_at = Instant::now();
        let has_failed = follower.put("key", &value).is_err();
        (has_failed || sent_at.elapsed() > PROMPT).then(|| began.elapsed())
    };
    let affected = thread::scope(|scope| {
        let mut writes = Vec::new();
        for nth in 0..THIN_WRITES {
            wait::pause_until(began + WRITE_INTERVAL * nth)?;
            writes.push(scope.spawn(end_if_affected));
        }
        let ends = writes.into_iter().map(|write| write.join());
        let ends = ends.filter_map(|end| end.expect("a write does not panic"));
        anyhow::Ok(ends.max().unwrap_or_default())
    })?;
    let elections = group.term()? - term;
    // An early election can replace the leader before any write is slow.
    ensure!(
        !affected.is_zero() || elections > 0,
        "the thin link has had no effect"
    );
    let is_finished = affected < WRITE_INTERVAL * THIN_WRITES;
    Ok(Line {
        what: format!("Seconds of slow writes once the leader has {THIN_KBIT} kbit/s"),
        quorate: figure(affected.as_secs_f64(), is_finished),
        etcd: None,
        target: "at most 10; 30 with wan",
        elections,
    })
}

pub(super) fn slow_voter(options: &Options) -> anyhow::Result<Line> {
    let lan = Lan::new(3)?;
    let group = Group::start(options.quorate(), Storage::Disk, &lan.hosts)?;
    let (term, leader) = (group.term()?, healthy_leader(&group)?);
    let [leader, slow, healthy] = [0, 1, 2].map(|nth| &group.members()[(leader + nth) % 3]);
    let quorate = slow.0.with_slow_syncs(SLOW_SYNC, || {
        leader.0.kill();
        let began = Instant::now();
        let is_finished = wait::until(began + SETUP, || Ok(healthy.put("key", b"").is_ok()))?;
        Ok(figure(began.elapsed().as_secs_f64(), is_finished))
    })?;
    leader.0.restart()?;
    Ok(Line {
        what: format!("Seconds of a failover that needs a voter whose syncs take {SLOW_SYNC:?}"),
        quorate,
        etcd: None,
        target: "at most 20",
        elections: group.term()? - term,
    })
}

pub(super) fn failover(options: &Options) -> anyhow::Result<Line> {
    let lan = Lan::new(3)?;
    let group = Group::start(options.quorate(), Storage::Disk, &lan.hosts)?;
    let (term, mut times) = (group.term()?, Vec::new());
    for _ in 0..options.scaled(KILLS) {
        let leader = healthy_leader(&group)?;
        let [leader, follower] = [0, 1].map(|nth| &group.members()[(leader + nth) % 3]);
        let write = || wait::retry("write", || follower.put("key", b""));
        write()?;
        let began = Instant::now();
        leader.0.kill();
        write()?;
        times.push(began.elapsed());
        leader.0.restart()?;
    }
    times.sort();
    Ok(Line {
        what: "Milliseconds from `kill -9` of the leader to the next write, as the median".into(),
        quorate: times[times.len() / 2].as_millis().to_string(),
        etcd: None,
        target: "0.7 of release 0.1.4",
        elections: group.term()? - term,
    })
}

pub(super) fn overload(options: &Options) -> anyhow::Result<Line> {
    let lan = Lan::new(options.members(OVERLOAD_MEMBERS))?;
    let group = Group::start(options.quorate(), Storage::Disk, &lan.hosts)?;
    healthy_leader(&group)?;
    let (term, value, written) = (group.term()?, random_value(), AtomicUsize::new(0));
    let seconds = options.scaled(OVERLOAD_SECONDS);
    let end = Instant::now() + Duration::from_secs(seconds as u64);
    let goes_on = || Instant::now() < end && !wait::is_interrupted();
    let write = |member: &Peer, key: String| {
        while goes_on() {
            written.fetch_add(member.put(&key, &value).is_ok().into(), Relaxed);
        }
    };
    let cores = thread::available_parallelism()?.get();
    let (mut leaders, mut voter_sets) = (Vec::new(), Vec::new());
    thread::scope(|scope| {
        for (nth, member) in (0..OVERLOAD_WRITERS).zip(group.members().iter().cycle()) {
            scope.spawn(move || write(member, nth.to_string()));
        }
        for _ in 0..cores {
            scope.spawn(|| {
                while goes_on() {
                    hint::spin_loop();
                }
            });
        }
        while goes_on() {
            if let Ok(status) = group.members()[0].status() {
                leaders.extend(status["leader"].as_str().map(str::to_owned));
                voter_sets.push(status["voters"].clone());
            }
            wait::pause(WRITE_INTERVAL)?;
        }
        anyhow::Ok(())
    })?;
    ensure!(!leaders.is_empty(), "no status has named a leader");
    leaders.dedup();
    voter_sets.dedup();
    Ok(Line {
        what: format!("Changes of the leader; of the voters, in {seconds} s of overload"),
        quorate: format!(
            "{}; {} ({} writes a second)",
            leaders.len() - 1,
            voter_sets.len() - 1,
            written.into_inner() / seconds
        ),
        etcd: None,
        target: "at most those of release 0.1.4",
        elections: group.term()? - term,
    })
}

/// Waits until the group can spare a voter, and returns the leader's position among the members.
fn healthy_leader(group: &Group) -> anyhow::Result<usize> {
    for member in group.members() {
        member.0.wait_for("spare voter", || member.has_spare())?;
    }
    wait::pause(SETTLE)?;
    let leads = |peer: &Peer| peer.status().is_ok_and(|status| status["role"] == "leader");
    wait::retry("find the leader", || {
        group.members().iter().position(leads).context("none leads")
    })
}

fn random_value() -> Vec<u8> {
    random_bytes(&mut fastrand::Rng::with_seed(1), VALUE_BYTES)
}
