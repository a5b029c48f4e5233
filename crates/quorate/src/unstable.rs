//! Items that only Quorate's other crates use. This module has no stable API.

use std::{path::PathBuf, sync::Arc};

use quorate_core::{Cursor, GenesisId, NetworkId};
use quorate_net::rendezvous::Rendezvous;
use quorate_state::{
    collections::{
        Command, Kind, MapOp, MapOutcome, Op, OpOutcome, Outcome, Raw,
        outbox::{Action, Device, Position},
    },
    unstable::{devices, guard::Guard},
};

use crate::api::{
    collection::handle::Handle,
    group::Group,
    map::Map,
    outbox_batch::{BatchError, Decision},
    read::{Read, Reading, mismatch},
    watch::GroupBatch,
    write::{Undecoded, Write, single},
};
use crate::model::{
    query::{Answer, Query},
    snapshot::Snapshot,
};

pub use crate::api::application::unstable as application;
pub use crate::api::client::{acknowledge_results, register_client, release_client};
pub use crate::api::lan_name::answer_for_name;
pub use crate::api::lost_files::{LostFiles, find_lost_files};
pub use crate::api::network::{DATA_DIR_NOTE, leave::LEAVE_ON_CLOSE_TIME, observer::Observer};
pub use crate::api::procedure::unstable as procedure;
pub use crate::api::queue::turn::Turn;
pub use crate::base::json;
pub use crate::base::memory::{Memory, Pressure};
pub use crate::data_dir::{inventory::RESCUED, recovery::recover_with};
pub use crate::model::query::Inspect;
pub use quorate_core::unstable::FILES_LOST;

/// The fields of a [`crate::GroupStatus`] that the server reads in every request.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Applied {
    /// The history that the peer has joined.
    pub genesis: Option<GenesisId>,
    /// The last applied entry.
    pub cursor: Cursor,
    /// The epoch of new revisions.
    pub epoch: u64,
    /// The active machine version.
    pub version: u32,
}

/// Returns what `group` has applied. Unlike [`Group::status`], this copies no list of members.
pub fn applied<M>(group: &Group<M>) -> Applied {
    let status = group.group_shared.status.borrow();
    Applied {
        genesis: status.genesis,
        cursor: status.applied,
        epoch: status.epoch,
        version: status.version,
    }
}

/// As [`Group::snapshot`], but cheaper beside writes, because its client table may be stale.
pub fn items<M>(group: &Group<M>, read: Read) -> Reading<Snapshot> {
    Reading::items(&group.shared, &group.group_shared, read)
}

/// Shows a linearizable state to `reader`, and returns that state's cursor.
pub fn inspect<M>(group: &Group<M>, reader: Arc<dyn Inspect>) -> Reading<Cursor> {
    let (read, query) = (Read::Linearizable, Query::Inspect(reader));
    let decode = |answer| match answer {
        Answer::Inspected(cursor) => Ok(cursor),
        other => Err(mismatch(&other)),
    };
    Reading::new(&group.shared, &group.group_shared, read, query, decode)
}

/// Returns the tree of a snapshot.
pub fn tree(snapshot: &Snapshot) -> &quorate_state::tree::Tree {
    snapshot.tree()
}

/// Checks that `name` is a map, or unused.
///
/// # Errors
/// [`crate::ReadError::WrongKind`].
pub fn check_map(snapshot: &Snapshot, name: &str) -> Result<(), crate::ReadError> {
    snapshot.check_kind(Kind::Map, name)
}

/// As [`Map::insert`], with an encoded key and value. The outcome is true if the key existed.
pub fn insert_encoded<K, V>(map: &Map<K, V>, key: &[u8], value: &[u8]) -> Write<(), bool> {
    let (key, value) = (Raw(key), Raw(value));
    let (name, op) = (map.name(), MapOp::Insert { key, value });
    let decode = |bytes: &bytes::Bytes| match single(bytes)? {
        OpOutcome::Value(old) | OpOutcome::Map(MapOutcome::Previous(old)) => Ok(old.is_some()),
        _ => Err(Undecoded::unexpected()),
    };
    map.handle
        .write_v1(Ok(Command::One(Op::Map { name, op }).encode()), (), decode)
}

