//! The table of routes. [`openapi`] describes them.
//!
//! Every response has its position in the log in `Quorate-Cursor`, and every error is a JSON object
//! with a next step. The status code of a write says whether anything was changed.

use std::sync::Arc;

use axum::{
    Router,
    http::{StatusCode, Uri},
    routing::{any, get, post},
};
use quorate::Group;

use crate::{
    app::App, cas, catch_up, checkpoint, clients, collections, digest, error::ApiError, export,
    guard::Guard, health, import, kv, lease, leave, list, local_peer::LocalPeer, lock, member,
    member_list, metrics, openapi, peers, service::Service, status, transfer_leader, txn, ui,
    watch,
};

/// The first segments after `/v1/` of the routes that need the built-in collections.
const DATA_ROUTES: [&str; 10] = [
    "clients",
    "collections",
    "elections",
    "export",
    "import",
    "kv",
    "leases",
    "locks",
    "txn",
    "watch",
];

/// Returns the routes of `peer` behind `guard`. The data routes serve the collections of `data`.
pub fn service(peer: Arc<LocalPeer>, data: Option<Group>, guard: Guard) -> Arc<Service> {
    let mode = guard.token.as_ref();
    let mode = mode.map_or(ui::Mode::Open, |_| ui::Mode::Token);
    let routes = peer_routes().merge(ui::routes(mode));
    let routes = routes.with_state(Arc::clone(&peer));
    let app = data.map(|group| Arc::new(App::new(Arc::clone(&peer), group)));
    let routes = match &app {
        Some(app) => routes
            .merge(data_routes().with_state(Arc::clone(app)))
            .fallback(no_route),
        None => routes.fallback(no_data_route),
    };
    Service::of_peer(routes, guard, peer, app)
}

fn data_routes() -> Router<Arc<App>> {
    Router::new()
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
        .route("/v1/watch", get(watch::watch).fallback(method("GET")))
        .merge(coordination_routes())
        .merge(collection_routes())
}

fn collection_routes() -> Router<Arc<App>> {
    use collections::{export, route, transaction};
    Router::new()
        .route(
            "/v1/collections",
            get(collections::list).fallback(method("GET")),
        )
        .route(
            "/v1/collections/export",
            get(export::export).fallback(method("GET")),
        )
        .route(
            "/v1/collections/import",
            post(export::import).fallback(method("POST")),
        )
        .route(
            "/v1/collections/transaction",
            post(transaction::transact).fallback(method("POST")),
        )
        .route(
            "/v1/collections/{kind}/{name}/{operation}",
            any(route::operate),
        )
}

/// Returns the routes that a group has with any state machine.
fn peer_routes() -> Router<Arc<LocalPeer>> {
    Router::new()
        .route("/v1/leave", post(leave::leave).fallback(method("POST")))
        .merge(member_routes())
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

fn member_routes() -> Router<Arc<LocalPeer>> {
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

async fn no_data_route(uri: Uri) -> ApiError {
    let path = uri.path().strip_prefix("/v1/").unwrap_or_default();
    if !DATA_ROUTES.contains(&path.split('/').next().unwrap_or_default()) {
        return no_route().await;
    }
    ApiError::new(
        StatusCode::NOT_FOUND,
        "not_served",
        "this program does not serve collections, keys, leases or locks over HTTP",
        "use the program's own interface for its data; `quorate status` shows its group",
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

/// Returns a handler that responds with 405 and lists `methods` as the accepted ones.
pub fn method(methods: &'static str) -> impl Fn() -> std::future::Ready<ApiError> + Clone {
    move || std::future::ready(ApiError::wrong_method(methods))
}
