//! The steps of every request: access control, routing and the common response headers.
//!
//! These steps are plain calls and not tower layers, because each layer clones and boxes the
//! layers below it for every request.

mod batch;
mod common_steps;

use std::{net::IpAddr, sync::Arc};

use axum::{
    Router,
    extract::Request,
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse as _, Response},
};
use hyper::{body::Body as _, service::Service as _};
use hyper_util::service::TowerToHyperService;
use quorate::{
    Group,
    access::unstable::{lacks_time, learn_time},
    unstable::Pressure,
};
use quorate_api::limits::TIMEOUT;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::timeout,
};

use self::common_steps::CommonSteps;
use crate::{
    auth::{
        audit::{record::Record, refused_body},
        authenticate::{Guard, Identity, TokenFailure},
        caller::Caller,
        proxy::Source,
        rate_limit::Attempts,
    },
    base::{
        body,
        budget::Budget,
        capacity::Capacity,
        connection::Origin,
        error::ApiError,
        limits::{LARGE_BODY, RUNNABLE_CONNECTIONS},
        offload, params,
        response::CURSOR,
    },
    peer::{backlog::Backlog, data_state::App, local_peer::LocalPeer},
    routes::{
        batch::Batch,
        cluster::{health, metrics::Usage},
        dashboard,
        kv::operation::{Operation, Verb},
        public::{PublicRoute, PublicRoutes},
        router::router,
    },
    serve::{
        by_key::KeyStream, large_response::RequestMemory, run_queue::RunQueue, startup::Startup,
    },
};

/// Routes behind a guard.
#[derive(Debug)]
pub struct Service {
    routes: TowerToHyperService<Router>,
    public: PublicRoutes,
    guard: Guard,
    attempts: Attempts,
    /// The peer whose API the routes are. The playground's own routes have none.
    peer: Option<Arc<LocalPeer>>,
    /// The state of the data routes, if they are served.
    app: Option<Arc<App>>,
    /// Present in the service with which a listener begins.
    startup: Option<Arc<Startup>>,
    capacity: Capacity,
    bodies: Arc<Budget>,
    backlog: Arc<Backlog>,
    pub(super) run_queue: RunQueue,
    /// Each open TCP connection holds a permit.
    pub(super) connections: Arc<Semaphore>,
}

/// Returns the routes of `peer` behind `guard`. The data routes serve the collections of `data`.
pub fn service(peer: Arc<LocalPeer>, data: Option<Group>, guard: Guard) -> Arc<Service> {
    let connections = Arc::new(Semaphore::new(peer.capacity.connections));
    with_public_routes(peer, data, guard, PublicRoutes::default(), connections)
}

/// As [`service`], with the program's own files and routes, and its listener's connections.
pub(super) fn with_public_routes(
    peer: Arc<LocalPeer>,
    data: Option<Group>,
    guard: Guard,
    public: PublicRoutes,
    connections: Arc<Semaphore>,
) -> Arc<Service> {
    let backlog = Backlog::new(peer.capacity.unsent_bytes, Arc::clone(peer.memory()));
    let bodies = Budget::new(peer.capacity.body_bytes, Arc::clone(peer.memory()));
    let app = data.map(|group| {
        Arc::new(App::new(
            Arc::clone(&peer),
            group,
            Arc::clone(&backlog),
            Arc::clone(&bodies),
        ))
    });
    let routes = router(&peer, app.as_ref(), guard.token.is_some());
    let plain = Service::without_peer(routes, guard, peer.capacity);
    Arc::new(Service {
        public,
        connections,
        bodies,
        backlog,
        peer: Some(peer),
        app,
        ..plain
    })
}

impl Service {
    /// Puts routes that belong to no peer behind `guard`.
    pub fn new(routes: Router, guard: Guard) -> Arc<Self> {
        Arc::new(Self::without_peer(routes, guard, Capacity::default()))
    }

