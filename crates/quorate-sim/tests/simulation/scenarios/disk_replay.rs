//! A returning follower gets evicted entries from the members' disks, unless a snapshot costs less.

use std::time::Duration;

use quorate_core::{Bootstrap, CheckpointPolicy, GroupEvent, GroupProfile, Index};
use quorate_sim::{Action, Storage, World};

use crate::cluster::{Load, events, restores, settle, wait, world, write};

const KEYS: u32 = 1_000;
const VALUE: u32 = 10_000;
const TAIL_BYTES: u64 = 100_000;

/// Three voters with 10 MB of state, of which `late` has been killed.
struct Outage {
    world: World,
    leader: usize,
    late: usize,
    /// The end of the late voter's log.
    reached: Index,
}

fn three_voters(change: impl FnOnce(&mut GroupProfile)) -> World {
    let mut world = world(1, &[Bootstrap::Expect(3); 3], |scenario| {
        scenario.storage = Storage::Disk;
        scenario.profile.keep_log = true;
        scenario.profile.reserve_bytes = TAIL_BYTES;
        scenario.profile.checkpoints = Some(CheckpointPolicy {
            entries: Some(700),
            ..CheckpointPolicy::default()
        });
        change(&mut scenario.profile);
    });
    settle(&mut world);
    write(&mut world, 0, 0..KEYS, VALUE);
    settle(&mut world);
    world
}

impl Outage {
    fn begin() -> Self {
        Self::with_profile(|_| {})
    }

    fn with_profile(change: impl FnOnce(&mut GroupProfile)) -> Self {
        let mut world = three_voters(change);
        let leader = world.leader().unwrap();
        let late = (leader + 1) % 3;
        let reached = world.view(late).unwrap().last.index;
        assert!(world.kill(late));
        world.run_for(Duration::from_secs(2));
        Self {
            world,
            leader,
            late,
            reached,
        }
    }

    /// Overwrites `keys` keys `rounds` times, and starts the late voter.
    fn end_after(&mut self, keys: u32, rounds: u32) {
        for _ in 0..rounds {
            write(&mut self.world, self.leader, 0..keys, VALUE);
        }
        wait(&mut self.world, 10, "eviction", |world| {
            let view = world.view(self.leader).unwrap();
            view.base.index > self.reached && view.log_bytes() < 2 * TAIL_BYTES
        });
        self.world.start(self.late);
    }

    /// Returns the bytes of entries that the late voter has fetched from `provider`.
    fn fetched_from(&self, provider: usize) -> u64 {
        let provider = self.world.member(provider).unwrap().peer;
        let sizes = events(&self.world, self.late, |event| match event {
            GroupEvent::Replayed { from, bytes, .. } if *from == provider => Some(*bytes),
            _ => None,
        });
        sizes.iter().sum()
    }

    fn has_mark(&self, mark: &str) -> bool {
        self.world.marks().contains_key(mark)
    }

    fn restores_until_settled(&mut self) -> usize {
        settle(&mut self.world);
        restores(&self.world, self.late)
    }
}

#[test]
#[ignore = "slow"]
fn evicted_entries_arrive_once_and_need_no_snapshot() {
    let mut outage = Outage::begin();
    outage.end_after(300, 1);
    outage
        .world
        .set_bandwidth(outage.late, None, Some(10_000_000));
    let before = outage.world.traffic(outage.late).1;
    assert_eq!(outage.restores_until_settled(), 0);
    assert!(outage.has_mark("log.evicted_entries_replayed"));
    let received = outage.world.traffic(outage.late).1 - before;
    assert!((3_000_000..3_400_000).contains(&received), "{received}");
}

#[test]
#[ignore = "slow"]
fn a_former_leader_drops_its_uncommitted_entries_for_evicted_ones_of_several_terms() {
    let mut world = three_voters(|_| {});
    let former = world.leader().unwrap();
    let ways = world.ways_of(former);
    world.cut(&ways);
    for key in 0..20 {
        world.ask(
            former,
            Action::Insert { key, size: 8 },
            Duration::from_secs(1),
        );
    }
    world.run_for(Duration::from_secs(2));
    assert!(world.kill(former));
    for step in [1, 2, 1] {
        let next = (former + step) % 3;
        world.transfer(next, Some(next), Duration::from_secs(5));
        wait(&mut world, 10, "leader", |world| {
            world.leader() == Some(next)
        });
        world.run_for(Duration::from_secs(1));
        write(&mut world, next, 0..50, VALUE);
    }
    world.mend(&ways);
    world.start(former);
    settle(&mut world);
    assert_eq!(restores(&world, former), 0);
    assert!(world.marks().contains_key("raft.truncated"));
    assert!(world.marks().contains_key("log.evicted_entries_replayed"));
}

#[test]
#[ignore = "slow"]
fn a_failed_read_falls_back_to_a_snapshot() {
    let mut outage = Outage::begin();
    outage.world.fail_reads(outage.leader, true);
    outage.end_after(300, 1);
    assert_eq!(outage.restores_until_settled(), 1);
    assert!(outage.has_mark("log.evicted_entries_unreadable"));
}

#[test]
#[ignore = "slow"]
fn a_gap_of_more_than_the_state_is_not_replayed() {
    let mut outage = Outage::begin();
    outage.end_after(700, 2);
    assert_eq!(outage.restores_until_settled(), 1);
    assert!(outage.has_mark("raft.restore_is_cheaper"));
    assert!(!outage.has_mark("referral.appended"));
}

