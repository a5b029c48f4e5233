//! The HTTP interface of a peer, for programs in any language.
//!
//! [`service()`] lists the routes, and [`openapi`] describes them.
//!
//! Every answer says in `Quorate-Cursor` where it stands in the log; every error is a JSON object
//! that says what to do. The status code of a write says whether anything was changed.

mod app;
mod backup;
mod body;
mod cas;
mod catch_up;
mod checkpoint;
mod clients;
mod digest;
mod error;
mod event_cache;
mod export;
mod guard;
mod health;
mod import;
mod kv;
mod lease;
mod leave;
mod list;
mod lock;
mod member;
mod member_list;
mod metadata;
mod metrics;
mod openapi;
mod params;
mod peers;
mod precondition;
pub(crate) mod safeguards;
mod server;
mod service;
mod socket;
mod status;
mod tls;
mod transfer_leader;
mod txn;
pub(crate) mod ui;
mod watch;
mod writer;

use std::sync::Arc;

use axum::{
    Router,
    http::StatusCode,
    routing::{any, get, post},
};

pub(crate) use app::App;
pub(crate) use body::json as read_json;
pub(crate) use catch_up::CatchUpBody;
pub(crate) use checkpoint::{CheckpointBody, CreatedBody};
pub(crate) use error::{ApiError, json};
pub(crate) use guard::Guard;
pub(crate) use kv::DeletedBody;
pub(crate) use lease::{LeaseBody, LeasesBody};
pub(crate) use lock::{AcquiredBody, ContenderBody, LockBody, LocksBody, lock_noun};
pub(crate) use member::ChangedBody;
pub(crate) use member_list::{MemberBody, MembersBody};
pub(crate) use metadata::MetadataBody;
pub(crate) use peers::{CatalogPeer, PeersBody};
pub(crate) use server::serve;
pub(crate) use service::Service;
pub(crate) use status::{PeerBody, SessionBody, StatusBody};
pub(crate) use tls::{Tls, TlsOptions};
pub(crate) use txn::{ResultBody, TxnResultBody};

/// Makes the interface of `app`, behind `guard`.
pub(crate) fn service(app: Arc<App>, guard: Guard) -> Arc<Service> {
    let mode = guard.token.as_ref();
    let mode = mode.map_or(ui::Mode::Open, |_| ui::Mode::Token);
    let routes = Router::new()
        .route(
            "/v1/kv",
            get(list::list)
                .delete(kv::delete_prefix)
                .fallback(method("GET or DELETE")),
        )
        .route("/v1/kv/", any(no_key))
        // A key may contain slashes, so only the method tells `{key}/cas` from a key.
        .route(
            "/v1/kv/{*key}",
            get(kv::get)
                .put(kv::put)
                .delete(kv::delete)
                .post(cas::cas)
                .fallback(method("GET, PUT or DELETE")),
        )
        .route("/v1/export", get(export::export).fallback(method("GET")))
        .route("/v1/import", post(import::import).fallback(method("POST")))
        .route(
            "/v1/clients",
            post(clients::clients).fallback(method("POST")),
        )
        .route("/v1/leave", post(leave::leave).fallback(method("POST")))
        .merge(member_routes())
        .merge(coordination_routes())
        .route(
            "/v1/openapi.json",
            get(openapi::openapi).fallback(method("GET")),
        )
        .route(
            "/v1/transfer-leader",
            post(transfer_leader::transfer_leader).fallback(method("POST")),
        )
        .route(
            "/v1/checkpoint",
            post(checkpoint::create).fallback(method("POST")),
        )
        .route(
            "/v1/checkpoints",
            get(checkpoint::list).fallback(method("GET")),
        )
        .route(
            "/v1/checkpoint_status",
            get(checkpoint::status).fallback(method("GET")),
        )
        .route("/metrics", get(metrics::metrics).fallback(method("GET")))
        .route("/v1/watch", get(watch::watch).fallback(method("GET")))
        .route("/v1/status", get(status::status).fallback(method("GET")))
        .route(
            "/v1/members",
            get(member_list::list).fallback(method("GET")),
        )
        .route("/v1/peers", get(peers::list).fallback(method("GET")))
        .route("/v1/digest", get(digest::digest).fallback(method("GET")))
        .route("/healthz", get(health::healthz).fallback(method("GET")))
        .route("/readyz", get(health::readyz).fallback(method("GET")))
        .route(
            "/v1/catch-up",
            get(catch_up::catch_up).fallback(method("GET")),
        )
        .merge(ui::routes(mode))
        .fallback(no_route)
        .with_state(Arc::clone(&app));
    Service::new(routes, guard, Some(app))
}

fn coordination_routes() -> Router<Arc<App>> {
    use lock::routes;
    Router::new()
        .route("/v1/txn", post(txn::txn).fallback(method("POST")))
        .route(
            "/v1/leases",
            get(lease::list)
                .post(lease::grant)
                .fallback(method("GET or POST")),
        )
        .route(
            "/v1/leases/{lease}",
            get(lease::get)
                .delete(lease::revoke)
                .fallback(method("GET or DELETE")),
        )
        .route(
            "/v1/leases/{lease}/keep-alive",
            post(lease::keep_alive).fallback(method("POST")),
        )
        .route("/v1/locks", get(routes::list_locks).fallback(method("GET")))
        .route(
            "/v1/locks/{*name}",
            get(routes::get_lock)
                .post(routes::acquire_lock)
                .delete(routes::release_lock)
                .fallback(method("GET, POST or DELETE")),
        )
        .route(
            "/v1/elections",
            get(routes::list_elections).fallback(method("GET")),
        )
        .route(
            "/v1/elections/{*name}",
            get(routes::observe)
                .post(routes::campaign)
                .delete(routes::resign)
                .fallback(method("GET, POST or DELETE")),
        )
}

fn member_routes() -> Router<Arc<App>> {
    Router::new()
        .route(
            "/v1/members/remove",
            post(member::remove).fallback(method("POST")),
        )
        .route(
            "/v1/members/promote",
            post(member::promote).fallback(method("POST")),
        )
        .route(
            "/v1/members/demote",
            post(member::demote).fallback(method("POST")),
        )
}

async fn no_key() -> ApiError {
    ApiError::malformed(
        "the key is empty",
        "put a percent-encoded key of at least one byte after /v1/kv/",
    )
}

async fn no_route() -> ApiError {
    ApiError::new(
        StatusCode::NOT_FOUND,
        "no_such_address",
        "there is no such route",
        "try /v1/status, /v1/kv to list the keys, or /v1/openapi.json for all routes",
    )
}

/// Answers requests of another method than those that an address takes.
pub(crate) fn method(methods: &'static str) -> impl Fn() -> std::future::Ready<ApiError> + Clone {
    move || std::future::ready(ApiError::wrong_method(methods))
}