    /// Returns a service that passes all requests to `startup`.
    pub(super) fn starting(startup: Arc<Startup>, capacity: Capacity) -> Arc<Self> {
        let guard = Guard {
            origins: startup.origins(),
            ..Guard::default()
        };
        Arc::new(Self {
            startup: Some(startup),
            ..Self::without_peer(Router::new(), guard, capacity)
        })
    }

    fn without_peer(routes: Router, guard: Guard, capacity: Capacity) -> Self {
        Self {
            routes: TowerToHyperService::new(routes),
            public: PublicRoutes::default(),
            guard,
            attempts: Attempts::new(),
            peer: None,
            app: None,
            startup: None,
            capacity,
            run_queue: RunQueue::new(RUNNABLE_CONNECTIONS),
            connections: Arc::new(Semaphore::new(capacity.connections)),
            bodies: Budget::new(capacity.body_bytes, Arc::default()),
            backlog: Backlog::new(capacity.unsent_bytes, Arc::default()),
        }
    }

    /// Returns the service for a new connection, which skips a finished startup.
    pub(super) fn current(self: &Arc<Self>) -> Arc<Self> {
        let started = self.startup.as_ref().and_then(|startup| startup.started());
        started.unwrap_or_else(|| Arc::clone(self))
    }

    pub(super) fn capacity(&self) -> Capacity {
        self.capacity
    }

    /// Takes the place of a new TCP connection. Critical pressure leaves only a quarter of them.
    pub(super) fn admit_connection(&self) -> Result<OwnedSemaphorePermit, ApiError> {
        let limit = self.capacity().connections;
        let permit = Arc::clone(&self.connections).try_acquire_owned();
        let permit = permit.map_err(|_| ApiError::at_limit(limit, "open HTTP connections"))?;
        let is_short = |peer: &Arc<LocalPeer>| peer.memory().pressure() >= Pressure::Critical;
        if self.connections.available_permits() < limit / 4 * 3
            && self.peer.as_ref().is_some_and(is_short)
        {
            return Err(ApiError::busy(
                "this peer's memory is too short for more connections",
            ));
        }
        Ok(permit)
    }

    /// Returns the response to a request.
    pub async fn respond(self: &Arc<Self>, mut request: Request) -> Response {
        let origin = request.extensions_mut().remove();
        self.respond_on(origin, request).await
    }

    /// As [`Self::respond`], for a request whose connection is not among its extensions.
    pub(super) async fn respond_on(
        self: &Arc<Self>,
        origin: Option<Origin>,
        mut request: Request,
    ) -> Response {
        params::unescape(request.uri_mut());
        let steps = self.common_steps(&request);
        let source = Source::of(&request, origin.as_ref(), &self.guard.proxies);
        let verb = self
            .app
            .as_ref()
            .and(Verb::of(request.method(), request.uri().path()));
        // An operation on a key needs no extensions, each of which allocates.
        if let (None, Some(origin)) = (verb, origin) {
            request.extensions_mut().insert(origin);
        }
        // A client that has dialed by key needs a token for everything.
        let public = self.public.get(request.uri().path());
        let public = public.filter(|_| request.extensions().get::<Arc<KeyStream>>().is_none());
        let response = match (steps.preflight(&request), &self.startup, public) {
            (Some(response), ..) => response,
            (_, Some(startup), _) => startup.respond(request).await,
            (.., Some(route)) => Box::pin(self.admit_public(route, request, source)).await,
            _ => self.admit(verb, request, source).await,
        };
        steps.finish(response).await
    }

    fn common_steps(&self, request: &Request) -> CommonSteps {
        let lan_name = self.public.site().and_then(|site| site.lan_name());
        CommonSteps::of(request, &self.guard, lan_name)
    }

