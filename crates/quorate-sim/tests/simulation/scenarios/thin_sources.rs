//! A catch-up spares a source with a thin uplink, and fetches nothing twice over a thin downlink,
//! whatever the size of the entries.
//!
//! The [draws](super::cheapest_way) allow 1 MiB on the slowest link, which takes half a minute
//! here. So these tests compare a return with the same one among fast sources.

use std::time::Duration;

use quorate_core::{Bootstrap, GroupEvent, Refusal, unstable::replay};
use quorate_sim::{DurationRange, FaultKind, Storage, World};

use crate::cluster::{assert_no_violation, events, restores, settle, voters, wait, world, write};

/// Bytes per second. Only a limited link counts its traffic.
const FAST: u64 = 100_000_000;
const THIN: u64 = 32_000;

const MB: u32 = 1_000_000;
const STATE: u32 = 12 * MB;
const READERS_GAP: u32 = 4 * MB;

/// Three voters, of which `late` misses writes.
struct Group {
    world: World,
    leader: usize,
    late: usize,
    other: usize,
}

impl Group {
    fn new(seed: u64) -> Self {
        Self::with_delay(seed, None)
    }

    fn with_delay(seed: u64, delay: Option<DurationRange>) -> Self {
        let mut world = world(seed, &[Bootstrap::Expect(3); 3], |scenario| {
            scenario.network.delay = delay.unwrap_or(scenario.network.delay);
            scenario.storage = Storage::Disk;
            scenario.profile.keep_log = true;
        });
        settle(&mut world);
        let leader = world.leader().expect("a leader");
        write(&mut world, leader, 10_000..10_000 + STATE / 40_000, 40_000);
        settle(&mut world);
        for peer in 0..3 {
            world.set_bandwidth(peer, Some(FAST), Some(FAST));
        }
        Self {
            world,
            leader,
            late: (leader + 1) % 3,
            other: (leader + 2) % 3,
        }
    }

    /// Writes `bytes` to distinct keys, in values of the size `value`.
    fn write(&mut self, bytes: u32, value: u32) {
        let (count, together) = (bytes / value, MB / value);
        for first in (0..count).step_by(together as usize) {
            let end = count.min(first + together);
            write(&mut self.world, self.leader, first..end, value);
        }
    }

    /// As [`Self::write`], while the late voter is down.
    fn miss(&mut self, bytes: u32, value: u32) {
        assert!(self.world.kill(self.late));
        self.write(bytes, value);
        self.world.run_for(Duration::from_secs(2));
    }

    /// Waits until the late voter has what is committed now. Returns the time for that.
    fn catch_up(&mut self) -> Duration {
        let began = self.world.now();
        let wanted = self.world.view(self.leader).expect("it runs").commit;
        wait(&mut self.world, 120, "return", |world| {
            (world.view(self.late)).is_some_and(|view| view.applied.index >= wanted)
        });
        assert_no_violation(&self.world);
        self.world.now() - began
    }
}

/// Returns the time of a return, and the bytes that a source with this `uplink` has sent for it.
fn beside_source(is_leader: bool, uplink: u64, value: u32) -> (Duration, u64) {
    let mut group = Group::new(1);
    group.miss(6 * MB, value);
    let source = if is_leader { group.leader } else { group.other };
    group.world.set_bandwidth(source, Some(uplink), Some(FAST));
    let before = group.world.traffic(source).0;
    group.world.start(group.late);
    let took = group.catch_up();
    // Answers that were no longer needed still occupy the link.
    group.world.run_for(Duration::from_secs(20));
    (took, group.world.traffic(source).0 - before)
}

#[test]
#[ignore = "slow"]
fn a_source_with_a_thin_uplink_costs_little_time_and_sends_little() {
    for value in [2_000, 100_000, MB] {
        let (usual, _) = beside_source(false, FAST, value);
        for (is_leader, uplink) in [(false, THIN), (false, 3 * THIN), (true, 3 * THIN)] {
            let (took, sent) = beside_source(is_leader, uplink, value);
            let case = format!("values of {value}, leader {is_leader}, {uplink} B/s");
            assert!(took < usual + Duration::from_secs(2), "{case}: {took:?}");
            assert!(sent < 250_000, "{case}: {sent}");
        }
    }
}

