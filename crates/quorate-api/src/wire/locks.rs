//! Locks and elections.

use serde::{Deserialize, Serialize};

/// A lock or an election.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct LockBody {
    pub name: String,
    /// The holder of the lock or the leader of the election, or null.
    pub holder: Option<ContenderBody>,
    /// The first 100 waiters, in order.
    pub waiters: Vec<ContenderBody>,
    /// The number of all waiters.
    pub waiting: usize,
    /// An opaque text that changes with the holder and with its value.
    pub version: String,
}

/// A holder or a waiter.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct ContenderBody {
    pub lease: String,
    /// The holder's fencing token: a decimal number of up to 128 bits.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
    /// The value as text. Bytes that are not UTF-8 are replaced.
    pub value: String,
}

/// The result of a request for a lock or for leadership.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct AcquiredBody {
    /// Whether the lease is the holder now.
    pub acquired: bool,
    /// The fencing token, if the lease is the holder: a decimal number of up to 128 bits.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
    /// The number of leases before this one, if it is in the queue.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ahead: Option<u64>,
    /// The other holder, if it is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub holder: Option<ContenderBody>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct ReleasedBody {
    /// Whether the lease was the holder or a waiter.
    pub released: bool,
    /// The write's position in the log.
    pub cursor: Option<String>,
}

/// A page of the locks that are held, ordered by name.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct LocksBody {
    #[serde(alias = "elections")]
    pub locks: Vec<LockBody>,
    /// The `start` of the following page, or null after the last.
    pub next: Option<String>,
    /// The position in the log at which the page was read.
    pub cursor: Option<String>,
}

/// A page of the elections that have a leader, ordered by name.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct ElectionsBody {
    pub elections: Vec<LockBody>,
    /// The `start` of the following page, or null after the last.
    pub next: Option<String>,
    /// The position in the log at which the page was read.
    pub cursor: Option<String>,
}
