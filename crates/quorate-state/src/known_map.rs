//! [`KnownMap`], the replica's cache of the registry of collections.

use crate::revision::Revision;

/// The last map whose record was found, which saves the next operation a lookup.
///
/// A map's record never changes. The cache is cleared whenever a record may disappear: by a drop,
/// by a rollback, or because the replica replaces its tree.
#[derive(Clone, Default, Debug)]
pub(crate) struct KnownMap {
    pub(crate) name: String,
    /// The map's first write, which is all that its record holds.
    pub(crate) created: Option<Revision>,
}

impl KnownMap {
    pub(crate) fn clear(&mut self) {
        self.created = None;
    }
}
