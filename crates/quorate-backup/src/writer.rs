//! Adding configuration records, segments and snapshots to a backup.

pub(crate) mod lease;
mod snapshot;

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use quorate_core::{Entry, Index};

use self::lease::Watch;
use crate::{
    catalog::{
        Catalog, Change, Rewrite, Splice,
        history::{ConfigRecord, History, HistoryInfo, Snapshot, Span},
    },
    config::StoreConfig,
    error::{Result, StoreError},
    hash::Hash,
    limits,
    reader::Reader,
    segment::{Chain, Mark, Segment},
    timeline::Note,
};

/// The progress of one history's backup, as the store records it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct Position {
    /// The last stored entry.
    pub log: Option<Index>,
    /// The newest snapshot.
    pub snapshot: Option<Index>,
    /// The newest configuration record.
    pub configuration: Option<ConfigRecord>,
    /// The newest restorable index.
    pub restorable: Option<Index>,
    /// The last segment that was appended. Its object may have been pruned or merged since.
    pub tip: Option<Span>,
}

/// The work that an upload did.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct Uploaded {
    /// The stored size of the new objects.
    pub bytes: u64,
    /// The number of new objects.
    pub objects: u64,
    /// The number of snapshot parts that the store already had.
    pub reused: u64,
}

/// One member's handle for writing a backup. Clones share the lease.
///
/// Every member that has the target opens a writer and calls [`Writer::poll`] regularly. Only the
/// holder of the lease can add data; the others get [`StoreError::Fenced`].
///
/// All methods are cancel-safe and may be repeated after any error: data that is already stored is
/// skipped. An append and a snapshot may run concurrently.
#[derive(Clone, Debug)]
pub struct Writer {
    reader: Reader,
    session: Hash,
    holder: Arc<str>,
    timeout: Duration,
    info: Arc<HistoryInfo>,
    watch: Arc<Mutex<Watch>>,
    /// The parts of a snapshot that are uploaded at once.
    uploads: usize,
}

impl Writer {
    /// Opens a backup for writing, and creates it if the location holds none. Takes no lease.
    ///
    /// `holder` names this member and must differ between members, because a restarted member takes
    /// over its own lease at once. Others take over after `lease_timeout`; see [`Writer::poll`].
    ///
    /// # Errors
    /// Those of [`Reader::open`]. The store may also be read-only, belong to another group, lack
    /// conditional writes, or be remote without a choice about encryption.
    pub async fn open(
        config: &StoreConfig,
        mut info: HistoryInfo,
        holder: &str,
        lease_timeout: Duration,
    ) -> Result<Self> {
        config.check_writable()?;
        let (reader, damage) = Box::pin(Reader::connect(config, true)).await?;
        damage.map_or(Ok(()), Err)?;
        info.secret = info.secret.filter(|_| config.is_encrypted());
        let session = reader.lock().await.journal.author;
        let writer = Self {
            reader,
            session,
            holder: holder.into(),
            timeout: lease_timeout,
            info: Arc::new(info),
            uploads: limits::UPLOADS,
            watch: Arc::default(),
        };
        writer.check_group(&writer.reader.catalog())?;
        Ok(writer)
    }

    /// Returns a reader that shares this writer's catalog.
    pub fn reader(&self) -> Reader {
        self.reader.clone()
    }

    /// Returns the progress as of the last poll or commit, without a request.
    pub fn position(&self) -> Position {
        let catalog = self.reader.catalog();
        let Ok(history) = catalog.history(Some(self.info.id)) else {
            return Position::default();
        };
        Position {
            log: history.log_end(),
            snapshot: history.snapshots.last().map(Snapshot::index),
            configuration: history.configurations.last().cloned(),
            restorable: history.restorable_index(),
            tip: history.tip.clone(),
        }
    }

    fn check_group(&self, catalog: &Catalog) -> Result<()> {
        match catalog.histories.last().map(|history| &history.info) {
            Some(other) if other.group != self.info.group => Err(StoreError::OtherGroup {
                location: self.reader.location(),
                group: format!(
                    "{:?} in network {:?}, with id {}",
                    other.group_name,
                    other.network,
                    other.group.short()
                ),
            }),
            _ => Ok(()),
        }
    }