/// Returns the time of a return over 150 ms, on a link that fails for a second in every four. The
/// first outage begins once the link has carried `first_bytes`.
fn under_outages(uplink: u64, first_bytes: u64) -> Duration {
    const LOOK: Duration = Duration::from_millis(100);
    let mut group = Group::with_delay(1, Some(DurationRange::micros(75_000, 75_000)));
    group.miss(4 * MB, 10_000);
    let Group {
        mut world, late, ..
    } = group;
    world.set_bandwidth(late, Some(FAST), Some(1_000_000));
    world.set_bandwidth(group.other, Some(uplink), Some(FAST));
    let wanted = world.view(group.leader).expect("it runs").commit;
    let (began, before) = (world.now(), world.traffic(late).1);
    world.start(late);
    wait(&mut world, 30, "first bytes", |world| {
        world.traffic(late).1 > before + first_bytes
    });
    let ways = world.ways_of(late);
    for look in 0..1_200 {
        match look % 40 {
            0 => world.cut(&ways),
            10 => world.mend(&ways),
            _ => {}
        }
        world.run_for(LOOK);
        if world.view(late).expect("it runs").applied.index >= wanted {
            break;
        }
    }
    assert_no_violation(&world);
    assert_eq!(restores(&world, late), 0);
    world.now() - began
}

#[test]
#[ignore = "slow"]
fn a_source_with_a_thin_uplink_costs_little_time_between_outages() {
    // 1 MiB and a dozen round trips.
    const SLACK: Duration = Duration::from_millis(2_800);
    let (mut thin, mut fast) = (Duration::ZERO, Duration::ZERO);
    for kilobytes in [10, 20, 40, 60, 80, 100, 150, 400] {
        let usual = under_outages(FAST, kilobytes * 1_000);
        for uplink in [THIN / 2, THIN, 4 * THIN] {
            let took = under_outages(uplink, kilobytes * 1_000);
            let case = format!("{uplink} B/s, from {kilobytes} kB");
            assert!(took < usual * 3 / 2 + SLACK, "{case}: {took:?}");
            thin += took;
            fast += usual;
        }
    }
    // One return varies by the outage that it just meets or misses, so the sum has the tight bound.
    assert!(thin < fast * 4 / 3, "{thin:?} against {fast:?}");
}

#[test]
#[ignore = "slow"]
fn large_entries_cross_a_thin_downlink_once() {
    for seed in 0..3 {
        let mut group = Group::new(seed);
        // Small entries come first, so that their size is no guide to that of the others.
        group.miss(50_000, 1_000);
        write(&mut group.world, group.leader, 100..103, MB);
        (group.world).set_bandwidth(group.late, Some(FAST), Some(2_000_000));
        let before = group.world.traffic(group.late).1;
        group.world.start(group.late);
        // A token bucket passes the first bytes at once.
        wait(&mut group.world, 10, "first entries", |world| {
            world.traffic(group.late).1 > before + 40_000
        });
        (group.world).set_bandwidth(group.late, Some(FAST), Some(75_000));
        group.catch_up();
        group.world.run_for(Duration::from_secs(20));
        let received = group.world.traffic(group.late).1 - before;
        assert!(received < 3_450_000, "seed {seed}: {received}");
    }
}

#[test]
#[ignore = "slow"]
fn a_burst_fills_the_lagging_voters_link_and_not_the_thin_one_of_the_quorum() {
    const DOWNLINK: u64 = 500_000;
    for value in [20_000, 250_000, MB] {
        let mut group = Group::new(1);
        (group.world).set_bandwidth(group.late, Some(FAST), Some(DOWNLINK));
        (group.world).set_bandwidth(group.other, Some(2 * THIN), Some(FAST));
        let before = group.world.traffic(group.other).0;
        group.write(6 * MB, value);
        let took = group.catch_up();
        let sent = group.world.traffic(group.other).0 - before;
        assert!(took < Duration::from_secs(15), "{value}: {took:?}");
        assert!(sent < 700_000, "{value}: {sent}");
    }
}

