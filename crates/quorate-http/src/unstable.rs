//! The internals that the `quorate` command uses.
//!
//! **Nothing here is stable.** Any release may change or remove these items, and the command
//! requires exactly its own version of this crate.

pub use crate::{
    audit::Audit,
    blob::{Blob, KV},
    body::{json as read_json, take as read_body},
    by_key::serve as serve_by_key,
    catch_up::CatchUpBody,
    checkpoint::CheckpointBody,
    error::{ApiError, json},
    guard::Guard,
    local_peer::LocalPeer,
    local_token::local_token,
    notes::{CERTIFICATE_NOTE, GROUP_NOTE, HTTP_NOTE, note_http},
    notice::{Notice, Notify, trace},
    peers::{CatalogGroup, CatalogPeer, PeersBody},
    routes::{method, service},
    safeguards::{digest_mismatch, lag_warning, quota_warning, upgrade_hold},
    server::serve,
    service::Service,
    socket::end_of_input,
    status::status_body,
    tls::{PemFile, Tls},
};

/// Parsers for leases, names, cursors and origins.
pub mod parse {
    pub use crate::{
        cors::origin,
        parse::{cursor, lease, lock_name},
    };
}

/// The dashboard.
pub mod ui {
    pub use crate::ui::{Mode, routes};
}

/// Descriptions of a peer's status.
pub mod words {
    pub use crate::words::{UNDISCOVERED, disk, durability, stall};
}
