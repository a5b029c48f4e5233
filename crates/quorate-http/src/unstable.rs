//! The internals that `quorate-server` and the `quorate` command use.
//!
//! **Nothing here is stable.** Any release may change or remove these items, and those crates
//! require exactly their own version of this crate.

pub use crate::routes::site::{SiteGuard, names::is_private};
pub use crate::{
    auth::{audit::Audit, authenticate::Guard, proxy::TrustedProxy},
    base::{
        blob::{Blob, KV, structured_json},
        body::{json as read_json, take as read_body},
        connection::end_of_input,
        error::{ApiError, json},
        forwarded_stream::end_with_client,
        response::method,
    },
    peer::local_peer::LocalPeer,
    routes::cluster::{
        catch_up::CatchUpBody,
        checkpoint::CheckpointBody,
        peers::{CatalogGroup, CatalogPeer, PeersBody},
        status::status_body,
    },
    routes::session::SignIn,
    serve::{
        builder::{
            Prepared, private_files, site_directory, wanted_files, with_lan_name, with_sign_in,
            with_site_guard, with_site_headers,
        },
        notice::{Notice, Notify, trace},
        rendezvous::{CERTIFICATE_NOTE, GROUP_NOTE, HTTP_NOTE, LOCAL_TOKEN_NOTE},
        service::{Service, service},
        tcp::{bind, serve},
        tls::{PemFile, Tls},
    },
};

/// Parsers for leases, names, cursors, origins and proxies.
pub mod parse {
    pub use crate::{
        auth::{cors::origin, proxy::trusted_proxy},
        base::parse::{cursor, lease, lock_name},
    };
}

/// The dashboard.
pub mod ui {
    pub use crate::routes::dashboard::{Mode, routes};
}

/// Descriptions of a peer's status.
pub mod words {
    pub use crate::peer::status_text::{UNDISCOVERED, durability};
}
