//! Items that only Quorate's other crates use. This module has no stable API.

pub mod call;
pub mod devices;
pub mod guard;

use std::{borrow::Cow, io};

use quorate_core::{GenesisId, Index};

pub use crate::tree::section::owned::{OwnedSection, OwnedSections};
use crate::{
    BlockingJob, Replica, View,
    collections::lease::{self, LeaseId},
    replica::JobKind,
    tree::{Assembly, Tree, ValueRef, Weighing},
};

/// Returns true if an owner may take one more of a resource of which `total` are taken, `own` by
/// that owner.
///
/// Above `limit`, another quarter is a reserve for the owners that hold less than an eighth. A
/// single owner therefore gets exactly `limit`. The client table uses this rule, so it changes only
/// with the machine's version.
pub fn has_room(limit: u64, total: u64, own: impl FnOnce() -> u64) -> bool {
    total < limit || (total - limit < limit.div_ceil(4) && own() < limit.div_ceil(8))
}

/// Returns true if the version of the replica's machine has guards.
pub fn has_guards(replica: &Replica) -> bool {
    replica.has_guards()
}

/// Returns the replica's tree, in which only the client table may be stale; O(1).
pub fn unflushed_tree(replica: &Replica) -> &Tree {
    replica.unflushed_tree()
}

/// Returns the bytes of `value`, and copies only those of a large one.
pub fn in_one_piece(value: ValueRef<'_>) -> Cow<'_, [u8]> {
    value.in_one_piece()
}

/// Returns true if only a later version of the replica's machine has guards.
pub fn awaits_guards(replica: &Replica) -> bool {
    replica.awaits_guards()
}

/// Returns true if `command` would grant a new lease although the state, which is `excess` bytes
/// above its quota, has used up the reserve for leases.
pub fn exceeds_lease_reserve(replica: &Replica, command: &[u8], excess: u64) -> bool {
    replica.exceeds_lease_reserve(command, excess)
}

/// Estimates what a snapshot would send to a peer whose state is at `after`, according to the
/// changes that were taken from the replica. Returns `None` if there were none.
pub fn difference(replica: &Replica, after: Index) -> Option<quorate_core::unstable::Difference> {
    let state = replica.view();
    replica
        .change_sample
        .difference(after, |key| crate::change_sample::Location {
            ranks: state.ranks(&[], key, None),
            value_bytes: state.get(key).map_or(0, |value| value.len() as usize),
        })
}

/// Iterates over the live leases that were granted to a token that is now revoked; O(log n) for
/// each live lease.
pub fn orphaned_leases(state: View<'_>) -> impl Iterator<Item = LeaseId> + '_ {
    lease::orphaned(state)
}

/// Runs a job, and calls `pause` every few hundred microseconds while it scans a snapshot.
pub fn run_job(job: &mut BlockingJob, pause: fn()) {
    job.run_pausing(pause);
}

/// Returns true if the job serializes or deserializes an opaque state.
pub fn is_opaque_job(job: &BlockingJob) -> bool {
    job.kind() == JobKind::Opaque
}

/// As [`crate::staged::read`], and also takes the leading parts of the snapshot's checkpoint.
///
/// # Errors
/// Only I/O errors of `file`.
pub fn read_staged(
    genesis: GenesisId,
    file: &mut dyn io::Read,
    parts: &mut dyn Iterator<Item = Vec<u8>>,
) -> io::Result<Option<Assembly>> {
    crate::staged::read_with_parts(genesis, file, parts)
}

/// Returns the first byte of the machine keys of a table's rows.
pub fn table_number<K, V>(table: &crate::Table<K, V>) -> u8 {
    table.number
}

/// Returns the table and the encoded key of the first row that did not decode.
pub fn first_undecodable(rows: &crate::UndecodableRows) -> Option<(u8, &[u8])> {
    rows.first.get().map(|(table, key)| (*table, &key[..]))
}

/// Returns a function that measures the memory which `older` does not share with `newer`. Each call
/// looks up at most `nodes` nodes, and the last call returns the bytes.
pub fn weigh(older: &Tree, newer: Tree, nodes: usize) -> impl FnMut() -> Option<u64> + use<> {
    let mut weighing = Weighing::new(older);
    move || weighing.advance(&newer, nodes)
}