#[test]
#[ignore = "slow"]
fn a_source_that_has_paused_relieves_a_thin_leader_again() {
    let mut group = Group::new(1);
    group.miss(10 * MB, MB);
    (group.world).set_bandwidth(group.leader, Some(4 * THIN), Some(FAST));
    (group.world).set_bandwidth(group.other, Some(5_000_000), Some(FAST));
    let before = group.world.traffic(group.late).1;
    group.world.start(group.late);
    wait(&mut group.world, 10, "first entries", |world| {
        world.traffic(group.late).1 > before + 1_500_000
    });
    let ways = [(group.other, group.late)];
    group.world.cut(&ways);
    group.world.run_for(Duration::from_secs(3));
    group.world.mend(&ways);
    let took = group.catch_up();
    assert!(took < Duration::from_secs(4), "{took:?}");
}

#[test]
#[ignore = "slow"]
fn a_replay_goes_on_after_an_outage_that_outlasts_the_fetch_timeout() {
    const DOWNLINK: u64 = 750_000;
    let gap = u64::from(6 * MB);
    for outage in [5_200, 6_000, 7_000].map(Duration::from_millis) {
        let mut group = Group::new(1);
        group.miss(6 * MB, 20_000);
        (group.world).set_bandwidth(group.late, Some(FAST), Some(DOWNLINK));
        let before = group.world.traffic(group.late).1;
        group.world.start(group.late);
        wait(&mut group.world, 10, "half of the entries", |world| {
            world.traffic(group.late).1 > before + gap / 2
        });
        let ways = group.world.ways_of(group.late);
        group.world.cut(&ways);
        group.world.run_for(outage);
        let sent_before = group.world.traffic(group.leader).0;
        let received_before = group.world.traffic(group.late).1;
        group.world.mend(&ways);
        // The transport's own backoff comes first.
        wait(&mut group.world, 10, "retransmission", |world| {
            world.traffic(group.late).1 > received_before + 50_000
        });
        let took = group.catch_up();

        let marks = group.world.marks();
        assert!(marks.contains_key("raft.campaign_lost_to_a_leader"));
        assert!(!marks.contains_key("referral.provider_out_of_reach"));
        let needed = Duration::from_millis(gap / 2 * 1_000 / DOWNLINK);
        assert!(took < needed * 4 / 3, "{outage:?}: {took:?}");
        let sent = group.world.traffic(group.leader).0 - sent_before;
        assert!(sent < gap / 4, "{outage:?}: {sent}");
    }
}

/// Returns the time and the bytes of a return of `missed` bytes at 1 MB/s. After a tenth of them,
/// the path to the leader fails for `outage`, and then works for `pause`, again and again.
fn without_leader(missed: u32, value: u32, outage: Duration, pause: Duration) -> (Duration, u64) {
    const LOOK: Duration = Duration::from_millis(100);
    let mut group = Group::new(1);
    group.miss(missed, value);
    let Group {
        mut world,
        leader,
        late,
        ..
    } = group;
    world.set_bandwidth(late, Some(FAST), Some(1_000_000));
    let wanted = world.view(leader).expect("it runs").commit;
    let (began, before) = (world.now(), world.traffic(late).1);
    world.start(late);
    wait(&mut world, 10, "first entries", |world| {
        world.traffic(late).1 > before + u64::from(missed / 10)
    });
    let ways = [(leader, late), (late, leader)];
    let looks = |time: Duration| time.div_duration_f64(LOOK).round() as u32;
    for look in 0..2_000 {
        let phase = look % looks(outage + pause);
        if phase == 0 {
            world.cut(&ways);
        } else if phase == looks(outage) {
            world.mend(&ways);
        }
        world.run_for(LOOK);
        if world.view(late).expect("it runs").applied.index >= wanted {
            break;
        }
    }
    assert_no_violation(&world);
    assert_eq!(restores(&world, late), 0);
    (world.now() - began, world.traffic(late).1 - before)
}