#[test]
#[ignore = "slow"]
fn only_hot_keys_on_a_thin_link_end_a_replay_for_a_snapshot() {
    let thin = Some(200_000);
    for (keys, downlink, restores) in [(5, thin, 1), (5, None, 0), (150, thin, 0)] {
        let mut outage = Outage::begin();
        outage.world.set_bandwidth(outage.late, None, downlink);
        outage.end_after(keys, 150 / keys);
        assert_eq!(
            outage.restores_until_settled(),
            restores,
            "{keys} keys, {downlink:?}"
        );
        assert_eq!(outage.has_mark("raft.restore_is_cheaper"), restores == 1);
    }
}

#[test]
#[ignore = "slow"]
fn a_slow_replay_keeps_its_entries_on_the_disk_and_not_in_memory() {
    let mut outage = Outage::begin();
    let Outage { leader, late, .. } = outage;
    outage.world.set_bandwidth(late, None, Some(400_000));
    outage.end_after(300, 1);
    let missed = outage.world.view(leader).unwrap().last.index;
    let mut load = Load::new(&[leader]);
    load.until(&mut outage.world, 60, "replay", |world| {
        assert!(world.view(leader).unwrap().log_bytes() < 2 * TAIL_BYTES);
        world
            .view(late)
            .is_some_and(|view| view.last.index >= missed)
    });
    assert!(
        load.written(&outage.world) > 3 * 700,
        "fewer than three checkpoints"
    );
    assert_eq!(outage.restores_until_settled(), 0);
    // The other follower must keep the gap through its own checkpoints too.
    let other = 3 - leader - late;
    let sent = (outage.fetched_from(other), outage.fetched_from(leader));
    assert!(sent.0 > 4 * sent.1, "{sent:?}");
    assert!(!outage.has_mark("referral.refused"));
}

#[test]
#[ignore = "slow"]
fn items_that_have_come_and_gone_are_not_replayed_over_a_thin_link() {
    let mut outage = Outage::begin();
    let Outage { leader, late, .. } = outage;
    outage.world.set_bandwidth(late, None, Some(200_000));
    let jobs = KEYS..KEYS + 400;
    write(&mut outage.world, leader, jobs.clone(), VALUE);
    for key in jobs {
        outage
            .world
            .ask(leader, Action::Remove { key }, Duration::from_secs(5));
    }
    outage.end_after(1, 1);
    assert_eq!(outage.restores_until_settled(), 1);
    assert!(outage.has_mark("raft.restore_is_cheaper"));
}

#[test]
#[ignore = "slow"]
fn each_short_period_of_a_thin_link_advances_a_replay_of_small_entries() {
    let mut outage = Outage::begin();
    write(&mut outage.world, outage.leader, 0..400, 500);
    let (world, late) = (&mut outage.world, outage.late);
    world.set_bandwidth(late, None, Some(12_000));
    world.start(late);
    let ways = world.ways_of(late);
    let mut reached = outage.reached;
    for period in 0..4 {
        wait(world, 30, "contact", |world| {
            world.view(late).is_some_and(|view| view.leader.is_some())
        });
        // The link carries 65 entries in this time, and a probe has 30 at most.
        world.run_for(Duration::from_secs(3));
        world.cut(&ways);
        world.run_for(Duration::from_secs(40));
        let last = world.view(late).unwrap().last.index;
        let gained = last.since(reached);
        assert!(gained >= 40, "{gained} entries in period {period}");
        reached = last;
        world.mend(&ways);
    }
    assert_eq!(outage.restores_until_settled(), 0);
}

#[test]
#[ignore = "slow"]
fn a_follower_serves_its_disk_and_the_leader_only_what_that_cannot() {
    for is_readable in [true, false] {
        let mut outage = Outage::begin();
        let other = 3 - outage.leader - outage.late;
        outage.world.fail_reads(other, !is_readable);
        outage.end_after(300, 1);
        assert_eq!(outage.restores_until_settled(), 0);
        let (most, least) = if is_readable {
            (other, outage.leader)
        } else {
            (outage.leader, other)
        };
        let sent = (outage.fetched_from(most), outage.fetched_from(least));
        assert!(sent.0 > 2_500_000 && sent.1 < 500_000, "{sent:?}");
    }
}

#[test]
#[ignore = "slow"]
fn the_rate_limits_pace_a_replay_but_not_the_later_writes() {
    const RATE: u64 = 600_000;
    // Two providers serve at their rate each.
    for (catch_up_rate, serve_rate) in [(Some(RATE * 2), None), (None, Some(RATE))] {
        let mut outage = Outage::with_profile(|profile| {
            profile.catch_up_rate = catch_up_rate;
            profile.serve_rate = serve_rate;
        });
        outage.end_after(400, 1);
        let Outage { leader, late, .. } = outage;
        let world = &mut outage.world;
        let missed = world.view(leader).unwrap().commit;
        let started = world.now();
        let mut key = KEYS;
        let mut caught_up = None;
        // The writes are faster than either limit.
        let lag = |world: &World| {
            let reached = world.view(late).map_or(Index(0), |view| view.commit);
            world.view(leader).unwrap().commit.since(reached)
        };
        while lag(world) > 10 {
            write(world, leader, key..key + 10, VALUE);
            key += 10;
            world.run_for(Duration::from_millis(50));
            if world.view(late).is_some_and(|view| view.commit >= missed) {
                caught_up.get_or_insert(world.now() - started);
            }
            assert!(key < KEYS + 3_000, "the peer stays behind");
        }
        let took = caught_up.unwrap();
        assert!(took > Duration::from_millis(2_500), "{took:?}");
        assert_eq!(outage.restores_until_settled(), 0);
    }
}
