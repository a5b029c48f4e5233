//! The steps that operators take.

use std::{sync::Arc, time::Duration};

use chrono::TimeDelta;
use quorate_backup::{
    Depth, Reader, Retention, StoreConfig, Target,
    object_store::{ObjectStoreExt as _, memory::InMemory},
    testing::{Faults, FaultyStore},
};
use quorate_core::Bootstrap;

use super::{
    model::Keys,
    simulated_time::{WallClock, elapse},
    world::{Copies, LEASE_TIMEOUT_MS, World, copy_directory, group_key, network_name},
};
use crate::{
    backup::{Restore, verify_replay},
    data_dir::Recovery,
};

impl World {
    /// Returns the configuration of an operator whose requests are slow, so that peers run
    /// meanwhile.
    fn slow_config(&mut self, clock: &WallClock) -> StoreConfig {
        let connection = FaultyStore::new(self.store.clone(), self.below(1 << 32));
        connection.set(Faults {
            jitter: Duration::from_millis(self.pick(&[1, 20])),
            ..Faults::default()
        });
        self.config(&connection, clock)
    }

    async fn stop_all(&mut self, history: usize, is_clean: bool) {
        for machine in self.members(history) {
            self.stop(machine, is_clean).await;
        }
    }

    /// Copies the directories of all members, or puts the last copies back.
    pub(super) async fn copy_or_put_back(&mut self) {
        let (history, is_clean) = (self.current, self.pick(&[false, true]));
        self.stop_all(history, is_clean).await;
        if let Some(copies) = self.copies.take().filter(|it| it.history == history) {
            self.note("put all directories back from their copies");
            let model = &mut self.histories[history];
            let abandoned = std::mem::replace(&mut model.timeline, copies.timeline);
            model.abandoned.push(abandoned);
            for (machine, copy) in copies.dirs {
                self.machines[machine].dir = copy;
            }
        } else {
            self.note("stop all members, and copy their directories");
            let mut dirs = Vec::new();
            for machine in self.members(history) {
                let copy = self.new_path();
                copy_directory(&self.machines[machine].dir, &copy);
                dirs.push((machine, copy));
            }
            let timeline = self.histories[history].timeline.clone();
            self.copies = Some(Copies {
                history,
                timeline,
                dirs,
            });
        }
        for machine in self.members(history) {
            self.start(machine, Bootstrap::Join).await;
        }
        self.write_some().await;
    }

    /// Ends the current history. One member may go on running, without access to the store.
    async fn lose_group(&mut self, survivor: Option<usize>) {
        let mut others = self.members(self.current);
        others.retain(|it| Some(*it) != survivor);
        let unreachable = others.last().copied().filter(|_| others.len() > 1);
        let unreachable = self.pick(&[unreachable, unreachable, None]);
        for machine in self.members(self.current) {
            if Some(machine) != unreachable {
                let is_clean = self.pick(&[false, true]);
                self.stop(machine, is_clean).await;
                continue;
            }
            self.note(format_args!("machine {machine} is out of reach"));
            self.machines[machine].connection.set(Faults {
                offline: true,
                ..Faults::default()
            });
        }
    }

    /// Starts the first member of a new history, and perhaps two more.
    async fn continue_in(&mut self, history: usize, first: usize) -> Keys {
        self.current = history;
        self.start(first, Bootstrap::Join).await;
        let keys = self.read(first).await;
        for _ in 0..self.pick(&[0, 2]) {
            let dir = self.new_path();
            let machine = self.add_machine(history, dir);
            self.note(format_args!("machine {machine} joins"));
            self.start(machine, Bootstrap::Join).await;
        }
        keys
    }

    pub(super) async fn recover(&mut self, survivor: usize) {
        let running = self.machines[survivor].running.as_ref();
        if !running
            .is_some_and(|it| it.group.status().is_caught_up() && it.group.status().is_voter())
        {
            return;
        }
        self.note(format_args!("recover from machine {survivor}"));
        self.lose_group(Some(survivor)).await;
        self.recover_stopped(survivor).await;
    }

    pub(super) async fn recover_stopped(&mut self, survivor: usize) {
        let recovery = Recovery::new(&self.machines[survivor].dir);
        recovery.accept_data_loss().await.unwrap();
        let history = self.add_history(Keys::new(), false);
        let machine = &mut self.machines[survivor];
        machine.history = history;
        machine.clock.set_error(TimeDelta::zero());
        self.histories[history].timeline.base = self.continue_in(history, survivor).await;
    }

    /// Restores the latest point into the directory of a new machine and history.
    async fn restore_latest(&mut self, is_drill: bool) -> Option<(usize, usize)> {
        let reader = self.reader().await?;
        let (plan, keys) = self
            .check_restore(&reader, None, Target::Latest)
            .await
            .ok()?;
        let dir = self.new_path();
        let restore = Restore::new(&reader, plan);
        let restore = restore.into_group(network_name(is_drill), &group_key(is_drill));
        restore.run(&dir).await.unwrap();
        let history = self.add_history(keys, is_drill);
        Some((history, self.add_machine(history, dir)))
    }

