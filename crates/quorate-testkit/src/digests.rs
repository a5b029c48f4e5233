//! Finds two peers whose states differ at one cursor.

use std::collections::BTreeMap;

use quorate_env::unstable::StateDigest;

use crate::limits::DIGESTS;

/// The first report for each of the latest cursors, by history.
#[derive(Default)]
pub(crate) struct Digests(BTreeMap<[[u8; 16]; 2], BTreeMap<[u64; 2], Reported>>);

#[derive(Clone, Copy)]
struct Reported {
    host: usize,
    digest: [u8; 32],
}

impl Digests {
    /// Returns a host that has had another state than `host` at the same cursor.
    pub(crate) fn contradiction(&mut self, host: usize, state: StateDigest<'_>) -> Option<usize> {
        let reports = self.0.entry(state.history).or_default();
        let digest = state.digest;
        let first = *reports
            .entry(state.cursor)
            .or_insert(Reported { host, digest });
        if reports.len() > DIGESTS {
            reports.pop_first();
        }
        (first.digest != digest).then_some(first.host)
    }
}
