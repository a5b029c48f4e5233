//! The rules of a backup.
//!
//! 1. A restore that succeeds gives a state that the group had at that index.
//! 2. A restore to a time has no later write and lacks no earlier one, or it is refused. Correct
//!    times after a clock error are usable.
//! 3. A prune keeps everything that its policy promises, by true time.
//! 4. A plain restore gives the newest history, and only a history with a quorum takes over.
//! 5. After the audit period every advertised point restores, or a member says why not. The newest
//!    point is audited within 30 s of a write.

use chrono::TimeDelta;
use quorate_backup::{
    Catalog, Plan, Range, Reader, Retention, StoreError, Target, Time, testing::FaultyStore,
};
use quorate_core::{GenesisId, Index};

use super::{
    model::{History, Keys, PRECISION},
    simulated_time::elapse,
    world::{LEASE_TIMEOUT_MS, World, keys_of},
};
use crate::{
    Snapshot,
    backup::{BackupStatus, Restore, RestoreError},
};

fn covers(ranges: &[Range], index: Index) -> bool {
    ranges
        .iter()
        .any(|it| it.first <= index && index <= it.last)
}

impl World {
    /// Opens the store without faults and with a correct clock.
    pub(super) async fn reader(&self) -> Option<Reader> {
        let config = self.config(&FaultyStore::new(self.store.clone(), 0), &self.truth);
        match Box::pin(Reader::open(&config)).await {
            Ok(reader) => Some(reader),
            Err(StoreError::NoBackup(_)) => None,
            Err(error) if self.is_damaged && error.is_damage() => None,
            Err(error) => panic!("cannot open the store: {error}"),
        }
    }

    pub(super) async fn stored_ranges(&self, history: usize) -> Option<Vec<Range>> {
        let catalog = self.reader().await?.catalog();
        let stored = catalog.history(Some(self.histories[history].genesis));
        Some(stored.ok()?.ranges()).filter(|ranges| !ranges.is_empty())
    }

    pub(super) async fn has_correct_time(&self) -> bool {
        let ranges = self.stored_ranges(self.current).await.unwrap_or_default();
        let correct = self.began..=self.truth.now();
        !self.is_damaged && ranges.iter().any(|it| correct.contains(&it.last_time))
    }

    fn model(&self, genesis: GenesisId) -> &History {
        let mut histories = self.histories.iter();
        histories.find(|it| it.genesis == genesis).unwrap()
    }

    /// Restores a target, and checks rule 1.
    pub(super) async fn check_restore(
        &mut self,
        reader: &Reader,
        history: Option<GenesisId>,
        target: Target,
    ) -> Result<(Plan, Keys), RestoreError> {
        let plan = Box::pin(reader.plan(history, target)).await?;
        let (restore, scratch) = (Restore::new(reader, plan.clone()), self.new_path());
        let mut replica = Box::pin(restore.state(scratch)).await?;
        let keys = keys_of(&Snapshot::new(replica.applied(), replica.tree().clone()));
        let model = self.model(plan.history.id);
        assert!(
            !model.timelines_with(plan.target, &keys).is_empty(),
            "rule 1: the group never had {keys:?} at index {}",
            plan.target.0
        );
        Ok((plan, keys))
    }

    /// Restores the latest point and `count` others. Returns the first error of a damaged store.
    pub(super) async fn check_some_indexes(&mut self, count: usize) -> Option<RestoreError> {
        let reader = self.reader().await?;
        let catalog = reader.catalog();
        let mut ranges = Vec::new();
        for history in catalog.histories() {
            ranges.extend(history.ranges().into_iter().map(|it| (history.info.id, it)));
        }
        let mut targets = vec![(None, Target::Latest)];
        for _ in 0..count.min(ranges.len() * count) {
            let (id, range) = self.pick(&ranges);
            let index = Index(range.first.0 + self.below(range.last.since(range.first) + 1));
            targets.push((Some(id), Target::Index(index)));
        }
        for (history, target) in targets.into_iter().filter(|_| !ranges.is_empty()) {
            self.note(format_args!("restore {target:?}"));
            if let Err(error) = self.check_restore(&reader, history, target).await {
                assert!(self.is_damaged, "rule 5: {error}");
                return Some(error);
            }
        }
        None
    }

    /// Checks that an incomplete copy of the store restores, or names a point that does.
    pub(super) async fn check_copy(&mut self, reader: &Reader) {
        let restored = self.check_restore(reader, None, Target::Latest).await;
        let catalog = reader.catalog();
        let (Err(RestoreError::Store(error)), Ok(history)) = (restored, catalog.history(None))
        else {
            return;
        };
        let id = history.info.id;
        if let Some(index) = reader
            .newest_intact(id, Index(u64::MAX), &error)
            .await
            .unwrap()
        {
            let intact = self.check_restore(reader, Some(id), Target::Index(index));
            intact.await.expect("the intact point restores");
        }
    }