    /// Returns this writer's history, if the writer may add data to it.
    fn writable<'a>(&self, catalog: &'a Catalog) -> Result<&'a History> {
        if !catalog.is_held_by(self.session) {
            return Err(StoreError::Fenced);
        }
        let history = catalog.history(Some(self.info.id))?;
        if history.configurations.is_empty() {
            let rule = "a configuration record must be stored before any segment or snapshot";
            return Err(StoreError::Invalid(rule.to_owned()));
        }
        Ok(history)
    }

    /// Stores a configuration record, unless the newest stored record is equal or later.
    ///
    /// # Errors
    /// The writer is fenced, or the store fails.
    pub async fn add_configuration(&self, record: ConfigRecord) -> Result<()> {
        let newest = self.position().configuration;
        if newest.is_some_and(|newest| newest.index > record.index || newest == record) {
            return Ok(());
        }
        self.reader.commit(Change::Configuration(record)).await
    }

    /// Stores the committed entries from `first` on, as one segment or, beyond
    /// [`limits::SEGMENT_CUT_BYTES`], as several.
    ///
    /// If `first` is beyond the stored log's next index, the entries between are recorded as a gap.
    /// An entry that no mark covers gets the current time.
    ///
    /// # Errors
    /// The writer is fenced, no configuration record is stored yet, or the store fails.
    pub async fn append(
        &self,
        first: Index,
        entries: Vec<Entry>,
        marks: &[Mark],
    ) -> Result<Uploaded> {
        if !(1..1 << 62).contains(&first.0) {
            return Err(StoreError::Invalid(format!(
                "no entry has index {}",
                first.0
            )));
        }
        let (mut uploaded, mut conflicts) = (Uploaded::default(), 0);
        loop {
            self.require_store().await?;
            let catalog = self.reader.catalog();
            let (history, generation) = (self.writable(&catalog)?, catalog.generation);
            let (tip, previous) = (history.tip.clone(), history.reading_before(first));
            drop(catalog);
            let next = tip
                .as_ref()
                .map_or(first, |tip| tip.last.index.next().max(first));
            let stored = usize::try_from(next.0 - first.0).unwrap_or(usize::MAX);
            let Some(rest) = entries.get(stored..).filter(|rest| !rest.is_empty()) else {
                break;
            };
            let chain = match tip.filter(|tip| tip.last.index.next() == next) {
                Some(tip) => tip.chain_out,
                None => Chain::start(self.info.id, next),
            };
            let now = (self.reader.clock.0)();
            let (segment, notes) = Segment::cut(next, rest, marks, previous, now);
            let span = segment
                .write(&self.reader.objects, generation, chain)
                .await?;
            uploaded.bytes += span.bytes;
            uploaded.objects += 1;
            match self.commit_segment(span, &notes).await {
                Err(StoreError::Conflict) if conflicts < limits::ATTEMPTS => conflicts += 1,
                result => result?,
            }
        }
        self.tidy().await;
        Ok(uploaded)
    }

    /// Fails while the store lacks its journal, so that a retry does not fill an unmounted path.
    async fn require_store(&self) -> Result<()> {
        let mut guard = self.reader.lock().await;
        match guard.journal.is_lost {
            true => Box::pin(guard.journal.refresh(false)).await,
            false => Ok(()),
        }
    }

    async fn commit_segment(&self, span: Span, notes: &[Note]) -> Result<()> {
        let catalog = self.reader.catalog();
        if let Some(attribute) = self.writable(&catalog)?.attribute_for(notes) {
            // Taking the lease again is the only record of format 1 that adds attributes.
            self.reader
                .commit(self.acquire(&catalog, attribute))
                .await?;
        }
        drop(catalog);
        self.reader.commit(Change::Segment(Box::new(span))).await
    }

    /// Returns the earliest link of the stored log's hash chain that is not before `index`, with
    /// the index of the entry before the link.
    ///
    /// A member folds [`Chain::next`] over its own entries from there, and compares the result with
    /// [`Position::tip`], to learn whether the store has its log. Reads at most a page and a
    /// segment.
    ///
    /// # Errors
    /// The store fails.
    pub async fn link_from(&self, index: Index) -> Result<Option<(Index, Chain)>> {
        let catalog = self.reader.catalog();
        let history = catalog.history(Some(self.info.id)).ok();
        let Some((history, tip)) = history.and_then(|it| Some((it, it.tip.as_ref()?))) else {
            return Ok(None);
        };
        let before = |span: &Span| (Index(span.first.index.0 - 1), span.chain_in);
        let mut links = vec![before(tip), (tip.last.index, tip.chain_out)];
        let run = history.log.chunk_by(Span::precedes).next_back();
        let run = run.filter(|run| run.last().is_some_and(|it| it.last == tip.last));
        let run = run.unwrap_or_default();
        links.extend(run.iter().map(before));
        let is_split = |it: &&Span| it.first.index <= index && index < it.last.index;
        let mut found = run.iter().find(is_split).cloned();
        // A missing object only means that fewer entries are compared.
        let tolerate = |error: StoreError| {
            if error.is_damage() {
                Ok(())
            } else {
                Err(error)
            }
        };
        if let Some(page) = found.take_if(|span| span.is_page()) {
            let segments = self.reader.expand(&page).await;
            let segments = segments.or_else(|it| tolerate(it).map(|()| Vec::new()))?;
            links.extend(segments.iter().map(before));
            found = segments.iter().find(is_split).cloned();
        }
        if let Some(span) = found {
            match self.reader.read_segment(&span).await {
                Ok(segment) => {
                    let entries = (span.first.index.0..=index.0).zip(&segment.entries);
                    let next = |link: Chain, (at, entry)| link.next(Index(at), entry);
                    links.push((index, entries.fold(span.chain_in, next)));
                }
                Err(error) => tolerate(error)?,
            }
        }
        links.retain(|link| link.0 >= index);
        Ok(links.into_iter().min_by_key(|link| link.0))
    }

    /// Writes a page and a summary if they are due. The data is already committed, so a failure is
    /// only logged, and the next commit tries again.
    async fn tidy(&self) {
        match Box::pin(self.try_tidy()).await {
            Ok(()) | Err(StoreError::Conflict) => {}
            Err(error) => {
                tracing::warn!(target: "quorate::backup", %error, "cannot summarize the journal");
            }
        }
    }

    async fn try_tidy(&self) -> Result<()> {
        let catalog = self.reader.catalog();
        let history = catalog.history(Some(self.info.id))?;
        let paged = history.log.iter().rposition(Span::is_page);
        let tail = &history.log[paged.map_or(0, |at| at + 1)..];
        if tail.len() >= limits::PAGE_SEGMENTS {
            let mut rewrite = Rewrite::new(&catalog, history);
            let new = self.reader.write_pages(tail, catalog.generation).await?;
            if new.len() < tail.len() {
                let old = tail.to_vec();
                rewrite.splices.push(Splice { old, new });
                self.reader.commit(Change::Rewrite(rewrite)).await?;
            }
        }
        let mut guard = self.reader.lock().await;
        if guard.journal.is_summary_due() {
            guard.journal.summarize().await?;
            drop(guard);
            self.reader.save_cache().await;
        }
        Ok(())
    }
}
