//! The sources of one history, and the choice between them for each fetch.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use quorate_backup::{History, Reader, Span};
use quorate_core::{Entries, GenesisId, Index, Term};
use quorate_state::Machine;

use super::{
    change::Scope,
    error::RecoveryError,
    peers::Peers,
    retry::{Failure, Retry, Task, ask_backup},
};

/// What a recovery reads, and within which limits.
pub(super) struct Options {
    pub(super) backup: Option<Reader>,
    pub(super) peers: Option<Peers>,
    pub(super) machine: Arc<dyn Machine>,
    pub(super) scope: Scope,
    pub(super) retry: Retry,
    pub(super) prefetch: usize,
    pub(super) prefetch_bytes: u64,
}

/// The sources of one history.
pub(super) struct Sources {
    pub(super) options: Arc<Options>,
    pub(super) genesis: GenesisId,
    /// Set while the backup's last answer was a failure. The peers are then asked first.
    backup_fails: AtomicBool,
}

/// The entries after `after` up to `last`.
pub(super) struct Fetch {
    pub(super) after: Index,
    pub(super) last: Index,
    /// The backup's segment that holds all of them.
    pub(super) span: Option<Span>,
}

/// The first entries of a [`Fetch`]; at least one.
#[derive(Default)]
pub(super) struct Batch {
    /// The source's term for the entry before the first, if the source states it.
    pub(super) previous: Option<Term>,
    pub(super) entries: Entries,
}

impl Options {
    /// Tries once to update the backup's catalog. The peers have the entries that an old catalog
    /// lacks, and a fetch that they cannot serve tries again.
    pub(super) async fn refresh_backup(&self) {
        if let Some(reader) = &self.backup
            && let Err(failure) = ask_backup(reader, self.retry.timeout, reader.refresh()).await
        {
            tracing::warn!(target: "quorate::history", %failure, "cannot read the backup");
        }
    }
}

impl Sources {
    pub(super) fn new(options: &Arc<Options>, genesis: GenesisId) -> Arc<Self> {
        Arc::new(Self {
            options: Arc::clone(options),
            genesis,
            backup_fails: AtomicBool::new(false),
        })
    }

    /// Reads from the backup's catalog. Returns the default if no backup has this history.
    pub(super) fn stored<T: Default>(&self, read: impl FnOnce(&History) -> T) -> T {
        let catalog = self.options.backup.as_ref().map(Reader::catalog);
        let history = catalog.as_ref().map(|it| it.history(Some(self.genesis)));
        history.and_then(Result::ok).map(read).unwrap_or_default()
    }

    /// Fails if the backup lacks an entry after `after` up to `last`.
    pub(super) fn check_stored(&self, after: Index, last: Index) -> Result<(), RecoveryError> {
        let ranges = self.stored(History::log_ranges);
        let (mut first, mut missing_to) = (after.next(), last);
        for (from, to) in &ranges {
            if *from > first {
                missing_to = last.min(from.previous());
                break;
            }
            first = first.max(to.next());
        }
        if first > last {
            return Ok(());
        }
        let restorable = self.stored(History::ranges).into_iter();
        let restorable = restorable.map(|range| format!("{} to {}", range.first.0, range.last.0));
        let sources = match restorable.collect::<Vec<_>>().join(", ") {
            none if none.is_empty() => "the backup has nothing of this history".to_owned(),
            ranges => format!("the backup restores {ranges}"),
        };
        Err(RecoveryError::Missing {
            first,
            last: missing_to,
            sources,
        })
    }

    /// Lists the backup's segments with entries after `after` up to `last`. With peers, a failure
    /// only shortens the list.
    pub(super) async fn list(&self, after: Index, last: Index) -> Result<Vec<Span>, RecoveryError> {
        let (mut spans, retry) = (Vec::new(), &self.options.retry);
        let Some(reader) = &self.options.backup else {
            return Ok(spans);
        };
        for (from, to) in self.stored(History::log_ranges) {
            let (from, to) = (from.max(after.next()), to.min(last));
            if from > to {
                continue;
            }
            let list = |limit| self.list_range(reader, from, to, limit);
            if self.options.peers.is_none() {
                spans.extend(retry.run(list).await?);
                continue;
            }
            match list(retry.timeout).await {
                Ok(listed) => spans.extend(listed),
                Err(failure) => {
                    tracing::warn!(
                        target: "quorate::history", %failure,
                        "cannot list the backup's segments, so the peers are asked first"
                    );
                    break;
                }
            }
        }
        Ok(spans)
    }

    async fn list_range(
        &self,
        reader: &Reader,
        first: Index,
        last: Index,
        limit: Duration,
    ) -> Result<Vec<Span>, Failure> {
        let list = || {
            ask_backup(
                reader,
                limit,
                reader.segment_list(self.genesis, first, last),
            )
        };
        match list().await {
            // A compaction of the backup may have replaced the page that lists the segments.
            Err(Failure::Fatal(_)) => ask_backup(reader, limit, reader.refresh()).await?,
            listed => return listed,
        }
        self.check_stored(first.previous(), last)?;
        list().await
    }

