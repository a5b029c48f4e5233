//! Disasters and the operator's answers to them: lost disks, recovery and stepping aside.
//!
//! Unlike injected faults, these actions are carried out even if the group cannot survive them.

use quorate_core::{Bootstrap, DiskId, DiskOp, GroupView, Incarnation, Member};
use quorate_state::new_history::{FirstState, Origin, replay_log};
use quorate_store::{MemoryStore, StoreOptions};

use super::World;
use crate::{env::disk::Loses, workload::machine};

impl World {
    /// Ends a peer's process until [`World::start`], even if the group loses its quorum.
    pub fn power_off(&mut self, peer: usize) {
        self.end(peer, "is switched off", None);
    }

    /// Ends a peer's process and erases its disk. Its next start opens the group with `bootstrap`.
    pub fn rebuild_machine(&mut self, peer: usize, bootstrap: Bootstrap) {
        self.end(peer, "loses its disk", None);
        self.nodes[peer].disk.wipe();
        self.nodes[peer].plan.again = bootstrap;
    }

    /// Stops a peer and makes its state a new history, as `quorate recover` does. With
    /// `crash_after`, the power fails after that many fsyncs of the log.
    ///
    /// The peer needs a disk and checkpoints. The client checkers do not know the recovered values,
    /// so later operations must use other keys.
    ///
    /// # Panics
    /// If the peer's disk has no state of the group.
    pub fn recover_history(&mut self, peer: usize, crash_after: Option<usize>) {
        self.power_off(peer);
        let (limits, group) = (self.scenario.client_limits, self.group);
        let replica =
            machine::replica_of_model(self.tested.as_ref(), self.checkers.built_in, limits);
        let node = &mut self.nodes[peer];
        let opened = node.disk.open(node.rng.starts.draw(), &mut node.rng.starts);
        let (recovered, _) = opened.expect("the survivor's disk is readable");
        let log = recovered.groups.iter().find(|log| log.group == group);
        let log = log.expect("the survivor has the group");
        let found = log.genesis.and_then(|old| node.disk.vault_mut().find(old));
        let checkpoint = found.and_then(|found| found.fork);
        let state = replay_log(replica.machine().clone(), checkpoint, log);
        let state = state.expect("the survivor has a state");
        let voter = Member {
            peer: node.peer,
            incarnation: recovered.incarnation,
        };
        let origin = Origin::new(group, voter, node.rng.starts.draw(), self.at / 1_000_000);
        let first = FirstState::new(state, origin).expect("the state can be serialized");
        self.checkers.recovered_history(voter, &first);

        let op = DiskOp {
            id: DiskId(1),
            group,
            write: first.log_write(),
        };
        node.disk.vault_mut().keep(first.genesis, first.state);
        let (mut done, mut syncs) = (Vec::new(), 0);
        node.disk.submit(op, &mut done);
        while node.disk.is_busy() && crash_after != Some(syncs) {
            node.disk.work(&mut done);
            syncs += 1;
        }
        node.disk.crash(Loses::Any, &mut node.rng.crash);
    }

    /// Carries out [`Task::Recover`](crate::Task::Recover).
    pub(crate) fn recover_from(&mut self, survivor: usize) {
        let has_state = |view: GroupView<'_>| view.history_status().is_used();
        let is_fit = self.view(survivor).is_some_and(has_state) && !self.lacks_state(survivor);
        if !is_fit || !self.has_checkpoints() {
            return self.mark("operator: nothing to recover");
        }
        self.mark("operator: recovered");
        let what = || format!("the group is recovered from p{survivor}");
        self.trace.fault(self.at, what);
        for peer in (0..self.peers()).filter(|peer| *peer != survivor) {
            self.rebuild_machine(peer, Bootstrap::Join);
        }
        self.recover_history(survivor, None);
        for peer in 0..self.peers() {
            self.start(peer);
        }
    }

    /// Stops a peer and makes it give up its history, as `quorate step-aside` does.
    ///
    /// # Panics
    /// If the peer's disk has no history of the group.
    pub fn step_aside(&mut self, peer: usize) {
        self.power_off(peer);
        let node = &mut self.nodes[peer];
        let (files, vault) = node.disk.copy();
        let rng = &mut node.rng.starts;
        let options = StoreOptions::new(Incarnation(rng.draw()), rng.draw(), rng.draw());
        let opened = MemoryStore::open(options, files);
        let (mut store, recovered) = opened.expect("the disk is readable");
        let log = recovered.groups.iter().find(|log| log.group == self.group);
        let genesis = log.and_then(|log| log.genesis);
        store.step_aside(self.group, genesis.expect("the peer has a history"));
        node.disk.replace((store.into_files(), vault));
    }
}