    pub(super) async fn check_some_times(&mut self, count: usize) {
        let Some(reader) = self.reader().await else {
            return;
        };
        for _ in 0..count {
            let span = (self.truth.now() - self.began).num_milliseconds();
            let millis = self.below(span as u64 + 1);
            self.note(format_args!("restore to {millis} ms"));
            let time = self.began + TimeDelta::milliseconds(millis as i64);
            drop(self.check_time(&reader, time).await);
        }
    }

    /// Restores to a time, and checks rule 2.
    async fn check_time(&mut self, reader: &Reader, time: Time) -> Result<Keys, RestoreError> {
        let (plan, keys) = self.check_restore(reader, None, Target::Time(time)).await?;
        let timelines = self
            .model(plan.history.id)
            .timelines_with(plan.target, &keys);
        let plain = reader.catalog().history(None).unwrap().info.id;
        let is_drill = self.model(plan.history.id).is_drill && !self.model(plain).is_drill;
        assert!(!is_drill || !plan.warnings.is_empty(), "rule 4: a drill");
        let is_unconfirmed = plan
            .warnings
            .iter()
            .any(|it| it.contains("the backup ends at"));
        let wrong = timelines.iter().map(|timeline| {
            // The plan says that writes after the backup's last one may be missing.
            let lacking = timeline
                .lacking_write(&keys, time)
                .filter(|_| !is_unconfirmed);
            timeline.later_write(&keys, time).or(lacking)
        });
        if let Some(wrong) = wrong.collect::<Option<Vec<_>>>() {
            panic!(
                "rule 2: {time} gives index {}, despite {wrong:?}",
                plan.target.0
            );
        }
        Ok(keys)
    }

    /// Checks rule 3.
    pub(super) fn check_retention(
        &mut self,
        before: &Catalog,
        after: &Catalog,
        policy: &Retention,
    ) {
        self.observe();
        for old in before.histories() {
            let new = after.history(Some(old.info.id)).unwrap();
            let (model, old_ranges, ranges) = (self.model(old.info.id), old.ranges(), new.ranges());
            let count = policy.keep_last.unwrap_or(1);
            let fewest = count.min(old.snapshots.len());
            assert!(new.snapshots.len() >= fewest, "rule 3: too few snapshots");
            // The prune also counts the snapshots that the writer has added since `before`.
            let oldest = new.snapshots.iter().rev().nth(count - 1);
            let keeps_all = policy.keep_last.is_none() && policy.keep_for.is_none();
            let cutoff = policy
                .keep_for
                .map(|age| model.last_running - age + PRECISION);
            for (write, index, _) in model.timeline.acknowledged() {
                let is_promised = keeps_all
                    || oldest.is_none_or(|it| index >= it.index())
                    || cutoff.is_some_and(|it| write.sent > it) && model.abandoned.is_empty();
                let is_lost = covers(&old_ranges, index) && !covers(&ranges, index);
                assert!(!(is_promised && is_lost), "rule 3: {write:?} was pruned");
            }
        }
    }

    /// Checks rule 4.
    pub(super) async fn check_holder(&mut self) {
        let Some(catalog) = self.reader().await.map(|reader| reader.catalog()) else {
            return;
        };
        let Some(holder) = catalog.histories().last().map(|it| it.info.id) else {
            return;
        };
        let before = self.holder.replace((holder, self.truth.now()));
        if let Some((_, checked)) = before.filter(|it| it.0 != holder && !self.is_damaged) {
            // The record of a takeover may have been on its way to a slow store.
            let since = checked - TimeDelta::seconds(3);
            let had_quorum = self.model(holder).last_quorum >= since;
            assert!(had_quorum, "rule 4: a history without a quorum took over");
        }
        let is_restorable = |model: &&History| {
            let stored = catalog.history(Some(model.genesis));
            !model.is_drill && stored.is_ok_and(|it| it.restorable_index().is_some())
        };
        let newest = self.histories.iter().rfind(is_restorable);
        let plain = catalog.history(None).map(|it| self.model(it.info.id));
        if let Some(plain) = plain.ok().filter(|it| !it.is_drill) {
            let newest = newest.map(|it| it.genesis);
            assert_eq!(
                Some(plain.genesis),
                newest,
                "rule 4: not the newest history"
            );
        }
    }

    fn statuses(&self) -> Vec<BackupStatus> {
        let running = self.running(self.current);
        running.map(|it| it.backup.status()).collect()
    }

