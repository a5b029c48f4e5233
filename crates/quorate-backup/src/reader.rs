//! Opening a backup, and reading its snapshots and segments.

use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use futures::{
    StreamExt, TryStreamExt,
    stream::{self, BoxStream},
};
use quorate_core::{GenesisId, Index};
use quorate_env::unstable::Locked as _;
use serde::de::DeserializeOwned;

use crate::{
    cache::{self, Cache},
    catalog::{
        Catalog, Change,
        history::{PartRef, Snapshot, Span},
    },
    config::{Clock, StoreConfig},
    error::{Result, StoreError},
    header::Header,
    journal::{Journal, View},
    limits,
    name::{Kind, ObjectRef},
    objects::{Client, Objects, json},
    segment::Segment,
    task::prefetch,
};

/// An open backup. Reading needs no write access, and clones share one catalog.
///
/// The catalog is that of the last [`Reader::refresh`]. All methods are cancel-safe.
#[derive(Clone, Debug)]
pub struct Reader {
    pub(crate) objects: Objects,
    pub(crate) clock: Clock,
    cache: Option<Cache>,
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    journal: tokio::sync::Mutex<Journal>,
    /// The journal's catalog, readable while a request holds the journal.
    catalog: Mutex<Arc<Catalog>>,
}

/// Exclusive access to the journal. Dropping the guard publishes the journal's catalog.
pub(crate) struct JournalGuard<'a> {
    pub(crate) journal: tokio::sync::MutexGuard<'a, Journal>,
    published: &'a Mutex<Arc<Catalog>>,
}

impl Drop for JournalGuard<'_> {
    fn drop(&mut self) {
        let catalog = Arc::clone(&self.journal.view.catalog);
        *self.published.locked() = catalog;
    }
}

impl Reader {
    /// Opens a backup and reads its catalog.
    ///
    /// If a journal record is damaged, the catalog ends before that record. Earlier points can then
    /// still be restored, while [`Reader::refresh`] and a plan for the latest point fail.
    ///
    /// # Errors
    /// There is no backup, the key is wrong, the store is unreachable, or no catalog can be read.
    pub async fn open(config: &StoreConfig) -> Result<Self> {
        let (reader, _) = Self::connect(config, false).await?;
        Ok(reader)
    }

    /// Opens a backup. Also returns the error of a damaged record at which the catalog ends.
    pub(crate) async fn connect(
        config: &StoreConfig,
        for_writing: bool,
    ) -> Result<(Self, Option<StoreError>)> {
        let (client, header) = find_header(config, for_writing).await?;
        let codec = Arc::new(header.unlock(config)?);
        if for_writing {
            header.probe(&client).await?;
        }
        let cache = cache::directory(config).map(|directory| Cache {
            directory,
            codec: Arc::clone(&codec),
        });
        let objects = Objects {
            client,
            codec,
            downloads: config.downloads(),
        };
        let (journal, damage) = match load(&objects, cache.as_ref()).await {
            Err(StoreError::Lost { seen, .. }) => return Err(lost(config, seen)),
            loaded => loaded?,
        };
        let shared = Arc::new(Shared {
            catalog: Mutex::new(Arc::clone(&journal.view.catalog)),
            journal: tokio::sync::Mutex::new(journal),
        });
        let reader = Self {
            objects,
            clock: config.clock.clone(),
            cache,
            shared,
        };
        reader.save_cache().await;
        Ok((reader, damage))
    }

    /// Returns the backup's location, for messages.
    pub fn location(&self) -> String {
        self.objects.client.location()
    }

    /// Returns true if the backup is encrypted.
    pub fn is_encrypted(&self) -> bool {
        self.objects.codec.key_check().is_some()
    }

    /// Returns the number of downloads that may run at once.
    pub fn downloads(&self) -> usize {
        self.objects.downloads
    }

    /// Returns the catalog, without a request.
    pub fn catalog(&self) -> Arc<Catalog> {
        let catalog = self.shared.catalog.lock();
        Arc::clone(&catalog.unwrap_or_else(PoisonError::into_inner))
    }

    /// Reads the changes since the backup was opened or last refreshed.
    ///
    /// # Errors
    /// The store is unreachable, has lost data, or has a damaged journal.
    pub async fn refresh(&self) -> Result<()> {
        self.lock().await.journal.refresh(true).await
    }

