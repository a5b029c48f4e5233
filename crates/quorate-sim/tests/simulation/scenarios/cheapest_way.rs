//! A return costs at most 1.5 times the cheaper of a replay and a snapshot, in time and in bytes on
//! the slowest link, plus 1 MiB and a dozen round trips.
//!
//! Each draw runs three times: as the leader chooses, and with each way forced. A fault that makes
//! both ways dear would pass that comparison, so the bytes are also compared with what the draw has
//! written. In some draws, writes go on during the return, and the slack then takes as long as it
//! does at the remaining rate.
//!
//! `QUORATE_DRAWS=FIRST..END` selects other draws, and `--nocapture` shows the ratios.

#![allow(
    clippy::print_stdout,
    reason = "the ratios are the result of a long run"
)]

use std::{collections::VecDeque, ops::Range, time::Duration};

use quorate_core::{
    Bootstrap, CheckpointPolicy, GroupProfile, PeerId, Purpose, Random, unstable::Way,
};
use quorate_sim::{Action, DurationRange, Storage, World};
use quorate_state::limits::CHECKPOINT_RETRY;

use crate::{
    cluster::{assert_no_violation, settle, wait, world, write},
    scaled, thorough,
};

const SLACK_BYTES: f64 = (1 << 20) as f64;
const SLACK_ROUND_TRIPS: u32 = 12;
const FACTOR: f64 = 1.5;

/// The longest time that the simulated disk takes for a snapshot's checkpoint. It draws that time
/// whatever the size, so no choice can foresee it.
const CHECKPOINT_SECONDS: f64 = 0.3;

/// The bytes per second of a link that is not the slowest. Only a limited link counts its traffic.
const FAST: u64 = 1 << 30;

/// The factor by which a write is larger than its value, with its share of the packet headers.
const OVERHEAD: f64 = 1.1;

/// The bytes that are written at once. A burst takes as long as that many round trips.
const BATCH_BYTES: u32 = 1 << 20;

const PATIENCE: Duration = Duration::from_secs(5);

/// The interval at which writes are submitted during a return.
const STEP: Duration = Duration::from_millis(5);

/// Rare draws, in which a replay and a restore must spare a provider that has a thin uplink.
const THIN_PROVIDER: [u64; 6] = [121, 253, 271, 272, 627, 716];

/// A draw in which the only fast provider refuses one request, and must be asked again.
const REFUSING_PROVIDER: u64 = 426;

/// How the peer comes to be behind.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Cause {
    Crash,
    /// The peer leaves at its stop, so the group admits it again.
    Leave,
    /// The peer leads, and crashes with entries that no other has.
    LostLeadership,
    /// The peer stays connected, and the writes outrun its link.
    Burst,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum SlowLink {
    OwnDownlink,
    LeadersUplink,
    /// The uplink of the only other follower.
    ProvidersUplink,
}

#[derive(Clone, Copy, Debug)]
struct Draw {
    seed: u64,
    keys: u32,
    value: u32,
    /// The missed writes, which go round `written_keys` keys.
    writes: u32,
    written_keys: u32,
    cause: Cause,
    slow_link: SlowLink,
    /// Bytes per second.
    rate: u64,
    round_trip: Duration,
    /// The bytes of the log that a peer keeps in memory.
    tail: u64,
    /// The bytes of the log after which a checkpoint is due, and older entries are compacted.
    checkpoint_bytes: u64,
    /// The share of the slow link that further writes take during the return.
    load: f64,
}

/// What a return has cost.
#[derive(Clone, Copy, Debug)]
struct Cost {
    seconds: f64,
    bytes: f64,
}

type Measure = fn(&Cost) -> f64;

struct Rng(Random);

impl Rng {
    fn between(&mut self, low: u64, high: u64) -> u64 {
        self.0.between(Purpose::Run, low, high)
    }

    fn index(&mut self, len: usize) -> usize {
        self.0.draw(Purpose::Run) as usize % len
    }

