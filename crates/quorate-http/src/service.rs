//! The steps of every request: access control, routing and the common response headers.
//!
//! These steps are plain calls and not tower layers, because each layer clones and boxes the
//! layers below it for every request.

use std::sync::Arc;

use axum::{
    Router,
    extract::{Request, State},
    http::{HeaderValue, Method, header},
    response::{IntoResponse as _, Response},
};
use hyper::service::Service as _;
use hyper_util::service::TowerToHyperService;

use super::{
    app::{App, CURSOR, mark},
    cors,
    guard::Guard,
    kv,
    local_peer::LocalPeer,
};

/// Routes behind a guard.
#[derive(Debug)]
pub struct Service {
    routes: TowerToHyperService<Router>,
    guard: Guard,
    /// The peer whose API the routes are. The playground's own routes have none.
    peer: Option<Arc<LocalPeer>>,
    /// The state of the data routes, if they are served.
    app: Option<Arc<App>>,
}

impl Service {
    /// Puts routes that belong to no peer behind `guard`.
    pub fn new(routes: Router, guard: Guard) -> Arc<Self> {
        let routes = TowerToHyperService::new(routes);
        Arc::new(Self {
            routes,
            guard,
            peer: None,
            app: None,
        })
    }

    pub(crate) fn of_peer(
        routes: Router,
        guard: Guard,
        peer: Arc<LocalPeer>,
        app: Option<Arc<App>>,
    ) -> Arc<Self> {
        let (routes, peer) = (TowerToHyperService::new(routes), Some(peer));
        Arc::new(Self {
            routes,
            guard,
            peer,
            app,
        })
    }

    /// Returns the response to a request.
    pub async fn respond(&self, request: Request) -> Response {
        let origin = cors::allowed(&self.guard.origins, request.headers()).cloned();
        let preflight = origin.as_ref().and_then(|_| cors::preflight(&request));
        let mut response = match (preflight, self.guard.check(&request)) {
            (Some(response), _) => response,
            (None, Ok(access)) => access.restrict(self.route(request).await),
            (None, Err(refused)) => Guard::refusal(refused),
        };
        if let Some(origin) = origin {
            cors::share(&mut response, origin);
        }
        add_common_headers(&mut response);
        response
    }

    async fn route(&self, request: Request) -> Response {
        let Some(peer) = &self.peer else {
            return self.call_router(request).await;
        };
        // The router allocates several times per request, so the two busiest routes skip it.
        let key = request.uri().path().strip_prefix("/v1/kv/");
        let app = key.filter(|key| !key.is_empty()).and(self.app.as_ref());
        let state = |app| State(Arc::clone(app));
        let mut response = match (request.method(), app) {
            (&Method::GET, Some(app)) => kv::get(state(app), request).await.into_response(),
            (&Method::PUT, Some(app)) => kv::put(state(app), request).await.into_response(),
            _ => self.call_router(request).await,
        };
        if !response.headers().contains_key(CURSOR) {
            mark(&mut response, peer.position());
        }
        response
    }

    async fn call_router(&self, request: Request) -> Response {
        let Ok(response) = self.routes.call(request).await;
        response
    }
}

/// Keeps caches from serving stale values, and browsers from running a value as a page.
pub(super) fn add_common_headers(response: &mut Response) {
    let headers = response.headers_mut();
    let no_store = const { HeaderValue::from_static("no-store") };
    headers.insert(header::CACHE_CONTROL, no_store);
    let nosniff = const { HeaderValue::from_static("nosniff") };
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, nosniff);
}
