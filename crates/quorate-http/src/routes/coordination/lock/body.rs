//! The JSON of the lock and election routes.

use bytes::Bytes;
use quorate::{Contender, FencingToken, LockKind};
use quorate_api::wire::{AcquiredBody, ContenderBody, LockBody};

use crate::base::{blob::Blob, limits::LISTED_WAITERS};

/// Returns the bytes to store. A program reads a candidate's value as an `Election<String>`.
pub(super) fn encode(kind: LockKind, value: Bytes) -> Bytes {
    match kind {
        LockKind::Election => postcard::to_stdvec(&Blob(value))
            .expect("bytes can be encoded")
            .into(),
        _ => value,
    }
}

pub(super) fn version(queue: &[Contender]) -> String {
    let Some(holder) = queue.first() else {
        return "none".to_owned();
    };
    let mut hasher = blake3::Hasher::new();
    hasher.update(format!("{} {} ", holder.lease, holder.token).as_bytes());
    hasher.update(&holder.value).finalize().to_hex()[..16].to_owned()
}

pub(super) fn lock_body(kind: LockKind, name: String, queue: &[Contender]) -> LockBody {
    let waiters = queue.iter().skip(1).take(LISTED_WAITERS);
    LockBody {
        name,
        holder: queue.first().map(|it| holder_body(kind, it)),
        waiters: waiters.map(|it| waiter_body(kind, it)).collect(),
        waiting: queue.len().saturating_sub(1),
        version: version(queue),
    }
}

pub(super) fn holder_body(kind: LockKind, contender: &Contender) -> ContenderBody {
    ContenderBody {
        token: Some(contender.token.to_string()),
        ..waiter_body(kind, contender)
    }
}

fn waiter_body(kind: LockKind, contender: &Contender) -> ContenderBody {
    let stored = &contender.value;
    let decoded = (kind == LockKind::Election).then(|| postcard::from_bytes::<Blob>(stored).ok());
    let value = decoded
        .flatten()
        .map_or_else(|| stored.clone(), |Blob(it)| it);
    ContenderBody {
        lease: contender.lease.to_string(),
        token: None,
        value: String::from_utf8_lossy(&value).into_owned(),
    }
}

pub(super) fn held(token: FencingToken) -> AcquiredBody {
    AcquiredBody {
        acquired: true,
        token: Some(token.to_string()),
        ..not_held(None)
    }
}

pub(super) fn not_held(ahead: Option<u64>) -> AcquiredBody {
    AcquiredBody {
        acquired: false,
        token: None,
        ahead,
        holder: None,
    }
}