    pub(crate) async fn lock(&self) -> JournalGuard<'_> {
        JournalGuard {
            journal: self.shared.journal.lock().await,
            published: &self.shared.catalog,
        }
    }

    pub(crate) async fn commit(&self, change: Change) -> Result<()> {
        Box::pin(self.lock().await.journal.commit(change)).await
    }

    pub(crate) async fn save_cache(&self) {
        if let Some(cache) = &self.cache {
            let view = self.lock().await.journal.view.clone();
            cache.save_view(view).await;
        }
    }

    /// Returns a reader that takes pages and manifests from the store itself.
    pub(crate) fn uncached(&self) -> Self {
        Self {
            cache: None,
            ..self.clone()
        }
    }

    async fn read_metadata<T: DeserializeOwned>(&self, kind: Kind, object: ObjectRef) -> Result<T> {
        let name = object.name(kind);
        if let Some(cache) = &self.cache
            && let Some(content) = cache.object(&name).await
        {
            return self.objects.parse(&name, &content);
        }
        let content = self.objects.read(kind, object).await?;
        if let Some(cache) = &self.cache {
            cache.save_object(&name, content.clone()).await;
        }
        self.objects.parse(&name, &content)
    }

    /// Returns the parts of a snapshot, in order.
    ///
    /// # Errors
    /// The manifest cannot be read.
    pub async fn part_list(&self, snapshot: &Snapshot) -> Result<Vec<PartRef>> {
        self.read_metadata(Kind::Manifest, snapshot.manifest).await
    }

    /// Downloads one part and checks its hash.
    ///
    /// # Errors
    /// The part is unreachable, missing or damaged.
    pub async fn read_part(&self, part: &PartRef) -> Result<Bytes> {
        self.objects.read(Kind::Part, part.object).await
    }

    /// Downloads the parts of a snapshot concurrently, and yields them in order.
    pub fn parts(&self, snapshot: &Snapshot) -> BoxStream<'static, Result<Bytes>> {
        let (reader, snapshot) = (self.clone(), snapshot.clone());
        let parts = async move {
            let parts = stream::iter(reader.part_list(&snapshot).await?);
            Ok::<_, StoreError>(prefetch(parts, reader.objects.downloads, move |part| {
                let reader = reader.clone();
                async move { reader.read_part(&part).await }
            }))
        };
        stream::once(parts).try_flatten().boxed()
    }

    /// Returns the segments of a page, or the segment itself.
    pub(crate) async fn expand(&self, span: &Span) -> Result<Vec<Span>> {
        if !span.is_page() {
            return Ok(vec![span.clone()]);
        }
        let segments: Vec<Span> = self.read_metadata(Kind::Page, span.object).await?;
        if Span::of_page(&segments, span.object).as_ref() != Some(span) {
            let reason = "its segments do not match the hash chain";
            return Err(self.objects.client.damaged(span.name(), reason));
        }
        Ok(segments)
    }

    /// Yields the segments of pages and segments, in order.
    pub(crate) fn expand_all(&self, spans: Vec<Span>) -> BoxStream<'static, Result<Span>> {
        let reader = self.clone();
        let pages = prefetch(stream::iter(spans), self.objects.downloads, move |span| {
            let reader = reader.clone();
            async move { reader.expand(&span).await }
        });
        let pages = pages.map_ok(|page| stream::iter(page.into_iter().map(Ok)));
        pages.try_flatten().boxed()
    }

    /// Groups consecutive segments into pages and uploads those. A single segment needs no page.
    pub(crate) async fn write_pages(
        &self,
        segments: &[Span],
        generation: u64,
    ) -> Result<Vec<Span>> {
        let runs = segments.chunk_by(Span::precedes);
        let pages: Vec<_> = runs
            .flat_map(|it| it.chunks(limits::PAGE_SEGMENTS))
            .collect();
        let mut spans = Vec::new();
        for page in pages {
            if let [segment] = page {
                spans.push(segment.clone());
                continue;
            }
            let object = self
                .objects
                .write(Kind::Page, generation, json(&page)?)
                .await?;
            let broken = || self.broken_chain(&page[0]);
            spans.push(Span::of_page(page, object).ok_or_else(broken)?);
        }
        Ok(spans)
    }

    pub(crate) fn broken_chain(&self, span: &Span) -> StoreError {
        let reason = "it does not continue the hash chain";
        self.objects.client.damaged(span.name(), reason)
    }

    /// Yields the segments that overlap `first..=last`, after checking that they form one chain.
    fn covering(
        &self,
        history: GenesisId,
        first: Index,
        last: Index,
    ) -> Result<BoxStream<'static, Result<Span>>> {
        let catalog = self.catalog();
        let history = catalog.history(Some(history))?;
        history.check_log(first, last)?;
        let spans = history.spans(first, last);
        if let Some(pair) = spans
            .windows(2)
            .find(|it| it[0].chain_out != it[1].chain_in)
        {
            return Err(self.broken_chain(&pair[1]));
        }
        let segments = self.expand_all(spans.to_vec());
        let wanted = move |span: &Span| std::future::ready(span.overlaps(first, last));
        Ok(segments.try_filter(wanted).boxed())
    }

    /// Lists the segments that hold the entries `first..=last`.
    ///
    /// # Errors
    /// The backup lacks some of the entries, or a page cannot be read.
    pub async fn segment_list(
        &self,
        history: GenesisId,
        first: Index,
        last: Index,
    ) -> Result<Vec<Span>> {
        self.covering(history, first, last)?.try_collect().await
    }

    /// Downloads one segment and checks it against the hash chain.
    ///
    /// # Errors
    /// The segment is unreachable, damaged or missing. A compaction may have replaced a missing
    /// segment; refresh and list the segments again to find out.
    pub async fn read_segment(&self, span: &Span) -> Result<Segment> {
        Segment::read(&self.objects, span).await
    }

    /// Downloads the entries `first..=last` concurrently, and yields them in order.
    ///
    /// Every entry is checked against the hash chain. The stream continues through a concurrent
    /// compaction, and ends after its first error.
    pub fn segments(
        &self,
        history: GenesisId,
        first: Index,
        last: Index,
    ) -> BoxStream<'static, Result<Segment>> {
        let stream = SegmentStream {
            reader: self.clone(),
            history,
            next: first,
            last,
            downloads: None,
        };
        let segments = stream::try_unfold(stream, |mut stream| async move {
            let segment = stream.advance().await?;
            Ok(segment.map(|segment| (segment, stream)))
        });
        segments.boxed()
    }
}

