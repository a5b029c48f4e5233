//! Checks by listing that the objects behind the advertised points still exist.
//!
//! Stores lose objects to expiry rules, clean-up scripts and incomplete copies. An audit reads
//! only metadata, so it finds missing and truncated objects. Altered bytes need a deep verify.

use quorate_core::{GenesisId, Index};

use crate::{
    catalog::{Catalog, history::Snapshot},
    error::{Result, StoreError},
    header::HEADER,
    limits,
    name::{Kind, Name},
    reader::Reader,
    verify::{Inventory, Need, Problem},
};

impl Reader {
    /// Checks that the store has the objects of all points, or with `newest_of` only those of that
    /// history's newest point. Returns the problems.
    ///
    /// Costs one listing per kind of object, and reads the pages and manifests that are not cached.
    /// If the store has lost a journal record that this reader knows, a new summary replaces it.
    ///
    /// # Errors
    /// The store fails, or has lost its header or the end of its journal.
    pub async fn audit(&self, newest_of: Option<GenesisId>) -> Result<Vec<Problem>> {
        Box::pin(self.audit_journal()).await?;
        for _ in 0..limits::ATTEMPTS {
            let mut catalog = Catalog::clone(&self.catalog());
            if let Some(id) = newest_of {
                catalog.histories.retain(|it| it.info.id == id);
                for history in &mut catalog.histories {
                    let newest = history.snapshots.pop();
                    let after = newest.as_ref().map_or(Index(0), Snapshot::index);
                    history.log.retain(|span| span.last.index > after);
                    history.snapshots = Vec::from_iter(newest);
                }
            }
            let problems = self.checked(&catalog, None).await?.problems();
            if !problems.is_empty() {
                self.refresh().await?;
            }
            // A prune or a compaction deletes objects only in a later generation.
            if problems.is_empty() || self.catalog().generation == catalog.generation {
                return Ok(problems);
            }
        }
        Err(StoreError::Conflict)
    }

    async fn audit_journal(&self) -> Result<()> {
        let client = &self.objects.client;
        let view = {
            let mut guard = self.lock().await;
            guard.journal.refresh(false).await?;
            guard.journal.view.clone()
        };
        let has_header = client.exists(HEADER).await?;
        let summaries = client.list(Kind::Summary, None).await?;
        let summary = summaries.last_key_value().map_or(0, |it| it.0.number);
        let records = client.list(Kind::Journal, Some(summary)).await?;
        let is_listed = |number| records.contains_key(&Name::numbered(Kind::Journal, number));
        if has_header && summary >= view.floor && (summary + 1..=view.catalog.head).all(is_listed) {
            return Ok(());
        }
        // The whole store may have been deleted since the first refresh. That needs other advice
        // than a lost header, and a summary would keep a new backup from starting there.
        let mut guard = self.lock().await;
        guard.journal.refresh(false).await?;
        if !has_header {
            return Err(client.missing(HEADER));
        }
        tracing::warn!(
            target: "quorate::backup", store = self.location(),
            "the store lacks records of its journal; writing a summary in their place"
        );
        guard.journal.summarize().await.map(drop)
    }

    async fn checked(&self, catalog: &Catalog, suspect: Option<&str>) -> Result<Inventory> {
        let mut inventory = Box::pin(self.inventory(catalog)).await?;
        let is_suspect = |name: &Name| suspect.is_some_and(|it| it.ends_with(&name.to_string()));
        let must_read = |name: &Name, _: &Need| is_suspect(name);
        Box::pin(self.check_objects(&mut inventory, must_read)).await?;
        Ok(inventory)
    }

    /// Returns the newest index up to `limit` whose objects exist, after a restore of `history`
    /// has failed with `damage`. Costs as much as [`Reader::audit`], and writes nothing.
    ///
    /// # Errors
    /// The store fails, or has no such history.
    pub async fn newest_intact(
        &self,
        history: GenesisId,
        limit: Index,
        damage: &StoreError,
    ) -> Result<Option<Index>> {
        let mut catalog = Catalog::clone(&self.catalog());
        catalog.histories.retain(|it| it.info.id == history);
        let history = catalog.history(Some(history))?;
        let suspect = match damage {
            StoreError::Damaged { object, .. } => Some(object.as_str()),
            _ => None,
        };
        let inventory = self.checked(&catalog, suspect).await?;
        let (ranges, mut limit) = (history.ranges(), limit);
        let snapshots = history.snapshots.iter().rev().map(Some);
        for snapshot in snapshots.chain(history.replays_from_empty().then_some(None)) {
            let first = snapshot.map_or(Index(0), Snapshot::index);
            let range = ranges.iter().find(|it| first <= it.last && first <= limit);
            let Some(mut last) = range.map(|range| range.last.min(limit)) else {
                continue;
            };
            for need in inventory.damage.keys().map(|it| inventory.needed.get(it)) {
                if let Some(Need::Log(span)) = need
                    && span.overlaps(first.next(), last)
                {
                    last = Index(span.first.index.0 - 1).max(first);
                }
            }
            if last > Index(0) && self.is_intact(snapshot, &inventory).await? {
                return Ok(Some(last));
            }
            // A restore starts from the newest snapshot before its target.
            limit = Index(first.0.saturating_sub(1));
        }
        Ok(None)
    }

    async fn is_intact(&self, snapshot: Option<&Snapshot>, inventory: &Inventory) -> Result<bool> {
        let Some(snapshot) = snapshot else {
            return Ok(true);
        };
        let is_damaged = |name: Name| inventory.damage.contains_key(&name);
        if is_damaged(snapshot.manifest.name(Kind::Manifest)) {
            return Ok(false);
        }
        let parts = self.part_list(snapshot).await?;
        Ok(!parts
            .iter()
            .any(|it| is_damaged(it.object.name(Kind::Part))))
    }
}
