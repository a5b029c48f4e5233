//! The journal: numbered, create-only records that order all changes of a backup.
//!
//! A process commits by creating the record after the newest one that it has read. If the name is
//! taken, the process reads the new records, checks its change again and retries.
//!
//! Deleting old records would let a paused process create a record under a freed number and take
//! that for a commit. A truncation therefore first creates the next *floor*, and floors are never
//! deleted. After reading or creating records, a process looks for a new floor. If the floor is
//! above any of those records, the process discards its catalog and loads a summary.

use std::sync::Arc;

use bytes::Bytes;
use futures::{StreamExt, stream};
use serde::{Deserialize, Serialize};

use crate::{
    catalog::{Catalog, Change},
    error::{Result, StoreError},
    hash::Hash,
    limits,
    name::{Kind, Name},
    objects::{Objects, json},
    task::{blocking, prefetch},
};

#[derive(Serialize, Deserialize)]
struct Record {
    /// The hash of the previous record.
    previous: Hash,
    author: Hash,
    change: Change,
}

/// A position in the journal, with the catalog there.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct View {
    #[serde(with = "shared")]
    pub(crate) catalog: Arc<Catalog>,
    /// The number of floors.
    pub(crate) floors: u64,
    /// The oldest record that is not truncated; 0 before the first truncation.
    pub(crate) floor: u64,
    /// The newest summary that is known to exist.
    summarized: u64,
}

/// One process's access to the journal. Every method is cancel-safe: the view changes only once the
/// floor check has passed.
#[derive(Debug)]
pub(crate) struct Journal {
    objects: Objects,
    pub(crate) author: Hash,
    pub(crate) view: View,
    /// Whether the last request showed that the store has lost the view's newest record.
    pub(crate) is_lost: bool,
    idle_polls: u64,
}

impl Journal {
    pub(crate) fn new(objects: Objects, view: View) -> Result<Self> {
        let author = Hash::random()?;
        Ok(Self {
            objects,
            author,
            view,
            is_lost: false,
            idle_polls: 0,
        })
    }

    /// Reads the journal from the newest intact summary on.
    ///
    /// Returns the damage that was found. If a record is damaged, the view ends before that record,
    /// and the first value is its error. The second value lists damaged summaries.
    pub(crate) async fn load(&mut self) -> Result<(Option<StoreError>, Vec<StoreError>)> {
        for _ in 0..limits::ATTEMPTS {
            let mut view = View::default();
            let floors = self.objects.client.list(Kind::Floor, None).await?;
            view.floors = floors
                .last_key_value()
                .map_or(0, |it| it.0.number.saturating_sub(1));
            self.read_floors(&mut view).await?;
            let floors = view.floors;
            let mut skipped = Vec::new();
            let loaded = match self.read_summary(&mut view, &mut skipped).await {
                Ok(()) => self.read_listed(&mut view).await,
                Err(error) => Err(error),
            };
            self.read_floors(&mut view).await?;
            let damage = match loaded {
                _ if view.floors != floors => continue,
                Ok(()) => None,
                Err(error) if error.is_damage() && view.catalog.head > 0 => Some(error),
                Err(error) => return Err(error),
            };
            if view.catalog.head < self.view.catalog.head {
                return Err(damage.unwrap_or_else(|| self.lost()));
            }
            self.view = view;
            return Ok((damage, skipped));
        }
        Err(StoreError::Conflict)
    }

    async fn reload(&mut self) -> Result<()> {
        self.load().await?.0.map_or(Ok(()), Err)
    }

    fn lost(&self) -> StoreError {
        StoreError::Lost {
            location: self.objects.client.location(),
            seen: self.view.catalog.head,
            cache: None,
        }
    }

    async fn read_floors(&self, view: &mut View) -> Result<()> {
        loop {
            let name = Name::numbered(Kind::Floor, view.floors + 1);
            let floor = match self.objects.find(&name).await {
                Ok(Some(content)) => self.objects.parse(&name, &content)?,
                Ok(None) => return Ok(()),
                // A floor names a summary, so the newest summary is a safe upper bound.
                Err(error) if error.is_damage() => {
                    let summaries = self.objects.client.list(Kind::Summary, None).await?;
                    summaries.last_key_value().ok_or(error)?.0.number
                }
                Err(error) => return Err(error),
            };
            view.floor = view.floor.max(floor);
            view.floors += 1;
        }
    }