    pub(super) async fn replace_from_backup(&mut self) {
        let Some((history, machine)) = self.restore_latest(false).await else {
            return;
        };
        self.note(format_args!("restore to machine {machine}, as the group"));
        self.lose_group(None).await;
        let keys = self.continue_in(history, machine).await;
        assert_eq!(keys, self.histories[history].timeline.base, "rule 1");
    }

    /// Runs a copy in another network, which by mistake backs up to the live store.
    pub(super) async fn drill(&mut self) {
        let Some((history, machine)) = self.restore_latest(true).await else {
            return;
        };
        self.note(format_args!("run a drill on machine {machine}"));
        self.start(machine, Bootstrap::Join).await;
        let keys = self.read(machine).await;
        assert_eq!(keys, self.histories[history].timeline.base, "rule 1");
        elapse(2 * LEASE_TIMEOUT_MS).await;
        let is_clean = self.pick(&[false, true]);
        self.stop(machine, is_clean).await;
    }

    /// Brings members of an earlier history back, while the current members restart.
    pub(super) async fn return_old_members(&mut self) {
        let old = self.below(self.histories.len() as u64) as usize;
        // A history that never wrote to the store cannot be told from a new group.
        let is_stored = self.stored_ranges(old).await.is_some();
        if old == self.current || self.histories[old].is_drill || !is_stored {
            return;
        }
        let mut members = self.members(old);
        if self.below(3) > 0 {
            members = members.pop().into_iter().collect();
        }
        self.note(format_args!("old machines {members:?} return"));
        for machine in members {
            self.machines[machine].connection.set(Faults::default());
            self.start(machine, Bootstrap::Join).await;
        }
        let is_clean = self.pick(&[false, true]);
        self.stop_all(self.current, is_clean).await;
        elapse(2 * LEASE_TIMEOUT_MS).await;
        self.observe();
        self.check_holder().await;
        self.heal().await;
    }

    /// Prunes or compacts, beside a verification.
    pub(super) async fn maintain(&mut self) {
        let clock = self.truth.another();
        let mut errors = vec![TimeDelta::zero(); 4];
        errors.extend([TimeDelta::days(400), TimeDelta::hours(-1)]);
        clock.set_error(self.pick(&errors));
        let (config, other) = (self.slow_config(&clock), self.slow_config(&clock));
        let (Ok(reader), Ok(verifier)) = (Reader::open(&config).await, Reader::open(&other).await)
        else {
            return;
        };
        let mut retention = Retention::default();
        retention.keep_last = self.pick(&[None, None, Some(1), Some(3)]);
        retention.keep_for = self
            .pick(&[None, Some(6), Some(20)])
            .map(Duration::from_secs);
        let (compacts, replays) = (self.below(4) == 0, self.below(2) == 0);
        match compacts {
            true => self.note("compact"),
            false => self.note(format_args!("prune at {}: {retention:?}", clock.now())),
        }
        let before = reader.catalog();
        let change = async {
            match compacts {
                true => reader.compact(false).await.map(drop),
                false => reader.prune(&retention, false).await.map(drop),
            }
        };
        let verify = async {
            match replays {
                true => verify_replay(&verifier).await.map_err(|it| it.to_string()),
                false => Ok(verifier.verify(Depth::Deep).await.unwrap().problems),
            }
        };
        let (changed, problems) = tokio::join!(Box::pin(change), Box::pin(verify));
        if !self.is_damaged {
            changed.unwrap();
            assert_eq!(problems, Ok(Vec::new()), "verify of an intact store");
            let retention = if compacts {
                Retention::default()
            } else {
                retention
            };
            self.check_retention(&before, &reader.catalog(), &retention);
        }
    }

    /// Copies the store one folder at a time while the group writes, and restores from the copy.
    pub(super) async fn copy_store(&mut self) {
        let mut folders = vec!["backup", "journal", "summary", "floor", "segment"];
        folders.extend(["page", "manifest", "part"]);
        let copy = Arc::new(InMemory::new());
        while !folders.is_empty() {
            let folder = folders.swap_remove(self.below(folders.len() as u64) as usize);
            for path in self.objects().await.into_iter().map(|it| it.location) {
                if path.as_ref().starts_with(folder) {
                    let bytes = self.store.get(&path).await.unwrap().bytes().await.unwrap();
                    copy.put(&path, bytes.into()).await.unwrap();
                }
            }
            if self.below(3) == 0 && self.write().await.is_some() {
                elapse(600).await;
            }
        }
        self.note("restore from a copy of the store");
        let config = self.config(&FaultyStore::new(copy, 0), &self.truth);
        if let Ok(reader) = Reader::open(&config).await {
            self.check_copy(&reader).await;
        }
    }
}