#[test]
#[ignore = "slow"]
fn a_replay_goes_on_while_the_leader_is_unreachable() {
    for value in [20_000, 380_000] {
        for (outage, pause) in [(3_000, 1_500), (7_000, 1_500), (8_000, 100_000)] {
            let [outage, pause] = [outage, pause].map(Duration::from_millis);
            let (took, received) = without_leader(12 * MB, value, outage, pause);
            let case = format!("values of {value}, outages of {outage:?}");
            assert!(received < 15_000_000, "{case}: {received}");
            // A restore needs no leader, and takes 13 s. The rule allows half more, and 1 MiB.
            assert!(took < Duration::from_millis(20_500), "{case}: {took:?}");
        }
    }
}

#[test]
#[ignore = "slow"]
fn a_replay_ends_without_a_leader_that_is_lost_after_its_first_tenth() {
    for value in [20_000, 380_000, 900_000] {
        let [outage, pause] = [60, 100].map(Duration::from_secs);
        let (took, received) = without_leader(24 * MB, value, outage, pause);
        assert!(received < 27_000_000, "values of {value}: {received}");
        assert!(took.as_secs() < 28, "values of {value}: {took:?}");
    }
}

#[test]
#[ignore = "slow"]
fn a_replay_without_a_leader_asks_a_provider_again_that_has_returned() {
    for restarts in [false, true] {
        let mut group = Group::new(1);
        group.miss(12 * MB, 20_000);
        let (late, other) = (group.late, group.other);
        let to_leader = [(group.leader, late), (late, group.leader)];
        let to_provider = [(other, late), (late, other)];
        let world = &mut group.world;
        world.set_bandwidth(late, Some(FAST), Some(1_000_000));
        world.start(late);
        world.run_for(Duration::from_secs(3));
        world.cut(&to_leader);
        world.run_for(Duration::from_secs(2));
        if restarts {
            // A longer absence would end the leader's term, and with it the delegations.
            assert!(world.kill(other));
            world.start(other);
        } else {
            world.cut(&to_provider);
            world.run_for(Duration::from_secs(12));
            world.mend(&to_provider);
        }
        let wanted = world.view(group.leader).expect("it runs").commit;
        assert!(world.view(late).expect("it runs").applied.index.0 + 100 < wanted.0);
        wait(world, 14, "return", |world| {
            world.view(late).expect("it runs").applied.index >= wanted
        });
        assert_no_violation(world);
    }
}

#[test]
#[ignore = "slow"]
fn wrong_pieces_are_fetched_again_and_their_sender_is_reported() {
    for seed in 0..4 {
        let mut group = Group::new(seed);
        group.miss(6 * MB, MB);
        // Both sources then send pieces of one entry.
        (group.world).set_bandwidth(group.late, Some(FAST), Some(500_000));
        group.world.inject(FaultKind::WrongChunks {
            peer: group.other,
            chance: 200_000,
            lasts: Duration::from_secs(600),
        });
        group.world.start(group.late);
        group.catch_up();
        let liar = group.world.member(group.other).expect("it runs").peer;
        let reported = events(&group.world, group.late, |event| match event {
            GroupEvent::ProviderSetAside { peer, reason } => {
                (*reason == Refusal::WrongChunk).then_some(*peer)
            }
            _ => None,
        });
        assert_eq!(reported, [liar]);
        assert!(group.world.marks().contains_key("referral.piece"));
    }
}

#[test]
#[ignore = "slow"]
fn the_missing_bytes_do_not_follow_from_the_number_of_entries() {
    let mut group = Group::new(1);
    group.miss(3 * MB, MB);
    write(&mut group.world, group.leader, 100..400, 10);
    (group.world).set_bandwidth(group.late, Some(FAST), Some(500_000));
    group.world.start(group.late);
    for megabytes in [3, 2, 1] {
        wait(&mut group.world, 10, "estimate", |world| {
            let progress = world.view(group.late).and_then(|view| replay(&view));
            let missing = progress.and_then(|progress| progress.missing_bytes);
            missing.is_some_and(|bytes| bytes.abs_diff(megabytes * 1_000_000) < 50_000)
        });
    }
}