    /// Draws a number whose order of magnitude is uniform.
    fn scaled(&mut self, low: u64, high: u64) -> u64 {
        let top = high >> self.index((high / low).ilog2() as usize + 1);
        self.between(low.max(top / 2), top)
    }
}

impl Draw {
    fn new(seed: u64) -> Self {
        use {Cause::*, SlowLink::*};
        let mut rng = Rng(Random::new(seed, PeerId([0; 32])));
        let value = rng.scaled(2_000, 40_000);
        let keys = rng.between(1_000_000, 10_000_000) / value;
        let gap = match rng.index(4) {
            0 => rng.scaled(40_000, 1_000_000),
            _ => rng.between(1_000_000, 10_000_000),
        };
        let writes = gap / value;
        let cause = [Crash, Leave, LostLeadership, Burst][rng.index(4)];
        let links = [OwnDownlink, OwnDownlink, LeadersUplink, ProvidersUplink];
        let slow_link = links[rng.index(links.len())];
        let mut draw = Self {
            seed,
            keys: keys as u32,
            value: value as u32,
            writes: writes as u32,
            written_keys: [rng.scaled(1, writes), rng.between(1, writes), writes][rng.index(3)]
                as u32,
            cause,
            slow_link: if cause == Burst {
                OwnDownlink
            } else {
                slow_link
            },
            rate: rng.scaled(125_000, if cause == Burst { 1_000_000 } else { 6_000_000 }),
            round_trip: Duration::from_micros(rng.scaled(500, 40_000)),
            tail: [256 << 10, 8 << 20][rng.index(2)],
            checkpoint_bytes: rng.between(3 << 20, 24 << 20),
            load: 0.0,
        };
        if rng.index(5) == 0 {
            draw.enlarge_values(rng.scaled(100_000, 1_000_000) as u32);
        }
        if draw.slow_link == OwnDownlink && rng.index(3) == 0 {
            draw.load = rng.between(10, 75) as f64 / 100.0;
        }
        draw
    }

    /// Gives the values this size, and keeps the bytes of the state and of the gap.
    fn enlarge_values(&mut self, value: u32) {
        for count in [&mut self.keys, &mut self.writes, &mut self.written_keys] {
            *count = (*count * self.value / value).max(1);
        }
        self.value = value;
    }

    fn group(&self) -> World {
        let delay = self.round_trip.as_micros() as u64 / 2;
        let mut world = world(self.seed, &[Bootstrap::Expect(3); 3], |scenario| {
            scenario.storage = Storage::Disk;
            scenario.network.delay = DurationRange::micros(delay, delay);
            scenario.profile = GroupProfile {
                keep_log: true,
                reserve_bytes: self.tail,
                checkpoints: Some(CheckpointPolicy {
                    bytes: Some(self.checkpoint_bytes),
                    ..CheckpointPolicy::default()
                }),
                ..GroupProfile::lan()
            };
        });
        settle(&mut world);
        if self.cause == Cause::Burst {
            // Entries in flight cannot be recalled, so the leader's window must have seen this
            // link.
            let follower = (world.leader().expect("a leader") + 1) % 3;
            world.set_bandwidth(follower, None, Some(self.rate));
        }
        self.write(&mut world, 0..self.keys, self.keys);
        wait(&mut world, 300, "state", |world| world.divided().is_none());
        world.run_for(Duration::from_secs(1));
        world
    }

    /// Makes the numbered `writes` through the leader, which go round `keys` keys.
    fn write(&self, world: &mut World, writes: Range<u32>, keys: u32) {
        let mut next = writes.start;
        while next < writes.end {
            let first = next % keys;
            let count = (BATCH_BYTES / self.value).min(writes.end - next);
            let leader = world.leader().expect("a leader");
            // Writes to a few keys are sent together too, so that they are a burst.
            for number in next..next + count - 1 {
                let (key, size) = (number % keys, self.value);
                world.ask(leader, Action::Insert { key, size }, PATIENCE);
            }
            let last = (first + count - 1) % keys;
            write(world, leader, last..last + 1, self.value);
            next += count;
        }
    }

