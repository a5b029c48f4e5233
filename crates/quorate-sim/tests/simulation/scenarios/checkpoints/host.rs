//! The state host under failing checkpoint writes and slow blocking jobs.

use std::{io, time::Duration};

use quorate_core::Bootstrap;
use quorate_sim::{Action, FaultKind, Keep, Scenario, Storage, Subject, World};
use quorate_state::{ApplyContext, OpaqueMachine};

use super::{DOWNTIME, checkpoint_often, count, three};
use crate::{
    cluster::{Load, restores, settle, wait, write_with_retries},
    scaled,
};

const RETRIED: &str = "checkpoint: write of a snapshot retried";

/// Returns true if peers 0 and 1 have compacted entries that peer 2 lacks.
fn has_compacted(world: &World) -> bool {
    (0..2).all(|peer| world.view(peer).is_some_and(|view| view.base.index.0 > 200))
}

/// Returns a world in which peer 2 has installed a snapshot and cannot write its checkpoint.
fn with_unwritable_snapshot(seed: u64) -> World {
    let mut world = three(seed);
    let paths = world.ways_of(2);
    world.cut(&paths);
    Load::new(&[0, 1]).until(&mut world, 60, "compaction", has_compacted);
    world.fail_checkpoints(2, true);
    world.mend(&paths);
    wait(&mut world, 30, "retries", |world| count(world, RETRIED) > 2);
    world
}

#[test]
fn an_install_is_acknowledged_only_after_its_checkpoint_is_durable() {
    for seed in 0..scaled(1, 8) {
        let mut world = with_unwritable_snapshot(seed);
        write_with_retries(&mut world, 0, 900);
        assert_eq!(restores(&world, 2), 0, "seed {seed}");
        assert_eq!(world.view(2).unwrap().base.index.0, 0, "seed {seed}");
        assert_eq!(count(&world, "staging: cleared after catch-up"), 0);

        world.fail_checkpoints(2, false);
        settle(&mut world);
        assert!(restores(&world, 2) > 0, "seed {seed}");
        assert!(count(&world, "staging: cleared after catch-up") > 0);
    }
}

#[test]
fn a_crash_before_the_checkpoint_of_an_install_resumes_from_staged_chunks() {
    let mut resumed = 0;
    for seed in 0..scaled(2, 8) {
        let mut world = with_unwritable_snapshot(seed);
        let (peer, away) = (2, DOWNTIME);
        world.inject(FaultKind::Kill { peer, away });
        wait(&mut world, 10, "crash", |world| world.view(2).is_none());
        world.fail_checkpoints(2, false);
        wait(&mut world, 30, "restore", |world| restores(world, 2) > 0);
        write_with_retries(&mut world, 2, 900);
        settle(&mut world);
        resumed += count(&world, "staging: a start finds what came of a catch-up");
    }
    assert!(resumed > 0);
}

#[test]
fn a_peer_keeps_its_log_while_its_checkpoints_fail() {
    for seed in 0..scaled(1, 4) {
        let mut world = three(seed);
        world.fail_checkpoints(2, true);
        let mut load = Load::new(&[0, 1, 2]);
        load.until(&mut world, 60, "failures", |world| {
            has_compacted(world) && count(world, "checkpoint: could not be written") > 1
        });
        assert_eq!(world.view(2).unwrap().base.index.0, 0, "seed {seed}");
        world.fail_checkpoints(2, false);
        load.until(&mut world, 90, "compaction", |world| {
            world.view(2).is_some_and(|view| view.base.index.0 > 0)
        });
        settle(&mut world);
    }
}

#[test]
fn an_idle_peer_repeats_a_failed_checkpoint() {
    const FAILED: &str = "checkpoint: could not be written";
    let mut world = three(1);
    (0..3).for_each(|peer| world.fail_checkpoints(peer, true));
    Load::new(&[0]).until(&mut world, 60, "a failure", |world| {
        count(world, FAILED) > 0
    });
    wait(&mut world, 60, "retries", |world| count(world, FAILED) > 9);
    (0..3).for_each(|peer| world.fail_checkpoints(peer, false));
    wait(&mut world, 200, "checkpoints", |world| {
        count(world, "checkpoint.kept") >= 3
    });
}

/// A machine whose opaque state is the sum of its commands.
struct Sum;

impl OpaqueMachine for Sum {
    type Command = u64;
    type Outcome = u64;
    type Query = ();
    type Answer = u64;
    type State = u64;

    fn name(&self) -> &str {
        "test.sum"
    }

    fn apply(&self, sum: &mut u64, _: &ApplyContext<'_>, more: u64) -> u64 {
        *sum += more;
        *sum
    }

    fn query(&self, sum: &u64, (): ()) -> u64 {
        *sum
    }

    fn write(sum: &u64, to: &mut dyn io::Write) -> io::Result<()> {
        to.write_all(&sum.to_le_bytes())
    }

    fn read(from: &mut dyn io::Read) -> io::Result<u64> {
        let mut bytes = [0; 8];
        from.read_exact(&mut bytes)?;
        Ok(u64::from_le_bytes(bytes))
    }
}

#[test]
fn an_opaque_snapshot_passes_through_blocking_jobs_and_a_failing_checkpoint() {
    let add_until = |world: &mut World, what: &str, wanted: fn(&World) -> bool| {
        let end = world.now() + Duration::from_secs(60);
        while !wanted(world) {
            world.ask(0, Action::command(&1_u64).unwrap(), Duration::from_secs(4));
            world.run_for(Duration::from_millis(10));
            let goes_on = world.violation().is_none() && world.now() < end;
            assert!(goes_on, "no {what}\n{}", world.report(0));
        }
    };
    for seed in 0..scaled(1, 4) {
        let mut scenario = Scenario::calm(seed, Storage::Disk, &[Bootstrap::Expect(3); 3]);
        checkpoint_often(&mut scenario);
        let mut world = World::of(
            &Subject::new(|| Sum),
            scenario,
            scaled(Keep::Nothing, Keep::LastEvents(40)),
        );
        world.listen();
        settle(&mut world);
        let paths = world.ways_of(2);
        world.cut(&paths);
        add_until(&mut world, "compaction", has_compacted);
        world.fail_checkpoints(2, true);
        world.mend(&paths);
        add_until(&mut world, "retry", |world| count(world, RETRIED) > 0);
        assert!(count(&world, "job: state serialized") > 0, "seed {seed}");
        assert_eq!(count(&world, "job: state deserialized"), 1, "seed {seed}");
        assert_eq!(restores(&world, 2), 0, "seed {seed}");

        world.fail_checkpoints(2, false);
        settle(&mut world);
        let sum = |peer| *world.items(peer).unwrap().opaque::<u64>().unwrap();
        assert!(sum(2) > 100 && sum(2) == sum(0), "seed {seed}");
    }
}
