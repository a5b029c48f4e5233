//! The router of a peer: the table's routes, the dashboard, and the errors for all other requests.

use std::{
    collections::BTreeMap,
    future::ready,
    mem::take,
    sync::{Arc, LazyLock},
};

use axum::{
    Router,
    http::{StatusCode, Uri},
    routing::MethodRouter,
};

use crate::{
    base::error::ApiError,
    peer::{data_state::App, local_peer::LocalPeer},
    routes::{
        collections,
        dashboard::{self, Mode},
        route::{Route, authorized},
        table::{COLLECTION, data_routes, peer_routes},
    },
};

/// The paths that continue with a key or a name that may contain slashes.
const WILDCARDS: [&str; 3] = ["/v1/kv/", "/v1/locks/", "/v1/elections/"];

/// Returns the routes of `peer`. `has_token` says whether it has an administrator's token.
pub(crate) fn router(peer: &Arc<LocalPeer>, app: Option<&Arc<App>>, has_token: bool) -> Router {
    let access = peer.access.clone();
    let page = dashboard::routes_with(move || match has_token || access.requires_tokens() {
        true => Mode::Token,
        false => Mode::Open,
    });
    let routes = mount(peer_routes())
        .with_state(Arc::clone(peer))
        .merge(page);
    let Some(app) = app else {
        return routes.fallback(no_data_route);
    };
    let operate = authorized(None, COLLECTION, collections::route::operate);
    let data = mount(data_routes())
        .route("/v1/collections/{kind}/{name}/{operation}", operate)
        .route("/v1/kv/", MethodRouter::new().fallback(no_key))
        .with_state(Arc::clone(app));
    routes.merge(data).fallback(no_route)
}

/// Serves each route, and refuses other methods on its path with a list of the accepted ones.
fn mount<S: Clone + Send + Sync + 'static>(routes: Vec<Route<S>>) -> Router<S> {
    let mut paths = BTreeMap::<String, (MethodRouter<S>, Vec<&str>)>::new();
    for route in routes {
        let wildcard = WILDCARDS.iter().find(|it| route.path.starts_with(**it));
        // Only the method tells `{key}/cas` from a key, but it is not one of a key's methods.
        let is_listed = wildcard.is_none() || route.path.ends_with('}');
        let path = wildcard.map_or(route.path, |head| format!("{head}{{*rest}}"));
        let (handlers, methods) = paths.entry(path).or_default();
        *handlers = take(handlers).merge(route.handler);
        methods.extend(is_listed.then_some(route.method));
    }
    let mut router = Router::new();
    for (path, (handlers, methods)) in paths {
        let methods = match methods.as_slice() {
            [rest @ .., last] if !rest.is_empty() => format!("{} or {last}", rest.join(", ")),
            only => only.concat(),
        };
        let refuse = move || ready(ApiError::wrong_method(&methods));
        router = router.route(&path, handlers.fallback(refuse));
    }
    router
}

async fn no_key() -> ApiError {
    ApiError::malformed(
        "the key is empty",
        "put a percent-encoded key of at least one byte after /v1/kv/",
    )
}

/// Returns the first segment after `/v1/`.
fn resource(path: &str) -> &str {
    let path = path.strip_prefix("/v1/").unwrap_or_default();
    path.split('/').next().unwrap_or_default()
}

async fn no_data_route(uri: Uri) -> ApiError {
    static PATHS: LazyLock<Vec<String>> =
        LazyLock::new(|| data_routes().into_iter().map(|it| it.path).collect());
    if !PATHS.iter().any(|it| resource(it) == resource(uri.path())) {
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
