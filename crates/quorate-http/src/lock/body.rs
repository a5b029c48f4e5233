//! The JSON of the lock and election routes.

use bytes::Bytes;
use quorate::{Contender, FencingToken, LockKind};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{blob::Blob, limits::LISTED_WAITERS};

/// A lock or an election.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub(crate) struct LockBody {
    pub(crate) name: String,
    /// The holder of the lock or the leader of the election, or null.
    pub(crate) holder: Option<ContenderBody>,
    /// The first 100 waiters, in order.
    pub(crate) waiters: Vec<ContenderBody>,
    /// The number of all waiters.
    pub(crate) waiting: usize,
    /// An opaque text that changes with the holder and with its value.
    pub(crate) version: String,
}

/// A holder or a waiter.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub(crate) struct ContenderBody {
    pub(crate) lease: String,
    /// The holder's fencing token: a decimal number of up to 128 bits.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) token: Option<String>,
    /// The value as text. Bytes that are not UTF-8 are replaced.
    pub(crate) value: String,
}

/// The result of a request for a lock or for leadership.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub(crate) struct AcquiredBody {
    /// Whether the lease is the holder now.
    pub(crate) acquired: bool,
    /// The fencing token, if the lease is the holder: a decimal number of up to 128 bits.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) token: Option<String>,
    /// The number of leases before this one, if it is in the queue.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) ahead: Option<u64>,
    /// The other holder, if it is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) holder: Option<ContenderBody>,
}

#[derive(Debug, Serialize, ToSchema)]
pub(super) struct ReleasedBody {
    /// Whether the lease was the holder or a waiter.
    pub(super) released: bool,
    /// The write's position in the log.
    pub(super) cursor: Option<String>,
}

/// A page of the locks that are held, ordered by name.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub(crate) struct LocksBody {
    #[serde(alias = "elections")]
    pub(crate) locks: Vec<LockBody>,
    /// The `start` of the following page, or null after the last.
    pub(crate) next: Option<String>,
    /// The position in the log at which the page was read.
    pub(super) cursor: Option<String>,
}

/// A page of the elections that have a leader, ordered by name.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct ElectionsBody {
    pub(super) elections: Vec<LockBody>,
    /// The `start` of the following page, or null after the last.
    pub(super) next: Option<String>,
    /// The position in the log at which the page was read.
    pub(super) cursor: Option<String>,
}

impl LockBody {
    pub(super) fn of(kind: LockKind, name: String, queue: &[Contender]) -> Self {
        let waiters = queue.iter().skip(1).take(LISTED_WAITERS);
        Self {
            name,
            holder: queue.first().map(|it| ContenderBody::holder(kind, it)),
            waiters: waiters.map(|it| ContenderBody::waiter(kind, it)).collect(),
            waiting: queue.len().saturating_sub(1),
            version: version(queue),
        }
    }
}

impl ContenderBody {
    pub(super) fn holder(kind: LockKind, contender: &Contender) -> Self {
        Self {
            token: Some(contender.token.to_string()),
            ..Self::waiter(kind, contender)
        }
    }

    fn waiter(kind: LockKind, contender: &Contender) -> Self {
        let stored = &contender.value;
        let decoded =
            (kind == LockKind::Election).then(|| postcard::from_bytes::<Blob>(stored).ok());
        let value = decoded
            .flatten()
            .map_or_else(|| stored.clone(), |Blob(it)| it);
        Self {
            lease: contender.lease.to_string(),
            token: None,
            value: String::from_utf8_lossy(&value).into_owned(),
        }
    }
}

impl AcquiredBody {
    pub(super) fn held(token: FencingToken) -> Self {
        Self {
            acquired: true,
            token: Some(token.to_string()),
            ..Self::not_held(None)
        }
    }

    pub(super) fn not_held(ahead: Option<u64>) -> Self {
        Self {
            acquired: false,
            token: None,
            ahead,
            holder: None,
        }
    }
}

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
