//! The snapshots that a replica serves: hashing, weighing and reading them.
//!
//! A snapshot never changes, so a job works on an O(1) clone while entries are applied. The core
//! counts its open requests, so a job is answered even if its snapshot was dropped meanwhile.

use bytes::Bytes;
use quorate_core::{
    Cursor, Digest, FetchId, Part, StateDone,
    limits::{SKETCH_BYTES, WIDE_OUTLINE_NODES},
    unstable::Query,
};

use super::{Replica, blocking_job::Work};
use crate::{
    limits,
    tree::{
        Assembly, Digesting, Tree, Weighing,
        chunk::{Chunk, Want},
    },
};

/// The state at one cursor, kept to be served.
#[derive(Clone, Debug)]
pub(super) struct Snapshot {
    pub(super) tree: Tree,
    /// The digest computation in progress. `None` once it has finished, because the tree caches the
    /// digest.
    digesting: Option<Digesting>,
    weighing: Option<Weighing>,
}

/// Some slices of the hashing or the weighing of a snapshot.
#[derive(Clone, Debug)]
pub(super) struct ScanJob {
    anchor: Cursor,
    tree: Tree,
    slices: usize,
    scan: Scan,
}

#[derive(Clone, Debug)]
enum Scan {
    Hash {
        digesting: Digesting,
        digest: Option<Digest>,
    },
    Weigh {
        weighing: Weighing,
        newer: Tree,
        pinned: Option<u64>,
    },
}

/// The parameters of a [`quorate_core::StateOp::Read`].
#[derive(Clone, Copy, Debug)]
pub(super) struct ReadRequest {
    pub(super) fetch: FetchId,
    pub(super) part: Part,
    pub(super) max_items: u64,
    pub(super) max_bytes: u64,
}

/// The encoding of one chunk.
#[derive(Clone, Debug)]
pub(super) struct ReadJob {
    request: ReadRequest,
    source: Source,
    reply: Option<StateDone>,
}

#[derive(Clone, Debug)]
enum Source {
    Snapshot(Tree),
    /// One received chunk of the snapshot that is being restored.
    Excerpt(Box<Assembly>),
}

impl ScanJob {
    /// Calls `pause` after each slice but the last of the scan.
    pub(super) fn run(&mut self, pause: fn()) {
        for _ in 0..self.slices {
            if self.scan.advance() {
                return;
            }
            pause();
        }
    }
}

impl Scan {
    /// Runs one slice. Returns true once the result is known.
    fn advance(&mut self) -> bool {
        match self {
            Self::Hash { digesting, digest } => {
                *digest = digesting.advance(limits::HASH_SLICE);
                digest.is_some()
            }
            Self::Weigh {
                weighing,
                newer,
                pinned,
            } => {
                *pinned = weighing.advance(newer, limits::WEIGH_SLICE);
                pinned.is_some()
            }
        }
    }
}

impl ReadJob {
    pub(super) fn run(&mut self) {
        let read = match &self.source {
            Source::Snapshot(tree) => self.request.read_snapshot(tree),
            Source::Excerpt(assembly) => self.request.read_received(assembly),
        };
        self.reply = Some(self.request.reply(read));
    }
}

impl ReadRequest {
    /// Returns true if the read costs less than passing it to a worker. A query has hundreds of
    /// such reads, one after another.
    fn is_short(&self, tree: &Tree) -> bool {
        let (start, end) = match (Query::of(self.part), self.part) {
            (Some((_, ranks)), _) => ranks,
            (None, Part::Items { start, end, .. } | Part::Outline { start, end, .. }) => {
                (start, end)
            }
            (None, Part::Piece { .. }) => return true,
        };
        // A plain range is only copied, as a piece is.
        let limit = self.range().map_or(limits::SHORT_READ, |_| limits::PIECE);
        tree.leaves_fit(start..end, limit)
    }

    /// Returns the range that is wanted with its proof, if the request is for one.
    fn range(&self) -> Option<Want> {
        let (None, Part::Items { start, end, offset }) = (Query::of(self.part), self.part) else {
            return None;
        };
        Some(Want {
            start,
            end,
            offset,
            max_items: self.max_items,
            max_bytes: self.max_bytes,
        })
    }

    /// Returns the chunk and the number of its items.
    fn read_snapshot(&self, tree: &Tree) -> Option<(Bytes, u64)> {
        match (Query::of(self.part), self.part) {
            (Some((Query::Fingerprints, (start, end))), _) => {
                Some((tree.read_fingerprints(start, end, self.max_bytes)?, 0))
            }
            (Some((Query::Items, (start, end))), _) => tree.read_items(start, end, self.max_bytes),
            (None, Part::Items { .. }) => tree.read_range(&self.range()?).ok().map(counted),
            (None, Part::Outline { start, end, told }) => {
                if told
                    && self.accepts_sketch()
                    && let Some(sketch) = tree.read_sketch(start, end)
                {
                    return Some((sketch, 0));
                }
                let nodes = self.max_items.min(WIDE_OUTLINE_NODES);
                Some((tree.read_outline((start, end), nodes, told).ok()?, 0))
            }
            (None, Part::Piece { rank, piece }) => Some((tree.read_piece(rank, piece).ok()?, 0)),
        }
    }

    /// As [`Self::read_snapshot`], from the parts of a snapshot that were received so far.
    fn read_received(&self, assembly: &Assembly) -> Option<(Bytes, u64)> {
        match self.part {
            Part::Piece { rank, piece } => Some((assembly.read_piece(rank, piece)?, 0)),
            _ => assembly.read_range(&self.range()?).map(counted),
        }
    }