    /// Answers a request with `error`, in a way that its page can read.
    pub(super) async fn refuse(&self, request: Request, error: ApiError) -> Response {
        let steps = self.common_steps(&request);
        let response = steps
            .preflight(&request)
            .unwrap_or_else(|| error.into_response());
        tokio::spawn(body::drain(request.into_body()));
        steps.finish(response).await
    }

    /// As [`Self::admit`], but ignores any token.
    async fn admit_public(
        &self,
        route: &PublicRoute,
        request: Request,
        source: Source,
    ) -> Response {
        let client = source.client;
        let record = Record::new(&self.guard, None, source);
        if let Some(record) = &record {
            record.trail.set_action(route.action(request.method()));
            record
                .trail
                .add(None, Some(request.uri().path().as_bytes()));
        }
        let response = match self.guard.check_origin(request.uri(), request.headers()) {
            Ok(()) => {
                let trail = record.as_ref().map(|record| &record.trail);
                route.respond(request, client, trail).await
            }
            Err(refused) => refused.into_response(),
        };
        if let Some(record) = record {
            record.finish(&response);
        }
        response
    }

    /// Identifies the caller, routes the request and records the result.
    async fn admit(
        self: &Arc<Self>,
        verb: Option<Verb>,
        request: Request,
        source: Source,
    ) -> Response {
        let by_key = request.extensions().get::<Arc<KeyStream>>().cloned();
        let (path, headers) = (request.uri().path(), request.headers());
        let is_page = dashboard::is_page(path);
        let is_open =
            is_page || (health::is_probe(path) && !headers.contains_key(header::AUTHORIZATION));
        let identified = match self.guard.check_origin(request.uri(), headers) {
            Ok(()) => {
                self.identify(headers, source.client, is_open, by_key.is_some())
                    .await
            }
            Err(refused) => Err(refused),
        };
        let (identity, mut refused) = match (identified, &self.guard.audit) {
            (Ok(identity), _) => (identity, None),
            (Err(refused), Some(_)) => (Identity::Refused, Some(refused)),
            (Err(refused), None) => return refused.into_response(),
        };
        let is_guest = matches!(identity, Identity::Guest);
        let record = Record::new(&self.guard, identity.principal(), source);
        let mut response = match &self.peer {
            Some(peer) => {
                let trail = record.as_ref().map(|record| record.trail.clone());
                let mut caller = Caller::new(identity, Arc::clone(peer), trail);
                let by_key = by_key.filter(|_| refused.is_none());
                if let Some(Err(at_limit)) = by_key.map(|stream| stream.authenticate(&caller)) {
                    let trail = caller.trail().cloned();
                    caller = Caller::new(Identity::Refused, Arc::clone(peer), trail);
                    refused = Some(at_limit);
                }
                if let Some((verb, app)) = verb.zip(self.app.as_ref()) {
                    let (operation, payload) = Operation::of(verb, request, app, &caller);
                    peer.with_cursor(operation.run(payload, app, &caller).await.into_response())
                } else {
                    Box::pin(self.route_alone(peer, request, caller, source)).await
                }
            }
            None if refused.is_some() => Response::default(),
            None => Box::pin(self.call_router(request)).await,
        };
        match refused {
            Some(refused) => response = refused.into_response(),
            None if is_guest && is_page => drop(response.headers_mut().remove(CURSOR)),
            None if is_guest => response = health::bare(response.status()),
            None => {}
        }
        if let Some(record) = record {
            record.finish(&response);
        }
        response
    }

