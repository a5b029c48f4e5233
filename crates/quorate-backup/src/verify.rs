//! Verification of every object that the catalog refers to.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use futures::{StreamExt, stream};
use quorate_vault::Depth;
use serde::Serialize;

use crate::{
    catalog::{
        Catalog,
        history::{History, Span},
    },
    error::{Result, StoreError},
    journal::{Journal, View},
    name::{Kind, Name, ObjectRef},
    reader::Reader,
    task::prefetch,
};

/// One missing or damaged object, or one mismatch.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[non_exhaustive]
pub struct Problem {
    /// The object, or the range of entries.
    pub object: String,
    /// A description that includes the object and what depends on it.
    pub message: String,
}

impl Problem {
    /// Creates a problem.
    pub fn new(object: impl Into<String>, message: impl Into<String>) -> Self {
        Self {
            object: object.into(),
            message: message.into(),
        }
    }

    fn of(error: &StoreError, role: &str) -> Self {
        let object = match error {
            StoreError::Missing { object } | StoreError::Damaged { object, .. } => object,
            _ => Kind::Journal.directory(),
        };
        Self::new(object, format!("{error} ({role})"))
    }
}

/// The result of a verification.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize)]
#[non_exhaustive]
pub struct Report {
    /// All problems. The backup is intact if there are none.
    pub problems: Vec<Problem>,
    /// The number of snapshots that were checked.
    pub snapshots: u64,
    /// The number of segments that were checked.
    pub segments: u64,
    /// The number of segments, pages, manifests and parts.
    pub objects: u64,
    /// Their stored size.
    pub bytes: u64,
}

/// The reason why the catalog needs an object.
#[derive(Clone, Debug)]
pub(crate) enum Need {
    Log(Box<Span>),
    /// A manifest or a part, with the index of the newest snapshot that has it.
    Snapshot(ObjectRef, u64),
}

impl Need {
    fn object(&self) -> ObjectRef {
        match self {
            Self::Log(span) => span.object,
            Self::Snapshot(object, _) => *object,
        }
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.object().bytes
    }

    fn role(&self) -> String {
        match self {
            Self::Log(span) => format!("entries {} to {}", span.first.index.0, span.last.index.0),
            Self::Snapshot(_, index) => format!("snapshot at index {index}"),
        }
    }
}

/// The objects that a catalog refers to, and the damage that was found among them.
#[derive(Debug, Default)]
pub(crate) struct Inventory {
    pub(crate) needed: BTreeMap<Name, Need>,
    pub(crate) damage: BTreeMap<Name, StoreError>,
}

