//! The keys that one subscription covers.

use std::{ops::Deref, sync::Arc};

use bytes::Bytes;

/// A sorted set of key prefixes, none of which begins with another. A key thus matches at most one.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
pub(crate) struct Prefixes(Arc<[Bytes]>);

impl From<Bytes> for Prefixes {
    fn from(prefix: Bytes) -> Self {
        Self(Arc::new([prefix]))
    }
}

impl FromIterator<Bytes> for Prefixes {
    fn from_iter<I: IntoIterator<Item = Bytes>>(prefixes: I) -> Self {
        let mut sorted = Vec::from_iter(prefixes);
        sorted.sort_unstable();
        sorted.dedup_by(|later, kept| later.starts_with(kept));
        Self(sorted.into())
    }
}

impl Deref for Prefixes {
    type Target = [Bytes];

    fn deref(&self) -> &[Bytes] {
        &self.0
    }
}
