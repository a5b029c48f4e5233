//! Leases.

use serde::{Deserialize, Serialize};

/// A lease.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct LeaseBody {
    /// The lease's id.
    pub lease: String,
    /// The time to live after each renewal.
    pub ttl_ms: u64,
    /// About how long the lease lasts without a renewal.
    pub remaining_ms: u64,
    /// The number of keys and locks that end with the lease. Only reads report it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub attached: Option<u64>,
}

/// A page of leases, ordered by id.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct LeasesBody {
    pub leases: Vec<LeaseBody>,
    /// The `start` of the following page, or null after the last.
    pub next: Option<String>,
    /// The position in the log at which the page was read.
    pub cursor: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct RevokedBody {
    /// Always true.
    pub revoked: bool,
    /// The write's position in the log.
    pub cursor: Option<String>,
}

/// The leases of revoked tokens that a request has ended.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct OrphanedBody {
    /// The ids of the leases.
    pub leases: Vec<String>,
    /// Whether further such leases remain, for another request.
    pub more: bool,
}