impl Inventory {
    fn note<T>(&mut self, name: Name, result: Result<T>) -> Result<Option<T>> {
        match result {
            Ok(value) => Ok(Some(value)),
            Err(error) if error.is_damage() => {
                self.damage.insert(name, error);
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    pub(crate) fn problems(&self) -> Vec<Problem> {
        let role = |name| self.needed.get(name).map(Need::role).unwrap_or_default();
        let damage = self.damage.iter();
        damage.map(|it| Problem::of(it.1, &role(it.0))).collect()
    }

    /// Fails with the first damage.
    pub(crate) fn require_intact(mut self) -> Result<Self> {
        match self.damage.pop_first() {
            Some((_, error)) => Err(error),
            None => Ok(self),
        }
    }
}

impl Reader {
    /// Checks the whole backup, without the local cache, and reports all problems.
    ///
    /// [`Depth::Shallow`] reads the metadata, and checks the hash chain's links and the existence
    /// and size of every segment and part. [`Depth::Deep`] also reads every segment and part. A
    /// concurrent writer, prune or compaction causes no false problem.
    ///
    /// # Errors
    /// The store is unreachable. Damage is not an error.
    pub async fn verify(&self, depth: Depth) -> Result<Report> {
        let reader = self.uncached();
        let (view, mut problems) = Box::pin(reader.verify_journal()).await?;
        let catalog = view.catalog;
        let mut inventory = Box::pin(reader.inventory(&catalog)).await?;
        let is_deep = depth == Depth::Deep;
        reader.check_objects(&mut inventory, |_, _| is_deep).await?;
        if !inventory.damage.is_empty() {
            // A concurrent prune or compaction deletes objects that the older catalog needed.
            let (newer, _) = Box::pin(reader.verify_journal()).await?;
            if newer.catalog.generation != catalog.generation {
                let newer = Box::pin(reader.inventory(&newer.catalog)).await?;
                inventory
                    .damage
                    .retain(|name, _| newer.needed.contains_key(name));
            }
        }
        problems.extend(inventory.problems());
        for history in &catalog.histories {
            problems.extend(Box::pin(reader.check_terms(history)).await?);
        }
        let statuses: Vec<_> = catalog.histories.iter().map(History::status).collect();
        Ok(Report {
            problems,
            snapshots: statuses.iter().map(|status| status.snapshots).sum(),
            segments: statuses.iter().map(|status| status.segments).sum(),
            objects: inventory.needed.len() as u64,
            bytes: inventory.needed.values().map(Need::bytes).sum(),
        })
    }

    /// Checks that the terms of a history's segments and snapshots fit one log.
    async fn check_terms(&self, history: &History) -> Result<Option<Problem>> {
        let mut cursors = Vec::from_iter(history.snapshots.iter().map(|it| it.about.cursor));
        let mut segments = self.expand_all(history.log.clone());
        while let Some(span) = segments.next().await {
            match span {
                Ok(span) => cursors.extend([span.first, span.last]),
                // The inventory reports the page.
                Err(error) if error.is_damage() => {}
                Err(error) => return Err(error),
            }
        }
        cursors.sort_by_key(|cursor| (cursor.index, Reverse(cursor.term)));
        let mixed = cursors.windows(2).find(|it| it[1].term < it[0].term);
        Ok(mixed.map(|pair| {
            let object = format!("history {}", history.info.id.short());
            let message = format!(
                "{object} mixes two logs: cursor {} follows cursor {}. The group was probably put \
                 back from a copy, and the points from there to the next snapshot are wrong",
                pair[1], pair[0]
            );
            Problem::new(object, message)
        }))
    }

    /// Loads the catalog from the store, and reads all records and summaries above the floor.
    async fn verify_journal(&self) -> Result<(View, Vec<Problem>)> {
        let mut journal = Journal::new(self.objects.clone(), View::default())?;
        let (view, damage) = match journal.load().await {
            Ok((damage, _)) => (journal.view.clone(), damage),
            Err(error) if error.is_damage() => {
                (self.lock().await.journal.view.clone(), Some(error))
            }
            Err(error) => return Err(error),
        };
        let role = "later changes of the backup cannot be read";
        let mut problems = Vec::from_iter(damage.map(|error| Problem::of(&error, role)));
        let client = &self.objects.client;
        let mut listed = BTreeSet::new();
        for kind in [Kind::Journal, Kind::Summary] {
            listed.extend(client.list(kind, None).await?.into_keys());
        }
        let records = view.floor.max(1)..=view.catalog.head;
        listed.extend(records.map(|number| Name::numbered(Kind::Journal, number)));
        listed.extend((view.floor > 0).then(|| Name::numbered(Kind::Summary, view.floor)));
        listed.retain(|name| name.number >= view.floor);
        listed.extend((view.floors > 0).then(|| Name::numbered(Kind::Floor, view.floors)));
        let objects = self.objects.clone();
        let mut reads = prefetch(stream::iter(listed), objects.downloads, move |name| {
            let objects = objects.clone();
            async move {
                let found = objects.find(&name).await;
                let found = found.and_then(|it| it.ok_or_else(|| objects.client.missing(&name)));
                (name, found)
            }
        });
        let mut inventory = Inventory::default();
        while let Some((name, found)) = reads.next().await {
            inventory.note(name, found)?;
        }
        // A concurrent truncation deletes the records and summaries below its floor.
        if !inventory.damage.is_empty()
            && let Err(error) = journal.refresh(false).await
            && !error.is_damage()
        {
            return Err(error);
        }
        for (name, error) in inventory.damage {
            let problem = Problem::of(&error, "the backup's catalog");
            let is_needed = name.kind == Kind::Floor || name.number >= journal.view.floor;
            if is_needed && problems.iter().all(|it| it.object != problem.object) {
                problems.push(problem);
            }
        }
        Ok((view, problems))
    }

    /// Reads all pages and manifests, to find every object that `catalog` refers to.
    pub(crate) async fn inventory(&self, catalog: &Catalog) -> Result<Inventory> {
        let mut inventory = Inventory::default();
        for history in &catalog.histories {
            for pair in history.log.windows(2) {
                if pair[0].precedes(&pair[1]) && pair[0].chain_out != pair[1].chain_in {
                    let error = self.broken_chain(&pair[1]);
                    inventory.damage.insert(pair[1].name(), error);
                }
            }
            let (reader, downloads) = (self.clone(), self.objects.downloads);
            let mut pages = prefetch(stream::iter(history.log.clone()), downloads, move |span| {
                let reader = reader.clone();
                async move { (reader.expand(&span).await, span) }
            });
            while let Some((segments, span)) = pages.next().await {
                let segments = inventory.note(span.name(), segments)?.unwrap_or_default();
                for span in segments.into_iter().chain([span]) {
                    inventory.needed.insert(span.name(), Need::Log(span.into()));
                }
            }
            let (reader, snapshots) = (self.clone(), stream::iter(history.snapshots.clone()));
            let mut manifests = prefetch(snapshots, downloads, move |snapshot| {
                let reader = reader.clone();
                async move { (reader.part_list(&snapshot).await, snapshot) }
            });
            while let Some((parts, snapshot)) = manifests.next().await {
                let name = snapshot.manifest.name(Kind::Manifest);
                let need = |object| Need::Snapshot(object, snapshot.index().0);
                inventory
                    .needed
                    .insert(name.clone(), need(snapshot.manifest));
                for part in inventory.note(name, parts)?.unwrap_or_default() {
                    inventory
                        .needed
                        .insert(part.object.name(Kind::Part), need(part.object));
                }
            }
        }
        Ok(inventory)
    }

    /// Reads the segments and parts that `must_read` selects, and the objects that the listing
    /// lacks or shows with another size. A listing alone never proves damage.
    pub(crate) async fn check_objects(
        &self,
        inventory: &mut Inventory,
        must_read: impl Fn(&Name, &Need) -> bool,
    ) -> Result<()> {
        let mut listed = BTreeMap::new();
        for kind in BTreeSet::from_iter(inventory.needed.keys().map(|name| name.kind)) {
            listed.append(&mut self.objects.client.list(kind, None).await?);
        }
        let mut suspects = Vec::new();
        for (name, need) in &inventory.needed {
            let is_data = matches!(name.kind, Kind::Segment | Kind::Part);
            if (is_data && must_read(name, need)) || listed.get(name) != Some(&need.bytes()) {
                suspects.push((name.clone(), need.clone()));
            }
        }
        let (reader, downloads) = (self.clone(), self.objects.downloads);
        let mut reads = prefetch(stream::iter(suspects), downloads, move |(name, need)| {
            let reader = reader.clone();
            async move {
                let read = match need {
                    Need::Log(span) if !span.is_page() => {
                        reader.read_segment(&span).await.map(drop)
                    }
                    need => reader
                        .objects
                        .read(name.kind, need.object())
                        .await
                        .map(drop),
                };
                (name, read)
            }
        });
        while let Some((name, read)) = reads.next().await {
            inventory.note(name, read)?;
        }
        Ok(())
    }
}