#[test]
#[ignore = "slow"]
fn a_source_whose_first_answer_is_quick_is_not_asked_for_the_whole_window() {
    let mut group = Group::new(1);
    group.miss(6 * MB, MB);
    (group.world).set_bandwidth(group.late, Some(FAST), Some(500_000));
    (group.world).set_bandwidth(group.other, Some(200_000), Some(FAST));
    let before = group.world.traffic(group.other).0;
    group.world.start(group.late);
    wait(&mut group.world, 10, "first piece", |world| {
        world.marks().contains_key("referral.piece")
    });
    (group.world).set_bandwidth(group.other, Some(THIN), Some(FAST));
    group.world.run_for(Duration::from_secs(8));
    // A link that stays full has sent 256 kB by now.
    let sent = group.world.traffic(group.other).0 - before;
    assert!(sent < 220_000, "{sent}");
}

#[test]
#[ignore = "slow"]
fn the_leader_sends_little_if_the_late_peers_own_link_is_the_bottleneck() {
    for downlink in [64_000, 250_000, 1_000_000] {
        let mut group = Group::new(1);
        group.miss(4 * MB, MB);
        (group.world).set_bandwidth(group.late, Some(FAST), Some(downlink));
        let before = group.world.traffic(group.leader).0;
        group.world.start(group.late);
        group.catch_up();
        let sent = group.world.traffic(group.leader).0 - before;
        // A minute of heartbeats is part of that.
        assert!(sent < 1_200_000, "{downlink} B/s: {sent}");
    }
}

#[test]
#[ignore = "slow"]
fn large_values_under_new_keys_are_replayed() {
    let mut group = Group::new(1);
    group.miss(6 * MB, 300_000);
    (group.world).set_bandwidth(group.late, Some(FAST), Some(500_000));
    group.world.start(group.late);
    group.catch_up();
    assert_eq!(restores(&group.world, group.late), 0);
}

/// Returns the time in which two readers replay their gaps from three voters with this `uplink`,
/// and the bytes that the leader has sent.
fn two_readers(seed: u64, uplink: u64) -> (Duration, u64) {
    let modes = [[Bootstrap::Expect(3); 3].as_slice(), &[Bootstrap::Join; 2]].concat();
    let mut world = world(seed, &modes, |scenario| {
        scenario.storage = Storage::Disk;
        scenario.profile.keep_log = true;
        scenario.profile.voters = 3;
    });
    settle(&mut world);
    let leader = world.leader().expect("a leader");
    write(&mut world, leader, 10_000..10_000 + STATE / 40_000, 40_000);
    settle(&mut world);
    let voters = voters(&world);
    let readers = Vec::from_iter((0..modes.len()).filter(|peer| !voters.contains(peer)));
    assert_eq!(readers.len(), 2);
    for &reader in &readers {
        assert!(world.kill(reader));
    }
    for first in (0..READERS_GAP / 2_000).step_by(500) {
        write(&mut world, leader, first..first + 500, 2_000);
    }
    world.run_for(Duration::from_secs(2));
    for voter in voters {
        world.set_bandwidth(voter, Some(uplink), Some(FAST));
    }
    let began = world.now();
    let wanted = world.view(leader).expect("it runs").commit;
    for &reader in &readers {
        world.start(reader);
    }
    wait(&mut world, 120, "returns", |world| {
        let mut views = readers.iter().map(|reader| world.view(*reader));
        views.all(|view| view.is_some_and(|view| view.applied.index >= wanted))
    });
    assert_no_violation(&world);
    assert!(readers.iter().all(|reader| restores(&world, *reader) == 0));
    (world.now() - began, world.traffic(leader).0)
}

#[test]
#[ignore = "slow"]
fn the_leader_sends_little_if_replays_share_the_uplinks_of_the_followers() {
    for uplink in [125_000, 500_000] {
        for seed in 0..2 {
            let (took, sent) = two_readers(seed, uplink);
            let capacity = uplink * took.as_millis() as u64 / 1_000;
            let case = format!("{uplink} B/s, seed {seed}");
            assert!(sent < capacity / 2, "{case}: {sent} of {capacity}");
            // The two followers alone would have sent both gaps within this time.
            let needed = Duration::from_secs(u64::from(READERS_GAP) / uplink);
            assert!(took < needed * 11 / 10, "{case}: {took:?}");
        }
    }
}