    /// Takes one peer out of the group, and returns it.
    fn depart(&self, world: &mut World) -> usize {
        let leader = world.leader().expect("a leader");
        let follower = (leader + 1) % 3;
        match self.cause {
            Cause::Burst => {}
            Cause::Crash => assert!(world.kill(follower)),
            Cause::Leave => {
                let request = world
                    .leave(follower, false, PATIENCE)
                    .expect("the peer runs");
                wait(world, 10, "leave", |world| world.granted(request).is_some());
                world.stop(follower);
            }
            Cause::LostLeadership => {
                let ways = world.ways_of(leader);
                world.cut(&ways);
                for key in 0..20 {
                    world.ask(leader, Action::Insert { key, size: 8 }, PATIENCE);
                }
                world.run_for(Duration::from_millis(50));
                assert!(world.kill(leader));
                wait(world, 10, "new leader", |world| world.leader().is_some());
                world.mend(&ways);
                return leader;
            }
        }
        follower
    }

    fn run(&self, forced: Option<Way>) -> Cost {
        let mut world = self.group();
        let late = self.depart(&mut world);
        forced.into_iter().for_each(|way| world.force_way(way));
        let earlier_retries = retries(&world);
        let (mut began, mut before) = (world.now(), world.traffic(late).1);
        self.write(&mut world, 0..self.writes, self.written_keys);
        let leader = world.leader().expect("a leader");
        let (slow, uplink, downlink) = match self.slow_link {
            SlowLink::OwnDownlink => (late, FAST, self.rate),
            SlowLink::LeadersUplink => (leader, self.rate, FAST),
            SlowLink::ProvidersUplink => (3 - leader - late, self.rate, FAST),
        };
        let carried = |world: &World| match self.slow_link {
            SlowLink::OwnDownlink => world.traffic(slow).1,
            _ => world.traffic(slow).0,
        };
        if self.cause != Cause::Burst {
            world.run_for(Duration::from_secs(3));
            world.set_bandwidth(slow, Some(uplink), Some(downlink));
            (began, before) = (world.now(), carried(&world));
            world.start(late);
        }
        self.wait_for_return(&mut world, late, leader, forced);
        assert_no_violation(&world);
        // The simulated disk fails some checkpoints at random. Neither the wait for a retry nor the
        // writes during that wait are a cost of the way.
        let waited = CHECKPOINT_RETRY * (retries(&world) - earlier_retries);
        let written = waited.as_secs_f64() * self.load * self.rate as f64;
        Cost {
            seconds: (world.now() - began).saturating_sub(waited).as_secs_f64(),
            bytes: (carried(&world) - before) as f64 - written,
        }
    }

    /// Runs the load until `late` has the missed writes, and lags no more than its link explains.
    fn wait_for_return(
        &self,
        world: &mut World,
        late: usize,
        leader: usize,
        mut forced: Option<Way>,
    ) {
        let commit = |world: &World| world.view(leader).expect("the leader runs").commit;
        let write_seconds = f64::from(self.value) * OVERHEAD / self.rate as f64;
        let lag = self.round_trip * 2 + Duration::from_secs_f64(write_seconds) + STEP;
        let (began, mut written) = (world.now(), 0);
        let missed = commit(world);
        let mut commits = VecDeque::from([(began, missed)]);
        let has_applied = |world: &World, index| {
            world
                .view(late)
                .is_some_and(|view| view.applied.index >= index)
        };
        loop {
            let (_, wanted) = commits[0];
            if world.run_until(STEP, |world| has_applied(world, wanted)) {
                return;
            }
            // Each later write would cause another forced snapshot.
            if has_applied(world, missed) && forced.take().is_some() {
                world.force_way(Way::Replay);
            }
            let (now, elapsed) = (world.now(), (world.now() - began).as_secs_f64());
            assert!(elapsed < 300.0 / (1.0 - self.load), "no return: {self:?}");
            while f64::from(written + 1) * write_seconds <= elapsed * self.load {
                let (key, size) = (written % self.keys, self.value);
                world.ask(leader, Action::Insert { key, size }, PATIENCE);
                written += 1;
            }
            commits.push_back((now, commit(world)));
            while now - commits[0].0 > lag {
                commits.pop_front();
            }
        }
    }

