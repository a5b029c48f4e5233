//! [`PeerFilter`], a predicate over a peer's tags and RTT.

use std::{fmt, sync::Arc, time::Duration};

use super::PeerInfo;

/// A set of conditions that a peer must all meet. The default matches every peer.
///
/// ```
/// use std::time::Duration;
///
/// use quorate_mesh::PeerFilter;
///
/// let near_workers = PeerFilter::any().tag("role", "worker").max_rtt(Duration::from_millis(5));
/// ```
#[derive(Clone, Debug, Default)]
#[must_use = "a filter does nothing until it is matched"]
pub struct PeerFilter {
    /// Keys, each with the required value if there is one.
    tags: Vec<(String, Option<String>)>,
    predicates: Vec<Predicate>,
    max_rtt: Option<Duration>,
}

#[derive(Clone)]
struct Predicate(Arc<dyn Fn(&PeerInfo) -> bool + Send + Sync>);

impl PeerFilter {
    /// Returns the filter that matches every peer.
    pub const fn any() -> Self {
        Self {
            tags: Vec::new(),
            predicates: Vec::new(),
            max_rtt: None,
        }
    }

    /// Requires the tag `key` with this value.
    pub fn tag(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.tags.push((key.into(), Some(value.into())));
        self
    }

    /// Requires the tag `key` with any value.
    pub fn has_tag(mut self, key: impl Into<String>) -> Self {
        self.tags.push((key.into(), None));
        self
    }

    /// Requires an RTT of at most `limit`. A peer does not match until its RTT is measured, which
    /// matching it sets off; see [`PeerInfo::rtt`].
    pub fn max_rtt(mut self, limit: Duration) -> Self {
        self.max_rtt = Some(self.max_rtt.map_or(limit, |it| it.min(limit)));
        self
    }

    /// Requires that `predicate` returns true. It runs at every change of the catalog, so it must
    /// be quick and must not block.
    pub fn custom(mut self, predicate: impl Fn(&PeerInfo) -> bool + Send + Sync + 'static) -> Self {
        self.predicates.push(Predicate(Arc::new(predicate)));
        self
    }

    /// Adds all conditions of `other`.
    pub fn and(mut self, other: Self) -> Self {
        self.tags.extend(other.tags);
        self.predicates.extend(other.predicates);
        other.max_rtt.into_iter().fold(self, Self::max_rtt)
    }

    /// Returns true if `peer` meets all conditions.
    pub fn matches(&self, peer: &PeerInfo) -> bool {
        self.decide(peer) == Some(true)
    }

    /// Returns true if `peer` fails a condition. A peer whose RTT is still unknown does not.
    pub(crate) fn excludes(&self, peer: &PeerInfo) -> bool {
        self.decide(peer) == Some(false)
    }

    /// Returns whether `peer` matches, or `None` if that depends on an RTT that is still unknown.
    pub(crate) fn decide(&self, peer: &PeerInfo) -> Option<bool> {
        let has_tag = |(key, value): &(String, Option<String>)| match value {
            Some(value) => peer.tag(key) == Some(value),
            None => peer.tag(key).is_some(),
        };
        let matches = self.tags.iter().all(has_tag)
            && self.predicates.iter().all(|predicate| predicate.0(peer));
        // The RTT comes last, so that only peers which match otherwise are measured.
        match self.max_rtt {
            Some(limit) if matches => peer.rtt().map(|rtt| rtt <= limit),
            _ => Some(matches),
        }
    }
}

impl fmt::Debug for Predicate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("custom")
    }
}
