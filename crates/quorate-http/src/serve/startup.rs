//! The responses of a listener whose program has not called `serve` yet.
//!
//! A program may wait for its group before it serves, and so wait throughout an outage. The probes
//! then fail, and the routes that explain the wait use the announced group. Every other request
//! waits for the program's own service, which has its procedures and exposed types.

use std::sync::{Arc, Mutex, OnceLock};

use axum::{
    extract::Request,
    http::{Method, StatusCode},
    response::{IntoResponse as _, Response},
};
use futures::future::BoxFuture;
use quorate::{Network, NetworkBuilder, platform::unstable::unblock, unstable::Observer};
use tokio::{
    sync::{OnceCell, watch},
    time::timeout,
};

use crate::{
    auth::{admin_token::local_token, authenticate::Guard},
    base::{
        error::ApiError,
        limits::{STARTUP_PROBE_WAIT, STARTUP_STATUS_WAIT},
    },
    peer::local_peer::LocalPeer,
    routes::{cluster::health, dashboard},
    serve::service::{Service, service},
};

/// The routes that `quorate status`, `quorate members`, the dashboard and a scraper need.
const DIAGNOSES: [&str; 5] = [
    "/metrics",
    "/v1/access/self",
    "/v1/catch-up",
    "/v1/members",
    "/v1/status",
];

/// What a listener shares with its connections.
#[derive(Debug)]
pub(super) struct Startup {
    guard: Guard,
    stopping: watch::Receiver<bool>,
    observer: Observer,
    group_label: OnceLock<String>,
    /// The routes of the announced group, once a request has needed them.
    interim: OnceCell<Arc<Service>>,
    started: watch::Sender<Option<Arc<Service>>>,
}

impl Startup {
    pub(super) fn new(guard: Guard, stopping: watch::Receiver<bool>) -> Arc<Self> {
        Arc::new(Self {
            guard,
            stopping,
            observer: Observer::default(),
            group_label: OnceLock::new(),
            interim: OnceCell::new(),
            started: watch::Sender::default(),
        })
    }

    pub(super) fn observe(&self, network: NetworkBuilder, group: &str) -> NetworkBuilder {
        self.group_label.get_or_init(|| group.to_owned());
        self.observer.observe(network)
    }

    /// Passes all waiting and later requests to `service`.
    pub(super) fn finish(&self, service: Arc<Service>) {
        self.started.send_replace(Some(service));
    }

    pub(super) fn started(&self) -> Option<Arc<Service>> {
        self.started.borrow().clone()
    }

    // The future is boxed, because this method and that of `Service` call each other.
    pub(super) fn respond(&self, request: Request) -> BoxFuture<'_, Response> {
        Box::pin(async move {
            let path = request.uri().path().to_owned();
            let is_read = matches!(*request.method(), Method::GET | Method::HEAD);
            let is_diagnosis = DIAGNOSES.contains(&path.as_str()) || dashboard::is_page(&path);
            let service = if is_read && (is_diagnosis || health::is_probe(&path)) {
                self.any_service(is_diagnosis).await
            } else {
                self.wait_for_start().await
            };
            let Some(service) = service else {
                let hint = "the peer's log says what it waits for";
                let status = StatusCode::SERVICE_UNAVAILABLE;
                return ApiError::new(status, "not_ready", health::STARTING, hint).into_response();
            };
            service.respond(request).await
        })
    }

    /// Returns the foreign origins whose pages may call the API.
    pub(super) fn origins(&self) -> Vec<String> {
        self.guard.origins.clone()
    }

    /// Returns `None` if the listener was dropped.
    async fn wait_for_start(&self) -> Option<Arc<Service>> {
        let (mut started, mut stopping) = (self.started.subscribe(), self.stopping.clone());
        tokio::select! {
            _ = started.wait_for(Option::is_some) => {}
            _ = stopping.changed() => {}
        }
        self.started()
    }

    /// Waits briefly, so that a request during a normal start gets the program's own response.
    async fn any_service(&self, is_patient: bool) -> Option<Arc<Service>> {
        let waits = [
            Some(STARTUP_PROBE_WAIT),
            is_patient.then_some(STARTUP_STATUS_WAIT),
        ];
        for wait in waits.into_iter().flatten() {
            if let Ok(service) = timeout(wait, self.wait_for_start()).await {
                return service;
            }
            if let Some(service) = self.interim().await {
                return Some(service);
            }
        }
        None
    }

    async fn interim(&self) -> Option<Arc<Service>> {
        let (network, group) = self.observer.group(self.group_label.get()?)?;
        let create = || async {
            let mut peer = LocalPeer::new(network.clone(), group, self.stopping.clone());
            peer.is_starting = true;
            let guard = self.guard.clone();
            let guard = unblock(move || with_local_token(guard, &network)).await;
            service(Arc::new(peer), None, guard)
        };
        Some(Arc::clone(self.interim.get_or_init(create).await))
    }
}

/// Gives a guard without any token the one in the peer's data directory. Blocks.
///
/// A full volume must not keep the peer from starting, so a failure is only logged.
pub(super) fn with_local_token(mut guard: Guard, network: &Network) -> Guard {
    // A request during the start and the program must not create two different tokens.
    static CREATION: Mutex<()> = Mutex::new(());
    let _turn = CREATION.lock();
    if let (None, None, Some(directory)) = (&guard.token, &guard.local_token, network.recovery()) {
        match local_token(&directory.path) {
            Ok(token) => guard.local_token = Some(token),
            Err(error) => tracing::warn!(
                target: "quorate::http",
                "cannot use {}/admin-token: {error}; if the group has tokens, commands need \
                 --http-token-file until you delete that file or free some space, and restart the \
                 peer",
                directory.path.display()
            ),
        }
    }
    guard
}