/// Sets the checks of `write` that are decided in the log. Has no effect after the first poll.
pub fn guarded<I, O>(write: Write<I, O>, guard: Guard) -> Write<I, O> {
    write.guarded(guard)
}

/// Returns the memory budget of the peer.
pub fn memory(network: &crate::Network) -> &Arc<Memory> {
    &network.shared().memory
}

/// Returns the bytes of the entries that the group has in memory, in its log or staged.
pub fn entry_bytes(status: &crate::GroupStatus) -> u64 {
    status.entry_bytes
}

/// Returns true if the peer is a follower that still fetches entries that it has missed.
pub fn is_replaying(status: &crate::GroupStatus) -> bool {
    status.is_replaying()
}

/// Returns the user's rendezvous directory for `network`, and creates it if it is missing.
pub fn rendezvous_directory(network: &str) -> Option<PathBuf> {
    let rendezvous = Rendezvous::open(None, NetworkId::from_name(network)).ok()?;
    Some(rendezvous.path().to_owned())
}

/// Returns the machine's keys that `batch` changes.
pub fn changed_keys(batch: &GroupBatch) -> Vec<bytes::Bytes> {
    batch.changes.iter().map(|it| it.key.clone()).collect()
}

/// Watches the items whose machine keys begin with any of `prefixes`.
pub fn watch_prefixes(
    group: &Group,
    prefixes: impl IntoIterator<Item = bytes::Bytes>,
    since: crate::Since,
) -> crate::Watch<GroupBatch> {
    group.watch_prefixes(prefixes.into_iter().collect(), since)
}

/// Returns the changes of `batch` that a watch of `prefix` alone would get, if there are any.
pub fn changes_under(batch: &GroupBatch, prefix: &bytes::Bytes) -> Option<GroupBatch> {
    let all = batch.changes.iter();
    let changes = Vec::from_iter(
        all.filter(|change| quorate_state::collections::concerns(change, prefix))
            .cloned(),
    );
    (!changes.is_empty()).then(|| GroupBatch {
        changes,
        prefixes: prefix.clone().into(),
        ..*batch
    })
}

/// As [`Group::submit_outbox`], with a guard around each write.
pub async fn submit_outbox(
    group: &Group,
    device: Device,
    sender: procedure::Sender<'_>,
    history: Option<GenesisId>,
    acknowledged: Position,
    writes: &[([u8; 16], Action<'_>)],
) -> Result<(GenesisId, Vec<Decision>), BatchError> {
    group
        .submit_guarded_outbox(device, sender, history, acknowledged, writes)
        .await
}

/// Retires those of `hashes` that have no write at the index `before` or later, and counts them.
pub fn retire_devices(group: &Group, hashes: &[Device], before: u64) -> Write<(), u64> {
    let command = Command::RetireDevices(Raw(hashes.as_flattened()), before).encode();
    let decode = |bytes: &bytes::Bytes| match Outcome::decode(bytes) {
        Ok(Outcome::One(OpOutcome::Count(count))) => Ok(count),
        Ok(Outcome::Refused(refusal)) => Err(Undecoded::Refused(refusal)),
        _ => Err(Undecoded::Foreign("the outcome is no count".into())),
    };
    Handle::new(group, "").write_under(devices::VERSION, Ok(command), (), decode)
}

/// What a source of problems and an output of them need.
pub mod problems {
    use std::sync::Arc;

    pub use crate::model::problem::{
        ProblemSource,
        diagnosis::{CHOOSE_HISTORY, outrun},
        kind::{Description, KINDS, describe},
        log::PROBLEM_TARGET,
        problem,
    };
    pub use crate::model::voting::{dependent_members, must_start_first, removed_voters};

    /// Includes the problems of `source` in those of `group`, while anything else holds `source`.
    pub fn add_source<M>(group: &crate::Group<M>, source: Arc<dyn ProblemSource>) {
        group.group_shared.problem_sources.add(source);
    }
}

/// Returns a handle without the methods of the group's state machine. Code that takes this handle
/// is compiled once, and not for each machine.
pub fn untyped<M>(group: &Group<M>) -> Group<()> {
    let (shared, runs) = (Arc::clone(&group.shared), Arc::clone(&group.runs.0));
    Group::new(shared, Arc::clone(&group.group_shared), Arc::new(()), runs)
}
