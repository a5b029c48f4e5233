//! [`Source`], the state behind a view, and the record of what a transaction has read from it.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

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
    /// The collection of the latest access, which an error message names.
    latest: Option<Arc<str>>,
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
        std::mem::take(&mut self.lock().reads)
    }

    fn lock(&self) -> MutexGuard<'_, Recorded> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