    /// Fetches from the first source that delivers, and retries while any source may recover.
    pub(super) async fn fetch(&self, fetch: &Fetch) -> Result<Batch, RecoveryError> {
        let attempt = |limit| self.try_sources(fetch, limit);
        self.options.retry.run(attempt).await
    }

    async fn try_sources(&self, fetch: &Fetch, limit: Duration) -> Result<Batch, Failure> {
        let backup_first = fetch.span.is_some() && !self.backup_fails.load(Ordering::Relaxed);
        let mut failures = Vec::new();
        for use_backup in [backup_first, !backup_first] {
            let fetched = match (use_backup, &self.options.backup, &self.options.peers) {
                (true, Some(reader), _) => {
                    let fetched = self.read_backup(reader, fetch, limit).await;
                    let fails = matches!(fetched, Err(Failure::Transient(_)));
                    self.backup_fails.store(fails, Ordering::Relaxed);
                    fetched
                }
                (false, _, Some(peers)) => self.read_peers(peers, fetch, limit).await,
                _ => continue,
            };
            match fetched {
                Ok(batch) => return Ok(batch),
                Err(failure) => failures.push(failure),
            }
        }
        let failure = failures.into_iter().reduce(Failure::combine);
        Err(failure.unwrap_or(Failure::Fatal(RecoveryError::Closed)))
    }

    async fn read_backup(
        &self,
        reader: &Reader,
        fetch: &Fetch,
        limit: Duration,
    ) -> Result<Batch, Failure> {
        if let Some(span) = &fetch.span {
            match ask_backup(reader, limit, reader.read_segment(span)).await {
                Ok(segment) => return fetch.trim(segment.first, segment.entries.into()),
                // A compaction of the backup may have replaced the segment.
                Err(Failure::Fatal(_)) => {}
                Err(transient) => return Err(transient),
            }
        }
        let first = fetch.after.next();
        if fetch.span.is_some() || self.check_stored(fetch.after, first).is_err() {
            ask_backup(reader, limit, reader.refresh()).await?;
        }
        self.check_stored(fetch.after, first)?;
        let spans = self.list_range(reader, first, first, limit).await?;
        let span = spans
            .first()
            .ok_or_else(|| fetch.mismatch("is not listed"))?;
        let segment = ask_backup(reader, limit, reader.read_segment(span)).await?;
        fetch.trim(segment.first, segment.entries.into())
    }

    async fn read_peers(
        &self,
        peers: &Peers,
        fetch: &Fetch,
        limit: Duration,
    ) -> Result<Batch, Failure> {
        if let Some(span) = &fetch.span {
            let entries = self.read_span_from_peers(peers, span, limit).await?;
            return fetch.trim(span.first.index, entries);
        }
        let request = peers.request(self.genesis, fetch.after, fetch.last);
        let batch = peers.fetch(request, limit).await?;
        peers.confirm(request, &batch, limit).await?;
        Ok(Batch {
            previous: Some(batch.previous),
            ..fetch.trim(fetch.after.next(), batch.entries)?
        })
    }

    /// Reads a whole segment, because the backup states the chain only at a segment's ends.
    async fn read_span_from_peers(
        &self,
        peers: &Peers,
        span: &Span,
        limit: Duration,
    ) -> Result<Entries, Failure> {
        let (mut entries, mut after) = (Vec::new(), span.first.index.previous());
        while after < span.last.index {
            let request = peers.request(self.genesis, after, span.last.index);
            let batch = peers.fetch(request, limit).await?;
            after.0 += batch.entries.len() as u64;
            entries.extend(batch.entries.iter().cloned());
        }
        let (first, mut chain) = (span.first.index, span.chain_in);
        let hashing = Task::blocking(move || {
            for (index, entry) in (first.0..).zip(&entries) {
                chain = chain.next(Index(index), entry);
            }
            (chain, entries)
        });
        let (chain, entries) = hashing.join().await?;
        if chain != span.chain_out {
            return Err(Failure::Fatal(RecoveryError::Mismatch {
                index: first,
                reason: "the peers' entries do not match the backup's hash chain".to_owned(),
            }));
        }
        Ok(entries.into())
    }
}

impl Fetch {
    /// Returns the wanted part of `entries`, which start at the index `first`.
    fn trim(&self, first: Index, entries: Entries) -> Result<Batch, Failure> {
        let from = self.after.next().since(first) as usize;
        let to = entries.len().min(self.last.next().since(first) as usize);
        if first > self.after.next() || from >= to {
            return Err(self.mismatch("is not in its segment").into());
        }
        Ok(Batch {
            previous: None,
            entries: entries.slice(from..to),
        })
    }

    fn mismatch(&self, what: &str) -> RecoveryError {
        RecoveryError::Mismatch {
            index: self.after.next(),
            reason: format!("the entry {what}"),
        }
    }
}