/// The state of [`Reader::segments`].
struct SegmentStream {
    reader: Reader,
    history: GenesisId,
    next: Index,
    last: Index,
    /// The downloads, and the generation of the catalog that they were planned from.
    downloads: Option<(BoxStream<'static, Result<Segment>>, u64)>,
}

impl SegmentStream {
    async fn advance(&mut self) -> Result<Option<Segment>> {
        while self.next <= self.last {
            let (mut downloads, generation) = match self.downloads.take() {
                Some(downloads) => downloads,
                None => self.start()?,
            };
            match downloads.try_next().await {
                Ok(Some(segment)) => {
                    let segment = segment.trim(self.next, self.last);
                    self.next = segment.last().next();
                    self.downloads = Some((downloads, generation));
                    return Ok(Some(segment));
                }
                Ok(None) => break,
                Err(error @ StoreError::Missing { .. }) => {
                    // Only a garbage collection deletes objects, and it starts a new generation.
                    self.reader.refresh().await?;
                    if self.reader.catalog().generation == generation {
                        return Err(error);
                    }
                }
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }

    fn start(&self) -> Result<(BoxStream<'static, Result<Segment>>, u64)> {
        let (reader, generation) = (self.reader.clone(), self.reader.catalog().generation);
        let spans = reader.covering(self.history, self.next, self.last)?;
        let downloads = prefetch(spans, reader.objects.downloads, move |span| {
            let reader = reader.clone();
            async move { reader.read_segment(&span?).await }
        });
        Ok((downloads, generation))
    }
}

fn lost(config: &StoreConfig, seen: u64) -> StoreError {
    StoreError::Lost {
        location: config.location().to_owned(),
        seen,
        cache: cache::directory(config),
    }
}

async fn find_header(config: &StoreConfig, create: bool) -> Result<(Client, Header)> {
    let seen = cache::seen(config).await;
    let absent = || match seen {
        Some(seen) => lost(config, seen),
        None => StoreError::NoBackup(config.location().to_owned()),
    };
    // An unmounted volume must not silently become a new, empty backup.
    let create = create && seen.is_none();
    let client = match Client::connect(config, create).await {
        Err(StoreError::NoBackup(_)) => return Err(absent()),
        connected => connected?,
    };
    let header = match Header::read(&client, create).await? {
        Some(header) => header,
        None if create => Header::create(&client, config).await?,
        None => return Err(absent()),
    };
    Ok((client, header))
}

async fn load(objects: &Objects, cache: Option<&Cache>) -> Result<(Journal, Option<StoreError>)> {
    if let Some(cache) = cache
        && let Some(view) = cache.view().await
    {
        let mut journal = Journal::new(objects.clone(), view)?;
        match Box::pin(journal.refresh(true)).await {
            Ok(()) => return Ok((journal, None)),
            Err(StoreError::Missing { .. } | StoreError::Damaged { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    let mut journal = Journal::new(objects.clone(), View::default())?;
    let (damage, skipped) = Box::pin(journal.load()).await?;
    for error in skipped {
        tracing::warn!(target: "quorate::backup", %error, "skipped a summary of the backup");
    }
    if journal.view.catalog.head == 0 && has_own_content(objects).await? {
        // The first writer may have started after the journal was read.
        Box::pin(journal.refresh(true)).await?;
        if journal.view.catalog.head == 0 {
            return Err(objects.client.missing(Kind::Journal.directory()));
        }
    }
    Ok((journal, damage))
}

/// Returns true if the store has content objects, other than leftovers of an earlier store at the
/// same location. Those do not open with this store's keys.
async fn has_own_content(objects: &Objects) -> Result<bool> {
    for kind in Kind::CONTENT {
        let listed = objects.client.list(kind, None).await?;
        for name in listed.keys().take(1).chain(listed.keys().next_back()) {
            match objects.find(name).await {
                Ok(Some(_)) => return Ok(true),
                Err(error) if !error.is_damage() => return Err(error),
                _ => {}
            }
        }
    }
    Ok(false)
}