    /// Returns true if a request for an outline may be answered with a sketch.
    ///
    /// The released [`Part`] enum cannot gain a variant, so one particular `max_bytes` stands for
    /// the request. A provider that does not know sketches answers with the outline.
    fn accepts_sketch(&self) -> bool {
        self.max_bytes == SKETCH_BYTES
    }

    fn reply(&self, read: Option<(Bytes, u64)>) -> StateDone {
        let (chunk, items) = read.unzip();
        StateDone::Read {
            fetch: self.fetch,
            chunk,
            items: items.unwrap_or(0),
        }
    }
}

impl Replica {
    pub(super) fn keep_snapshot(&mut self, anchor: Cursor, tree: Tree) -> StateDone {
        let (items, bytes) = (tree.len(), tree.bytes());
        let digesting = Some(tree.digesting());
        let snapshot = Snapshot {
            tree,
            digesting,
            weighing: None,
        };
        if let Some(before) = self.snapshots.insert(anchor, snapshot) {
            self.drop_queue.defer_drop(before.tree);
        }
        StateDone::Cut {
            anchor,
            items,
            bytes,
        }
    }

    pub(super) fn forget(&mut self, anchor: Cursor) {
        self.jobs.forget(anchor);
        if let Some(snapshot) = self.snapshots.remove(&anchor) {
            // A digest in progress shares the snapshot's nodes, and must not become their last
            // owner.
            drop((snapshot.digesting, snapshot.weighing));
            self.drop_queue.defer_drop(snapshot.tree);
        }
    }

    pub(super) fn hash(&mut self, anchor: Cursor) -> Option<StateDone> {
        let snapshot = self.snapshots.get(&anchor);
        let Some(digesting) = snapshot.and_then(|snapshot| snapshot.digesting.clone()) else {
            let digest = snapshot.map(|snapshot| snapshot.tree.digest());
            return Some(StateDone::Hashed { anchor, digest });
        };
        let digest = None;
        self.start_scan(anchor, Scan::Hash { digesting, digest })
    }

    pub(super) fn weigh(&mut self, anchor: Cursor) -> Option<StateDone> {
        let mut from_there = self.snapshots.range_mut(anchor..);
        let Some((_, snapshot)) = from_there.next().filter(|(at, _)| **at == anchor) else {
            let pinned = Some(0);
            return Some(StateDone::Weighed { anchor, pinned });
        };
        let begun = snapshot.weighing.take();
        let scan = Scan::Weigh {
            weighing: begun.unwrap_or_else(|| Weighing::new(&snapshot.tree)),
            newer: match from_there.next() {
                Some((_, newer)) => newer.tree.clone(),
                None => self.state.machines().without_opaque(),
            },
            pinned: None,
        };
        self.start_scan(anchor, scan)
    }

    fn start_scan(&mut self, anchor: Cursor, scan: Scan) -> Option<StateDone> {
        self.start(Work::Scan(Box::new(ScanJob {
            anchor,
            tree: self.snapshots[&anchor].tree.clone(),
            slices: self.jobs.slices(),
            scan,
        })))
    }

    pub(super) fn finish_scan(&mut self, job: ScanJob) -> StateDone {
        let anchor = job.anchor;
        // An opaque state can have other bytes in a second snapshot at the same cursor.
        let snapshot = self.snapshots.get_mut(&anchor);
        let snapshot = snapshot.filter(|snapshot| snapshot.tree.shares_root(&job.tree));
        let reply = match job.scan {
            Scan::Hash { digesting, digest } => {
                let digest = digest.filter(|_| snapshot.is_some());
                if let Some(snapshot) = snapshot {
                    snapshot.digesting = digest.is_none().then_some(digesting);
                }
                StateDone::Hashed { anchor, digest }
            }
            Scan::Weigh {
                weighing,
                newer,
                pinned,
            } => {
                if let Some(snapshot) = snapshot {
                    snapshot.weighing = pinned.is_none().then_some(weighing);
                }
                self.release(newer);
                StateDone::Weighed { anchor, pinned }
            }
        };
        self.release(job.tree);
        reply
    }

    pub(super) fn read(&mut self, anchor: Cursor, request: ReadRequest) -> Option<StateDone> {
        let restore = self
            .restore
            .as_ref()
            .filter(|restore| restore.anchor == anchor);
        let source = match (self.snapshots.get(&anchor), restore) {
            (Some(Snapshot { tree, .. }), _) if request.is_short(tree) => {
                return Some(request.reply(request.read_snapshot(tree)));
            }
            (Some(Snapshot { tree, .. }), _) => Source::Snapshot(tree.clone()),
            (None, Some(restore)) => match request.range() {
                Some(want) => Source::Excerpt(Box::new(restore.assembly.excerpt(want.start))),
                None => return Some(request.reply(request.read_received(&restore.assembly))),
            },
            (None, None) => return Some(request.reply(None)),
        };
        self.start(Work::Read(Box::new(ReadJob {
            request,
            source,
            reply: None,
        })))
    }

    pub(super) fn finish_read(&mut self, job: ReadJob) -> Option<StateDone> {
        if let Source::Snapshot(tree) = job.source {
            self.release(tree);
        }
        job.reply
    }

    /// Drops a job's clone of a tree, in slices if the job has become its last owner.
    fn release(&mut self, tree: Tree) {
        if !tree.is_root_shared() {
            self.drop_queue.defer_drop(tree);
            self.has_unannounced_garbage = true;
        }
    }
}

/// Returns a chunk with the number of its items. Those of a leaf count with its last part.
fn counted(chunk: Chunk) -> (Bytes, u64) {
    let items = match chunk.next_offset {
        Some(_) => 0,
        None => chunk.ranks.end - chunk.ranks.start,
    };
    (chunk.encoded, items)
}
