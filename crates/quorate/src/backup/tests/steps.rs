//! The choice of a step, and the steps that happen to peers, stores and clocks.

use std::time::Duration;

use chrono::TimeDelta;
use futures::TryStreamExt as _;
use quorate_backup::{
    object_store::{ObjectMeta, ObjectStore as _, ObjectStoreExt as _},
    testing::Faults,
};
use quorate_core::Bootstrap;

use super::{model::Keys, simulated_time::elapse, world::World};

impl World {
    pub(super) async fn bootstrap(&mut self, peers: usize) {
        let history = self.add_history(Keys::new(), false);
        self.note(format_args!("bootstrap {peers} peers"));
        for _ in 0..peers {
            let dir = self.new_path();
            let machine = self.add_machine(history, dir);
            self.start(machine, Bootstrap::Expect(peers)).await;
        }
        self.read(0).await;
    }

    pub(super) async fn step(&mut self) {
        let machine = self.pick(&self.members(self.current));
        match self.below(100) {
            0..23 => self.write_some().await,
            23..26 => Box::pin(self.pass_clock_error(machine)).await,
            26..32 => self.wait().await,
            32..38 => self.restart(machine).await,
            38..41 => self.stop_for_a_while(machine).await,
            41..44 => self.restart_leader().await,
            44..47 => self.partition(machine),
            47..53 => self.break_store(machine),
            53..59 => self.heal().await,
            59..66 => self.set_clock(machine).await,
            66 => self.lose_objects().await,
            67..71 => Box::pin(self.copy_or_put_back()).await,
            71..73 => Box::pin(self.recover(machine)).await,
            73..75 => Box::pin(self.replace_from_backup()).await,
            75..78 => self.return_old_members().await,
            78 => Box::pin(self.drill()).await,
            79..87 => Box::pin(self.maintain()).await,
            87..89 => Box::pin(self.copy_store()).await,
            89..93 => drop(Box::pin(self.check_some_indexes(2)).await),
            _ => Box::pin(self.check_some_times(4)).await,
        }
        self.observe();
        Box::pin(self.check_holder()).await;
    }

    pub(super) async fn write_some(&mut self) {
        let (count, pause) = self.pick(&[(1, 0), (2, 3_000), (4, 700), (10, 50), (25, 5)]);
        self.note(format_args!("write {count} keys, {pause} ms apart"));
        for _ in 0..count {
            if self.write().await.is_none() {
                return self.note("a write failed");
            }
            elapse(pause).await;
        }
    }

    async fn wait(&mut self) {
        let millis = self.pick(&[300, 1_500, 4_000, 7_000]);
        self.note(format_args!("wait {millis} ms"));
        elapse(millis).await;
    }

    async fn stop_for_a_while(&mut self, machine: usize) {
        let is_clean = self.pick(&[false, true]);
        let how = if is_clean { "stop" } else { "kill" };
        self.note(format_args!("{how} machine {machine}"));
        self.stop(machine, is_clean).await;
    }

    async fn restart(&mut self, machine: usize) {
        self.stop_for_a_while(machine).await;
        elapse(self.pick(&[0, 200, 4_000])).await;
        self.note(format_args!("start machine {machine}"));
        self.start(machine, Bootstrap::Join).await;
    }

    async fn restart_leader(&mut self) {
        for machine in self.members(self.current) {
            let running = self.machines[machine].running.as_ref();
            if running.is_some_and(|it| it.group.status().is_leader()) {
                return self.restart(machine).await;
            }
        }
    }

    fn partition(&mut self, machine: usize) {
        self.note(format_args!("cut machine {machine} off from its group"));
        let peers = self.running(self.current).map(|it| it.net.peer()).collect();
        if let Some(running) = &self.machines[machine].running {
            running.net.block_peers(peers);
        }
    }

    fn break_store(&mut self, machine: usize) {
        let (mut faults, millis) = (Faults::default(), Duration::from_millis);
        let kind = self.pick(&["offline", "full", "lossy", "slow"]);
        match kind {
            "offline" => faults.offline = true,
            "full" => faults.full = true,
            "lossy" => (faults.errors, faults.lost_replies) = (0.2, 0.3),
            _ => (faults.latency, faults.jitter) = (millis(100), millis(900)),
        }
        let machines = self.pick(&[vec![machine], self.members(self.current)]);
        self.note(format_args!("the store is {kind} for {machines:?}"));
        for machine in machines {
            self.machines[machine].connection.set(faults);
        }
    }

    /// Ends all faults of the current history's machines, except for those of their clocks.
    pub(super) async fn heal(&mut self) {
        self.note("heal the store and the network, and start all members");
        for machine in self.members(self.current) {
            self.machines[machine].connection.set(Faults::default());
            if let Some(running) = &self.machines[machine].running {
                running.net.block_peers([].into());
            }
            self.start(machine, Bootstrap::Join).await;
        }
    }

    /// Sets clocks, with an error that stored times or the operator's clock can reveal.
    async fn set_clock(&mut self, machine: usize) {
        let (days, hours) = (TimeDelta::days, TimeDelta::hours);
        let skew = TimeDelta::milliseconds(self.below(400) as i64 - 200);
        let mut errors = vec![skew, skew, skew, hours(1), days(400)];
        // Only an earlier correct time reveals a clock that is behind.
        if self.has_correct_time().await {
            errors.extend([hours(-1), hours(-3), days(-9_000)]);
        }
        let error = self.pick(&errors);
        let machines = self.pick(&[vec![machine], self.members(self.current)]);
        let millis = error.num_milliseconds();
        self.note(format_args!("clocks {machines:?} are off by {millis} ms"));
        for machine in machines {
            self.machines[machine].clock.set_error(error);
        }
    }

    /// Writes through a whole clock error, and prunes, which may cut into the wrong period.
    async fn pass_clock_error(&mut self, machine: usize) {
        self.set_clock(machine).await;
        self.write_some().await;
        self.note("all clocks are right");
        for machine in self.members(self.current) {
            self.machines[machine].clock.set_error(TimeDelta::zero());
        }
        self.write_some().await;
        elapse(600).await;
        self.maintain().await;
        self.check_some_times(3).await;
    }

    pub(super) async fn objects(&self) -> Vec<ObjectMeta> {
        self.store.list(None).try_collect().await.unwrap()
    }

    async fn lose_objects(&mut self) {
        let mut objects = self.objects().await;
        if objects.is_empty() {
            return;
        }
        let kind = self.pick(&["segment", "part", "manifest", "journal", "summary", ""]);
        objects.retain(|it| it.location.as_ref().starts_with(kind));
        objects.sort_by_key(|it| it.last_modified);
        let end = objects
            .len()
            .min(self.below(objects.len() as u64 + 1) as usize + 1);
        let lost = &objects[self.pick(&[0, end.saturating_sub(1)])..end];
        let names: Vec<_> = lost.iter().map(|it| it.location.as_ref()).collect();
        self.note(format_args!("the store loses {names:.28?}"));
        for object in lost {
            self.is_damaged = true;
            self.store.delete(&object.location).await.unwrap();
        }
    }
}
