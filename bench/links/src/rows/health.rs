//! The reaction to a stuck member, and the lack of one to bursts of writes.

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};

use crate::{
    group::{Group, Peer, Storage},
    lan::Lan,
    limits::SETUP,
    options::Options,
    state::State,
    table::{Line, figure},
    wait,
    writer::Writer,
};

const READERS: usize = 6;
const MEMBERS: usize = 35;
const BURST_KEYS: usize = 2_000;

/// A peer keeps a small state going on a full disk, so the state must outgrow the peer's reserve.
const GROWING_KEYS: usize = 20_000;

/// The bytes written per second: four times the rate of a thin link.
const RATE: usize = 500_000;
const THIN_MBIT: u32 = 1;

/// The pause after the last join, in which the voters and the tree settle.
const REST: Duration = Duration::from_secs(10);

/// The time for which all readers must be current until a fault counts as overcome.
const STEADY: Duration = Duration::from_secs(15);

const BURSTS: usize = 60;
const BURST_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Clone, Copy)]
enum Fault {
    FullDisk,
    ThinDownlink,
    ThinUplink,
}

pub(super) fn stuck_parent(options: &Options) -> anyhow::Result<Vec<Line>> {
    let faults = [
        (Fault::FullDisk, "a full disk"),
        (Fault::ThinDownlink, "a thin downlink"),
        (Fault::ThinUplink, "a thin uplink"),
    ];
    let measure = |(fault, name)| held_back(options, fault, name);
    faults.into_iter().map(measure).collect()
}

fn held_back(options: &Options, fault: Fault, name: &str) -> anyhow::Result<Line> {
    let lan = Lan::new(1 + READERS)?;
    let group = Group::start(options.quorate(), Storage::Volume, &lan.hosts[..1])?;
    let readers = lan.hosts[1..].iter().map(|host| group.start_joiner(host));
    let mut readers: Vec<_> = readers.collect::<Result<_, _>>()?;
    wait::pause(REST)?;
    let (term, parents) = (group.term()?, group.parents()?);
    let root = parents.iter().find(|(_, parent)| parent.is_none());
    let (root, _) = root.context("the leader feeds no reader")?;
    let is_root = |reader: &Peer| reader.status().is_ok_and(|status| status["peer"] == **root);
    let index = readers.iter().position(is_root).context("no such reader")?;
    let parent = readers.remove(index);

    let quorate = Writer::during(&group, &State::random(GROWING_KEYS), RATE, |writer| {
        wait::pause(Duration::from_secs(2))?;
        let began = match fault {
            Fault::FullDisk => stop_storing(&parent).map(|last| last.stored_at),
            Fault::ThinDownlink => lan
                .limit_downlink(index + 1, THIN_MBIT)
                .map(|()| Instant::now()),
            Fault::ThinUplink => lan
                .limit_uplink(index + 1, THIN_MBIT)
                .map(|()| Instant::now()),
        }?;
        let mut stale_at = began;
        let is_finished = wait::until(began + SETUP, || {
            for reader in &readers {
                if !writer.has_reached(reader)? {
                    stale_at = Instant::now();
                }
            }
            Ok(stale_at.elapsed() > STEADY)
        })?;
        Ok(figure((stale_at - began).as_secs_f64(), is_finished))
    })?;
    Ok(Line {
        what: format!("Seconds until five readers below a parent with {name} stay current"),
        quorate,
        etcd: None,
        target: "at most 5; 15 with wan",
        elections: group.term()? - term,
    })
}