    fn reports_failure(&self) -> bool {
        self.running(self.current).any(|it| {
            let metrics = it.net.metrics().openmetrics();
            let is_counted = metrics.contains("quorate_backup_failing{group=\"live\"} 1");
            it.backup.status().failure.is_some() && is_counted
        })
    }

    /// Writes a key, and returns it once a member advertises it as restorable.
    pub(super) async fn write_and_store(&mut self) -> Option<u64> {
        self.note("write one key");
        let mut key = None;
        for _ in 0..10 {
            if key.is_none() {
                key = self.write().await;
            }
        }
        let timeline = &self.histories[self.current].timeline;
        let index = timeline
            .writes
            .last()
            .unwrap()
            .acknowledged
            .expect("a write")
            .0;
        let is_stored = |world: &Self| {
            let mut statuses = world.statuses().into_iter();
            statuses.any(|it| it.restorable_index >= Some(index) && it.failure.is_none())
        };
        let is_stored = self.until(10 * LEASE_TIMEOUT_MS, is_stored).await;
        key.filter(|_| is_stored)
    }

    /// Returns a time in the middle of a pause, and the stored write that ends the pause.
    async fn pause_and_store(&mut self) -> (Time, u64) {
        elapse(3_000).await;
        let time = self.truth.now();
        elapse(3_000).await;
        let key = self.write_and_store().await;
        (time, key.expect("the backup goes on"))
    }

    /// Returns true if the store has all entries between the last two acknowledged writes.
    async fn has_log_of_pause(&self) -> bool {
        let history = &self.histories[self.current];
        let indexes = Vec::from_iter(history.timeline.acknowledged().map(|it| it.1));
        let (first, last) = (indexes[indexes.len() - 2], indexes[indexes.len() - 1]);
        let catalog = self.reader().await.unwrap().catalog();
        let runs = catalog.history(Some(history.genesis)).unwrap().log_ranges();
        runs.iter().any(|it| it.0 <= first.next() && last <= it.1)
    }

    /// Ends all faults, and checks that the backup works again or says why not.
    pub(super) async fn finish(&mut self) {
        for machine in 0..self.machines.len() {
            self.machines[machine].clock.set_error(TimeDelta::zero());
            // An old history with a quorum may keep a store that the new one has never written to.
            if self.machines[machine].history != self.current {
                self.stop(machine, false).await;
            }
        }
        self.heal().await;
        let first = self.write_and_store().await;
        if self.is_damaged {
            return Box::pin(self.check_audit()).await;
        }
        let Some(first) = first else {
            let was_put_back = !self.histories[self.current].abandoned.is_empty();
            let is_explained = was_put_back && self.reports_failure();
            assert!(is_explained, "the backup is stuck: {:#?}", self.statuses());
            self.check_some_indexes(4).await;
            return;
        };
        let (mut first, (mut time, mut second)) = (first, self.pause_and_store().await);
        // A new writer whose log starts at the store's end cannot compare the logs. It continues
        // from a snapshot, so the times before its first write are refused.
        if !self.has_log_of_pause().await {
            first = second;
            (time, second) = self.pause_and_store().await;
        }
        let reader = self.reader().await.unwrap();
        let keys = self.check_time(&reader, time).await;
        let keys = keys.unwrap_or_else(|error| {
            let catalog = reader.catalog();
            panic!("rule 2: a correct time is refused: {error}\n{catalog:?}")
        });
        assert!(keys.contains(&first) && !keys.contains(&second), "rule 2");
        let latest = self.check_restore(&reader, None, Target::Latest).await;
        assert!(latest.unwrap().1.contains(&second), "rule 4");
        self.check_some_indexes(3).await;
        self.check_some_times(6).await;
    }

    /// Checks rule 5.
    async fn check_audit(&mut self) {
        let genesis = Some(self.histories[self.current].genesis);
        self.note("wait for the audit of the newest point");
        if self.until(30_000, Self::reports_failure).await {
            return;
        }
        let reader = self.reader().await.expect("rule 5: the store opens");
        let latest = self.check_restore(&reader, genesis, Target::Latest).await;
        let advertised = self.statuses().iter().map(|it| it.restorable_index).max();
        let (plan, _) = latest.expect("rule 5: the newest point restores");
        assert!(Some(Some(plan.target)) >= advertised, "rule 5");
        self.note("wait for the audit of all points");
        if self
            .until(self.audit_period_ms + 5_000, Self::reports_failure)
            .await
        {
            return;
        }
        let error = self.check_some_indexes(30).await;
        assert!(error.is_none(), "rule 5: nobody reports {error:?}");
    }
}
