//! Keeps a peer's problems about dropped fields across its restarts, which a rollback has many of.
//!
//! A record counts only for the version that has dropped the field, so a deployment ends the
//! problem.

use std::time::Duration;

use crate::{
    api::{collection::Named, group::Group, map::Map},
    limits::DROPPED_FIELDS,
    mailbox::request::WriteClass,
    model::{application::Field, range::KeyRange, snapshot::Snapshot},
};

/// The peer's id, its version, the collection and the field.
type Key = (String, String, String, String);

const DROPPED: Named<Map<Key, ()>> = Named::new("quorate.dropped-fields");

/// Reports the fields that earlier starts of this peer have recorded. Returns the fields that have
/// no record yet, each with the rest of its time.
pub(crate) fn reconcile(group: &Group, state: &Snapshot) -> Vec<(Key, Duration)> {
    let mut application = group.group_shared.application();
    let (peer, version) = (group.shared.peer.to_string(), application.version.clone());
    let first = (peer.clone(), version.clone(), String::new(), String::new());
    let stored = state.range::<Key, ()>(DROPPED.name(), &KeyRange::all().at_least(&first));
    let own = stored.flatten().map(|(key, ())| key);
    let own = own.take_while(|key| key.0 == peer && key.1 == version);
    let fields = own.map(|(_, _, collection, path)| Field { collection, path });
    application.recorded = fields.take(DROPPED_FIELDS).collect();
    let room = DROPPED_FIELDS - application.recorded.len();
    let new = application.dropped();
    let new = new.filter(|(field, _)| !application.recorded.contains(field));
    let record = |(field, rest): (&Field, Duration)| {
        let Field { collection, path } = field.clone();
        ((peer.clone(), version.clone(), collection, path), rest)
    };
    new.take(room).map(record).collect()
}

/// Writes the result of [`reconcile`]. After a failure, its next call returns the field again.
pub(crate) async fn store(group: &Group, records: Vec<(Key, Duration)>) {
    for (key, ttl) in records {
        let write = group.collection(DROPPED).insert_with_ttl(key, (), ttl);
        drop(write.class(WriteClass::Bookkeeping).await);
    }
}