    async fn read_summary(&self, view: &mut View, skipped: &mut Vec<StoreError>) -> Result<()> {
        let listed = self.objects.client.list(Kind::Summary, None).await?;
        let mut numbers: Vec<u64> = listed.keys().map(|name| name.number).collect();
        numbers.retain(|number| *number > view.floor);
        numbers.insert(0, view.floor);
        for number in numbers.into_iter().rev() {
            if number == 0 {
                return Ok(());
            }
            match self.summary(number).await {
                Ok(catalog) => {
                    view.catalog = Arc::new(catalog);
                    view.summarized = number;
                    return Ok(());
                }
                Err(error) if error.is_damage() && number > view.floor => skipped.push(error),
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    async fn summary(&self, number: u64) -> Result<Catalog> {
        let (name, objects) = (Name::numbered(Kind::Summary, number), self.objects.clone());
        let content = objects.find(&name).await?;
        let content = content.ok_or_else(|| objects.client.missing(&name))?;
        blocking(move || objects.parse(&name, &content)).await
    }

    /// Reads the records after the view. The listing reveals records beyond a missing one, and
    /// allows concurrent downloads.
    async fn read_listed(&self, view: &mut View) -> Result<()> {
        let (head, objects) = (view.catalog.head, self.objects.clone());
        let listed = objects.client.list(Kind::Journal, Some(head)).await?;
        let last = listed.last_key_value().map_or(head, |it| it.0.number);
        let mut records = prefetch(stream::iter(head + 1..=last), objects.downloads, move |n| {
            let objects = objects.clone();
            async move {
                let name = Name::numbered(Kind::Journal, n);
                let content = objects.find(&name).await?;
                content.ok_or_else(|| objects.client.missing(name))
            }
        });
        while let Some(content) = records.next().await {
            self.apply(view, &content?)?;
        }
        self.read_new(view).await
    }

    /// Reads at least the records that existed when the call began.
    ///
    /// A writer near the store can add records faster than this process reads them one by one.
    /// After a few records, the end is therefore fixed first, and the rest is read concurrently.
    async fn read_new(&self, view: &mut View) -> Result<()> {
        for _ in 0..limits::SEQUENTIAL_RECORDS {
            let name = Name::numbered(Kind::Journal, view.catalog.head + 1);
            match self.objects.find(&name).await? {
                Some(content) => self.apply(view, &content)?,
                None => return Ok(()),
            }
        }
        let head = view.catalog.head;
        let numbers = stream::iter(head + 1..self.unused_number_after(head).await?);
        let objects = self.objects.clone();
        let mut records = prefetch(numbers, objects.downloads, move |number| {
            let objects = objects.clone();
            async move { objects.find(&Name::numbered(Kind::Journal, number)).await }
        });
        while let Some(found) = records.next().await
            && let Some(content) = found?
        {
            self.apply(view, &content)?;
        }
        Ok(())
    }

    /// Finds a number without a record by exponential search, because a listing may be stale.
    async fn unused_number_after(&self, head: u64) -> Result<u64> {
        let mut distance: u64 = 1;
        loop {
            let number = head.saturating_add(distance);
            let name = Name::numbered(Kind::Journal, number).to_string();
            if number == u64::MAX || !self.objects.client.exists(&name).await? {
                return Ok(number);
            }
            distance = distance.saturating_mul(2);
        }
    }

    fn apply(&self, view: &mut View, content: &Bytes) -> Result<()> {
        let name = Name::numbered(Kind::Journal, view.catalog.head + 1);
        let record: Record = self.objects.parse(&name, content)?;
        if record.previous != view.catalog.head_hash
            || view.catalog.check(record.author, &record.change).is_err()
        {
            let reason = "it does not continue the previous journal record";
            return Err(self.objects.client.damaged(name, reason));
        }
        Arc::make_mut(&mut view.catalog).apply(record.author, record.change, Hash::of(content));
        Ok(())
    }

    /// Checks the floors after records beyond the view were read or created. Returns the view with
    /// the new floors, or `None` if the journal was truncated beyond the view.
    async fn confirm(&self) -> Result<Option<View>> {
        let (mut view, head) = (self.view.clone(), self.view.catalog.head);
        // This request comes first, so a record that a truncation has deleted implies a new floor.
        let is_present = self.has_head().await?;
        self.read_floors(&mut view).await?;
        match view.floor <= head {
            true if !is_present => Err(self.lost()),
            is_current => Ok(is_current.then_some(view)),
        }
    }

    /// Returns true if the store still has the view's newest record. A damaged record counts,
    /// because a summary can replace it.
    async fn has_head(&self) -> Result<bool> {
        let catalog = &self.view.catalog;
        if catalog.head == 0 {
            return Ok(true);
        }
        let name = Name::numbered(Kind::Journal, catalog.head);
        match self.objects.find(&name).await {
            Ok(found) => Ok(found.is_some_and(|it| Hash::of(&it) == catalog.head_hash)),
            Err(error) if error.is_damage() => Ok(true),
            Err(error) => Err(error),
        }
    }

    /// Refreshes the view with one request if nothing has changed. A truncation or a loss shows
    /// only after [`limits::PRESENCE_POLLS`] calls, or at the next commit.
    pub(crate) async fn refresh_idle(&mut self) -> Result<()> {
        self.idle_polls += 1;
        let next = Name::numbered(Kind::Journal, self.view.catalog.head + 1).to_string();
        let checks_head = self.idle_polls.is_multiple_of(limits::PRESENCE_POLLS);
        if self.is_lost
            || self.objects.client.exists(&next).await?
            || (checks_head && !self.has_head().await?)
        {
            return self.refresh(false).await;
        }
        Ok(())
    }

    /// Reads the records that others have added. `listed` uses a listing, which is faster for many
    /// records and dearer for none.
    pub(crate) async fn refresh(&mut self, listed: bool) -> Result<()> {
        let refreshed = self.try_refresh(listed).await;
        match &refreshed {
            Ok(()) => self.is_lost = false,
            Err(error) => self.is_lost |= error.is_damage(),
        }
        refreshed
    }

    async fn try_refresh(&mut self, listed: bool) -> Result<()> {
        let mut ahead = self.view.clone();
        let read = match listed {
            true => self.read_listed(&mut ahead).await,
            false => self.read_new(&mut ahead).await,
        };
        let read = match read {
            Err(error) if !error.is_damage() => return Err(error),
            read => read,
        };
        let Some(view) = self.confirm().await? else {
            return self.reload().await;
        };
        read?;
        self.view = View {
            catalog: ahead.catalog,
            ..view
        };
        Ok(())
    }

    /// Appends a change.
    ///
    /// After [`StoreError::Request`] or [`StoreError::Conflict`] the change may still have been
    /// committed, so the caller derives its next attempt from the catalog.
    pub(crate) async fn commit(&mut self, change: Change) -> Result<()> {
        for _ in 0..limits::ATTEMPTS {
            self.view.catalog.check(self.author, &change)?;
            // A record in an emptied store would keep a new backup from starting there.
            if !self.has_head().await? {
                self.refresh(false).await?;
                continue;
            }
            let catalog = &self.view.catalog;
            let name = Name::numbered(Kind::Journal, catalog.head + 1);
            let content = json(&Record {
                previous: catalog.head_hash,
                author: self.author,
                change: change.clone(),
            })?;
            // A record that does not read back would end the journal for every reader.
            let record = serde_json::from_slice::<Record>(&content);
            record.map_err(|error| StoreError::Invalid(format!("invalid metadata: {error}")))?;
            let stored = self.objects.seal(&name, content.clone()).await?;
            if !self
                .objects
                .client
                .create(&name.to_string(), stored)
                .await?
            {
                self.refresh(false).await?;
                // An earlier attempt with the same content may have arrived late.
                match self.view.catalog.head_hash == Hash::of(&content) {
                    true => return Ok(()),
                    false => continue,
                }
            }
            let Some(view) = self.confirm().await? else {
                // The record may be real or under a freed number. Repeating a change is safe
                // either way: the change is idempotent, or fails its check the second time.
                self.reload().await?;
                continue;
            };
            self.view = view;
            Arc::make_mut(&mut self.view.catalog).apply(self.author, change, Hash::of(&content));
            return Ok(());
        }
        Err(StoreError::Conflict)
    }

    pub(crate) fn is_summary_due(&self) -> bool {
        let catalog = &self.view.catalog;
        let interval = catalog.lines() / limits::SUMMARY_LINES_PER_RECORD;
        catalog.head - self.view.summarized >= interval.max(limits::SUMMARY_RECORDS)
    }

    /// Writes a summary of the catalog, and returns its number.
    pub(crate) async fn summarize(&mut self) -> Result<u64> {
        let catalog = Arc::clone(&self.view.catalog);
        let name = Name::numbered(Kind::Summary, catalog.head);
        let content = blocking(move || json(&*catalog)).await?;
        let stored = self.objects.seal(&name, content).await?;
        // Every process derives the same catalog from the same records.
        self.objects.client.put(&name.to_string(), stored).await?;
        self.view.summarized = name.number;
        Ok(name.number)
    }

    /// Allows the deletion of the records and summaries before `summary`, which must exist.
    pub(crate) async fn raise_floor(&mut self, summary: u64) -> Result<()> {
        for _ in 0..limits::ATTEMPTS {
            self.refresh(false).await?;
            let name = Name::numbered(Kind::Floor, self.view.floors + 1);
            let floor = json(&summary.max(self.view.floor))?;
            let stored = self.objects.seal(&name, floor).await?;
            if self
                .objects
                .client
                .create(&name.to_string(), stored)
                .await?
            {
                return self.refresh(false).await;
            }
        }
        Err(StoreError::Conflict)
    }
}

/// Serializes the shared catalog by value.
mod shared {
    use std::sync::Arc;

    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use crate::catalog::Catalog;

    pub(super) fn serialize<S: Serializer>(it: &Arc<Catalog>, to: S) -> Result<S::Ok, S::Error> {
        Catalog::serialize(it, to)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        from: D,
    ) -> Result<Arc<Catalog>, D::Error> {
        Catalog::deserialize(from).map(Arc::new)
    }
}
