//! One backup that members of two versions write in turn.
//!
//! The first peer is the only one of its version. When it stops as the writer, the successor is
//! therefore of the other version. No peer changes its version, since downgrades are not promised.

use std::thread;

use data_encoding::BASE64;
use quorate_tests::{Up, World, settles};

use crate::compatibility::program::{Program, export, wait_backed_up};

use super::{
    PEERS, make_leader, start_with,
    writers::{StopOnDrop, Writer, key, wait_for_writes},
};

const BACKUP: [&str; 4] = [
    "--backup=store",
    "--backup-segment=50",
    "--backup-snapshot-interval=100",
    "--backup-max-lag=200ms",
];
/// An election can move the writer's role while the test arranges it.
const ATTEMPTS: usize = 5;

#[test]
#[ignore = "slow"]
fn a_new_member_takes_the_backup_over_from_a_released_one() {
    take_over(&Program::upgraded_from(), &Program::this_build());
}

#[test]
#[ignore = "slow"]
fn a_released_member_takes_the_backup_over_from_a_new_one() {
    take_over(&Program::this_build(), &Program::upgraded_from());
}

fn take_over(from: &Program, to: &Program) {
    if from.is_first_release() || to.is_first_release() {
        return;
    }
    let (world, programs) = (World::new(), [from, to, to]);
    let writers = [(); PEERS].map(|()| Writer::paced());
    let start = |nth| start_with(&world, programs[nth], nth, &BACKUP);
    let mut group = Group {
        world: &world,
        programs,
        peers: (0..PEERS).map(start).collect(),
        writers: &writers,
    };
    thread::scope(|scope| {
        let _stop = StopOnDrop(&writers);
        for (nth, writer) in writers.iter().enumerate() {
            writer.point_at(Some(group.peers[nth].http));
            scope.spawn(move || writer.run(nth));
        }
        wait_for_writes(&writers);
        for signal in ["KILL", "TERM"] {
            group.make_first_the_writer();
            group.stop(0, signal);
            let successor = wait_for_role(&group.peers[1..], "writer");
            wait_for_writes(&writers);
            wait_backed_up(successor);
            group.start(0, &BACKUP);
        }
    });
    let writer = wait_for_role(&group.peers, "writer");
    wait_backed_up(writer);
    assert_eq!(writer.status()["backup"]["gaps"], 0);
    drop(group);
    for (program, directory) in [(from, "restored-a"), (to, "restored-b")] {
        assert_restores(&world, program, directory, &writers);
    }
}

/// Checks that `program` verifies the store, and restores every acknowledged write.
fn assert_restores(world: &World, program: &Program, directory: &str, writers: &[Writer]) {
    let verify = ["backup", "verify", "store", "--deep", "--replay"];
    program.run(world, &verify).code(0);
    let restore = ["restore", "store", "--data-dir", directory];
    program.run(world, &restore).code(0);
    let restored = export(&program.up(world, &["--data-dir", directory]));
    for (nth, writer) in writers.iter().enumerate() {
        for key in (0..writer.acknowledged()).map(|number| key(nth, number)) {
            let value = BASE64.encode(key.as_bytes());
            assert_eq!(restored.get(&key), Some(&value), "{key}, {program:?}");
        }
    }
}

/// Waits until one of `peers` has the role in the backup, and returns that peer.
#[track_caller]
fn wait_for_role<'a>(peers: &'a [Up], role: &str) -> &'a Up {
    settles(&format!("a peer has the role {role}"), || {
        let all: Vec<_> = peers
            .iter()
            .map(|it| it.status()["backup"].clone())
            .collect();
        let found = all.iter().position(|backup| backup["role"] == role);
        found.map(|nth| &peers[nth]).ok_or(format!("{all:?}"))
    })
}

struct Group<'a> {
    world: &'a World,
    programs: [&'a Program; PEERS],
    peers: Vec<Up>,
    writers: &'a [Writer],
}

impl Group<'_> {
    /// Leaves the first peer as the writer and both others as standbys.
    fn make_first_the_writer(&mut self) {
        for _ in 0..ATTEMPTS {
            self.restart_others(&[]);
            wait_for_role(&self.peers[..1], "writer");
            self.restart_others(&BACKUP);
            for peer in &self.peers[1..PEERS] {
                wait_backed_up(peer);
            }
            if self.peers[0].status()["backup"]["role"] == "writer" {
                return;
            }
        }
        panic!("the first peer lost the writer's role {ATTEMPTS} times");
    }

    fn restart_others(&mut self, options: &[&str]) {
        for (nth, leader) in [(1, 2), (2, 1)] {
            // A writer that becomes the leader offers its role to the others.
            make_leader(&self.peers[leader]);
            self.stop(nth, "TERM");
            self.start(nth, options);
        }
    }

    fn stop(&mut self, nth: usize, signal: &str) {
        let (status, _) = self.peers[nth].stop(signal);
        assert_eq!(status.success(), signal == "TERM");
        self.writers[nth].point_at(None);
    }

    fn start(&mut self, nth: usize, options: &[&str]) {
        self.peers[nth] = start_with(self.world, self.programs[nth], nth, options);
        self.peers[nth].wait_ready();
        self.writers[nth].point_at(Some(self.peers[nth].http));
    }
}