pub(super) fn stuck_voter(options: &Options) -> anyhow::Result<Line> {
    let lan = Lan::new(3)?;
    let group = Group::start(options.quorate(), Storage::Volume, &lan.hosts)?;
    let (witness, victim) = (&group.members()[1], &group.members()[2]);
    let has_spare = || witness.has_spare();
    witness.0.wait_for("spare voter", has_spare)?;
    let term = group.term()?;
    let quorate = Writer::during(&group, &State::random(GROWING_KEYS), RATE, |_| {
        let mut last = stop_storing(victim)?;
        let is_finished = wait::until(last.stored_at + SETUP, || {
            last.update(victim)?;
            Ok(witness.status()?["tolerated_failures"] == 0 && !has_spare())
        })?;
        Ok(figure(last.stored_at.elapsed().as_secs_f64(), is_finished))
    })?;
    Ok(Line {
        what: "Seconds until a follower's status and probe report a voter with a full disk".into(),
        quorate,
        etcd: None,
        target: "at most 5",
        elections: group.term()? - term,
    })
}

pub(super) fn idle_disk(options: &Options) -> anyhow::Result<Line> {
    let lan = Lan::new(3)?;
    let group = Group::start(options.quorate(), Storage::Volume, &lan.hosts)?;
    let (witness, victim) = (&group.members()[1], &group.members()[2]);
    witness.0.wait_for("spare voter", || witness.has_spare())?;
    let term = group.term()?;
    // A peer tests its disk only after a time without writes, so this is the slowest case.
    group.flush()?;
    victim.fill_volume()?;
    let began = Instant::now();
    let is_finished = wait::until(began + SETUP, || Ok(!witness.has_spare()))?;
    Ok(Line {
        what: "Seconds until a follower's probe reports an idle voter with a full disk".into(),
        quorate: figure(began.elapsed().as_secs_f64(), is_finished),
        etcd: None,
        target: "at most 10",
        elections: group.term()? - term,
    })
}

/// The end of a peer's log. A peer with a full disk may free some space, and store entries again.
struct LastEntry {
    index: Option<u64>,
    stored_at: Instant,
}

impl LastEntry {
    fn update(&mut self, peer: &Peer) -> anyhow::Result<()> {
        let index = peer.status()?["last"].as_u64();
        if index != self.index {
            self.index = index;
            self.stored_at = Instant::now();
        }
        Ok(())
    }
}

/// Fills the volume of `peer`, and waits until its log has not grown for a second.
fn stop_storing(peer: &Peer) -> anyhow::Result<LastEntry> {
    peer.fill_volume()?;
    let mut last = LastEntry {
        index: None,
        stored_at: Instant::now(),
    };
    let has_stopped = wait::until(last.stored_at + SETUP, || {
        last.update(peer)?;
        Ok(last.stored_at.elapsed() > Duration::from_secs(1))
    })?;
    ensure!(has_stopped, "the peer still stores entries after {SETUP:?}");
    Ok(last)
}

pub(super) fn bursts(options: &Options) -> anyhow::Result<Line> {
    let lan = Lan::new(MEMBERS)?;
    let mut group = Group::start(options.quorate().on_wan(), Storage::Memory, &lan.hosts[..1])?;
    // Without zones, the leader would never swap a voter.
    for (host, zone) in lan.hosts[1..].iter().zip(["a", "b", "c"].iter().cycle()) {
        group.add_in_zone(host, zone)?;
    }
    wait::pause(REST * 6)?;
    let (term, state, bursts) = (
        group.term()?,
        State::random(BURST_KEYS),
        options.scaled(BURSTS),
    );
    let (mut before, mut changes) = (group.parents()?, 0);
    for _ in 0..bursts {
        let end = Instant::now() + BURST_INTERVAL;
        group.import(state.entries())?;
        while Instant::now() < end {
            // A swap shows as a new learner.
            let after = group.parents()?;
            let has_moved = |learner: &&String| before.get(*learner) != after.get(*learner);
            changes += after.keys().filter(has_moved).count();
            before = after;
            wait::pause(Duration::from_millis(500))?;
        }
    }
    Ok(Line {
        what: format!(
            "Swaps and changes of parent among {MEMBERS} members, in {bursts} bursts of {} MB",
            state.megabytes()
        ),
        quorate: changes.to_string(),
        etcd: None,
        target: "0",
        elections: group.term()? - term,
    })
}