    /// Returns the cost of the leader's choice as a multiple of the cheaper way's: as it is, and
    /// less the slack.
    fn ratios(&self) -> [Cost; 2] {
        let runs = [None, Some(Way::Replay), Some(Way::Snapshot)].map(|way| self.run(way));
        let [chosen, replay, snapshot] = runs;
        let needed = match self.slow_link {
            SlowLink::OwnDownlink => self.written_keys,
            _ => self.writes,
        };
        let needed = f64::from(needed) * f64::from(self.value) * OVERHEAD
            + chosen.seconds * self.load * self.rate as f64;
        let bytes = replay.bytes.min(snapshot.bytes).min(needed);
        let round_trips = (self.round_trip * SLACK_ROUND_TRIPS).as_secs_f64();
        let slack_seconds = SLACK_BYTES / self.rate as f64 + round_trips + CHECKPOINT_SECONDS;
        let seconds = replay.seconds.min(snapshot.seconds);
        let remaining = 1.0 - self.load;
        let ratios = Cost {
            seconds: (chosen.seconds - slack_seconds / remaining).max(0.0) / seconds,
            bytes: (chosen.bytes - SLACK_BYTES / remaining).max(0.0) / bytes,
        };
        if ratios.seconds.max(ratios.bytes) > FACTOR {
            println!("{self:?}\n  chosen, replay, snapshot: {runs:.2?}");
        }
        let whole = Cost {
            seconds: chosen.seconds / seconds,
            bytes: chosen.bytes / replay.bytes.min(snapshot.bytes),
        };
        [whole, ratios]
    }
}

fn retries(world: &World) -> u32 {
    let count = world.marks().get("checkpoint: write of a snapshot retried");
    count.map_or(0, |count| *count as u32)
}

fn draws() -> Vec<u64> {
    let Some(text) = std::env::var_os("QUORATE_DRAWS") else {
        let end = scaled(thorough(8, 24), 100);
        return (0..end)
            .chain(THIN_PROVIDER)
            .chain([REFUSING_PROVIDER])
            .collect();
    };
    let text = text.to_string_lossy();
    let (first, end) = text.split_once("..").expect("QUORATE_DRAWS is FIRST..END");
    (first.parse().expect("a first draw")..end.parse().expect("an end")).collect()
}

#[test]
#[ignore = "slow"]
fn a_return_costs_at_most_half_more_than_the_cheaper_way() {
    let ratios = Vec::from_iter(draws().into_iter().map(|seed| Draw::new(seed).ratios()));
    let measures: [(_, Measure); 2] = [
        ("time", |ratio| ratio.seconds),
        ("bytes", |ratio| ratio.bytes),
    ];
    let mut worst = 0.0_f64;
    for (name, measure) in measures {
        let mut whole = Vec::from_iter(ratios.iter().map(|[whole, _]| measure(whole)));
        whole.sort_by(f64::total_cmp);
        let median = whole[whole.len() / 2];
        let most = (ratios.iter().map(|[_, net]| measure(net))).fold(0.0, f64::max);
        println!("{name}: median {median:.2}; worst, less the slack, {most:.2}");
        worst = worst.max(most);
    }
    assert!(
        worst <= FACTOR,
        "a return has cost {worst:.2} times the cheaper way"
    );
}