    /// Checks the token. `is_open` says whether the path admits a guest, which it never does for
    /// a client that has dialed by key.
    async fn identify(
        &self,
        headers: &HeaderMap,
        source: Option<IpAddr>,
        is_open: bool,
        is_by_key: bool,
    ) -> Result<Identity, ApiError> {
        use TokenFailure::{Expired, OutOfContact, Unknown, Wrong};
        let access = self.peer.as_ref().map(|peer| &peer.access);
        let identify = || match is_by_key {
            true => self.guard.identify_remote(headers, access),
            false => self.guard.identify(headers, access),
        };
        let mut identified = identify();
        let has_expiry = match &identified {
            Ok(Identity::Stored { token, .. }) => token.expires.is_some(),
            other => matches!(other, Err(Expired)),
        };
        if let Some(access) = access.filter(|access| has_expiry && lacks_time(access)) {
            Box::pin(learn_time(access)).await;
            identified = identify();
        }
        let failure = match (identified, access) {
            (Ok(identity), _) => return Ok(identity),
            (Err(_), _) if is_open && !is_by_key => return Ok(Identity::Guest),
            // Another peer may have created the token a moment ago.
            (Err(Unknown), Some(access)) => {
                let is_synced = self.sync_tokens(access).await;
                match (identify(), is_synced) {
                    (Ok(identity), _) => return Ok(identity),
                    (Err(failure), true) => failure,
                    (Err(_), _) => OutOfContact,
                }
            }
            (Err(failure), _) => failure,
        };
        if matches!(failure, Wrong | Unknown | Expired) && !self.attempts.count(source) {
            return Err(ApiError::new(
                StatusCode::TOO_MANY_REQUESTS,
                "too_many_attempts",
                "the bearer token is wrong, revoked or expired, and this address has sent too many \
                 such tokens",
                "send a valid token, which is accepted at once",
            ));
        }
        Err(failure.into())
    }

    /// Waits until this peer knows every token that exists. Returns false if that takes too long.
    pub(super) async fn sync_tokens(&self, access: &quorate::access::Access) -> bool {
        let barrier = self.attempts.share(async { access.sync().await.is_ok() });
        timeout(TIMEOUT, Box::pin(barrier)).await == Ok(true)
    }

    /// Routes a request that is not part of a batch, and so may be one.
    async fn route_alone(
        self: &Arc<Self>,
        peer: &LocalPeer,
        mut request: Request,
        caller: Caller,
        source: Source,
    ) -> Response {
        if let Some(audit) = &self.guard.audit {
            request.extensions_mut().insert(audit.health());
            refused_body::note(&mut request, &caller).await;
        }
        request.extensions_mut().insert(caller);
        let mut response = self.route(peer, request).await;
        if let Some(batch) = Batch::take(&mut response) {
            batch::Runner::start(self, source, batch, &mut response);
        }
        response
    }

    async fn route(&self, peer: &LocalPeer, mut request: Request) -> Response {
        if matches!(request.uri().path(), "/metrics" | "/v1/status") {
            request.extensions_mut().insert(Usage {
                connections: peer.capacity.connections - self.connections.available_permits(),
                watches: self.app.as_ref().map_or(0, |app| app.watchers.len()),
                body_bytes: self.bodies.used(),
                snapshot_bytes: self.app.as_ref().map_or(0, |app| app.pages.bytes()),
                unsent_bytes: self.backlog.bytes(),
            });
        }
        let caller = request.extensions().get::<Caller>();
        let reservation = self
            .bodies
            .reservation(caller.and_then(|caller| caller.guard().owner()));
        let memory = RequestMemory::begin(&mut request, reservation);
        let mut response = self.call_router(request).await;
        if let Some(memory) = memory {
            response = memory.finish(response, &self.backlog).await;
        }
        let response = peer.with_cursor(response);
        self.allow_transfer(&response);
        response
    }

    /// Keeps the snapshot of a large page until the page can have arrived.
    fn allow_transfer(&self, response: &Response) {
        let position = || response.headers().get(CURSOR)?.to_str().ok()?.parse().ok();
        if let Some(bytes) = response.body().size_hint().exact()
            && bytes > LARGE_BODY
            && let Some(app) = &self.app
            && let Some(position) = position()
        {
            app.pages.allow_transfer(position, bytes);
        }
    }

    async fn call_router(&self, request: Request) -> Response {
        let Ok(response) = offload::scope(self.routes.call(request)).await;
        response
    }
}
