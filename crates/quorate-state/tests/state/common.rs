//! Helpers that the replica tests share.

use quorate_core::{Cursor, Digest, StateDone, StateOp};
use quorate_state::Replica;

/// Hashes the snapshot at `anchor` slice by slice, and returns its digest.
pub(crate) fn hash(replica: &mut Replica, anchor: Cursor) -> Digest {
    for _ in 0..10_000 {
        match replica.execute(StateOp::Hash { anchor }) {
            Some(StateDone::Hashed {
                digest: Some(digest),
                ..
            }) => return digest,
            Some(StateDone::Hashed { digest: None, .. }) => {}
            other => panic!("{other:?}"),
        }
    }
    panic!("hashing did not finish");
}
