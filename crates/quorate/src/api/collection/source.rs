//! [`Source`], the state behind a view, and the record of what a transaction has read from it.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, MutexGuard, atomic::AtomicUsize},
};

use quorate_env::unstable::Locked as _;
use quorate_state::{View, collections::Kind};

use super::Collection;
use crate::model::{query::ReadError, range::Bounds, snapshot::Snapshot};

/// One collection in a snapshot.
#[derive(Clone, Debug)]
pub struct Source {
    pub(crate) snapshot: Snapshot,
    pub(crate) kind: Kind,
    pub(crate) name: Arc<str>,
    /// Present in an optimistic transaction.
    reads: Option<ReadSet>,
}

/// The part of a collection on which a read depends.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Part {
    /// A half-open range of a map's keys.
    Keys(Vec<u8>, Option<Vec<u8>>),
    /// Whether a set has this key.
    Member(Vec<u8>),
    Len(Kind),
    /// All of a collection that is not a map.
    Whole,
}

/// The names and parts of the collections that an optimistic transaction has read.
#[derive(Clone, Default, Debug)]
pub(crate) struct ReadSet(Arc<Mutex<Recorded>>);

#[derive(Default, Debug)]
struct Recorded {
    reads: Reads,
    scans: Vec<Scan>,
    /// Whether the transaction has a view whose reads are not recorded.
    has_snapshot_reads: bool,
    /// The collection of the latest access, which an error message names.
    latest: Option<Arc<str>>,
}

/// An iteration over a map, whose extent is known only at the end of the transaction.
#[derive(Debug)]
struct Scan {
    snapshot: Snapshot,
    name: Arc<str>,
    bounds: Bounds,
    steps: Arc<AtomicUsize>,
}

pub(crate) type Reads = BTreeSet<NamedPart>;

/// A collection's name, and a part of that collection.
pub(crate) type NamedPart = (Arc<str>, Part);

impl Source {
    /// Returns the view of the collection called `name`, whose reads are recorded in `reads`.
    pub(crate) fn view<C: Collection>(
        snapshot: &Snapshot,
        name: &Arc<str>,
        reads: Option<&ReadSet>,
    ) -> Result<C::View, ReadError> {
        if let Some(reads) = reads {
            reads.lock().latest = Some(Arc::clone(name));
        }
        snapshot.check_kind(C::KIND, name)?;
        Ok(C::view_of(Self {
            snapshot: snapshot.clone(),
            kind: C::KIND,
            name: Arc::clone(name),
            reads: reads.cloned(),
        }))
    }

    /// Returns the state, for a read that depends on `part` of the collection.
    pub(crate) fn part(&self, part: impl FnOnce() -> Part) -> View<'_> {
        if let Some(reads) = &self.reads {
            reads.record(&self.name, part());
        }
        self.snapshot.state()
    }

    /// In a transaction, records an iteration and returns the counter for its steps.
    pub(crate) fn scan(&self, bounds: impl FnOnce() -> Bounds) -> Option<Arc<AtomicUsize>> {
        let mut recorded = self.reads.as_ref()?.lock();
        // A finished scan would keep its snapshot, and so a copy of the nodes written since.
        if let Some(scan) = recorded
            .scans
            .pop_if(|scan| Arc::strong_count(&scan.steps) == 1)
        {
            recorded.reads.extend(scan.into_read());
        }
        let steps = Arc::<AtomicUsize>::default();
        recorded.latest = Some(Arc::clone(&self.name));
        recorded.scans.push(Scan {
            snapshot: self.snapshot.clone(),
            name: Arc::clone(&self.name),
            bounds: bounds(),
            steps: Arc::clone(&steps),
        });
        Some(steps)
    }

    /// Returns the number of items in the collection.
    pub(crate) fn len(&self) -> u64 {
        self.part(|| Part::Len(self.kind));
        self.snapshot.len_of(self.kind, &self.name)
    }

    /// Returns the state, for a read that depends on all of a collection that is not a map.
    pub(crate) fn state(&self) -> View<'_> {
        self.part(|| Part::Whole)
    }
}

impl Scan {
    fn into_read(self) -> Option<NamedPart> {
        let bounds = match Arc::into_inner(self.steps) {
            Some(steps) => {
                let last = steps.into_inner().checked_sub(1)?;
                self.bounds.up_to_item(&self.snapshot, &self.name, last)
            }
            // The closure has returned the iterator, so its caller can read the rest.
            None => self.bounds,
        };
        Some((self.name, Part::range(&bounds)))
    }
}

impl Part {
    /// Returns the range of exactly one key of a map.
    pub(crate) fn key(key: &[u8]) -> Self {
        Self::Keys(key.to_vec(), Some([key, &[0]].concat()))
    }

    pub(crate) fn range(bounds: &Bounds) -> Self {
        Self::Keys(bounds.start.clone(), bounds.end.clone())
    }
}

impl ReadSet {
    pub(crate) fn record(&self, name: &Arc<str>, part: Part) {
        let mut recorded = self.lock();
        recorded.reads.insert((Arc::clone(name), part));
        recorded.latest = Some(Arc::clone(name));
    }

    pub(crate) fn latest_collection(&self) -> Option<Arc<str>> {
        self.lock().latest.clone()
    }

    pub(crate) fn take(&self) -> Reads {
        let mut recorded = self.lock();
        let mut reads = std::mem::take(&mut recorded.reads);
        reads.extend(recorded.scans.drain(..).filter_map(Scan::into_read));
        reads
    }

    pub(crate) fn record_snapshot_read(&self, name: &Arc<str>) {
        let mut recorded = self.lock();
        recorded.has_snapshot_reads = true;
        recorded.latest = Some(Arc::clone(name));
    }

    pub(crate) fn has_snapshot_reads(&self) -> bool {
        self.lock().has_snapshot_reads
    }

    fn lock(&self) -> MutexGuard<'_, Recorded> {
        self.0.locked()
    }
}
