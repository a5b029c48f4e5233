//! The playground's HTTP routes. Every other request goes to the ordinary API of one peer.

use std::sync::Arc;

use axum::{
    Router,
    extract::{Path, Request, State as Shared},
    http::StatusCode,
    response::Response,
    routing::{get, post},
};
use quorate::with_causes;
use quorate_api::{limits::SMALL_BODY, wire::StatusBody};
use quorate_http::unstable::{
    self as http, ApiError, CatchUpBody, Guard, Service, json, method, ui,
};
use serde::{Deserialize, Serialize};

use super::{
    load::{Counters, Totals},
    peers::{Action, ActionError, Peer, Peers, State},
};
use crate::base::limits::PLAYGROUND_PEERS;

/// The header that names the peer that should respond.
const PEER: &str = "quorate-peer";

#[derive(Clone, Debug)]
struct Playground {
    peers: Arc<Peers>,
    counters: Arc<Counters>,
}

#[derive(Debug, Serialize)]
struct PlaygroundBody {
    #[serde(flatten)]
    totals: Totals,
    most_peers: usize,
    peers: Vec<PeerBody>,
}

#[derive(Debug, Serialize)]
struct PeerBody {
    name: String,
    peer: String,
    state: State,
    isolated: bool,
    status: Option<StatusBody>,
    catch_up: Option<CatchUpBody>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct PartitionBody {
    isolate: Vec<String>,
}

pub(super) fn service(peers: Arc<Peers>, counters: Arc<Counters>) -> Arc<Service> {
    let only_post = || method("POST");
    let routes = Router::new()
        .route("/v1/playground", get(show).fallback(method("GET")))
        .route("/v1/playground/peers", post(add).fallback(only_post()))
        .route(
            "/v1/playground/peers/{name}/{fault}",
            post(inject).fallback(only_post()),
        )
        .route(
            "/v1/playground/partition",
            post(partition).fallback(only_post()),
        )
        .route("/v1/playground/heal", post(heal).fallback(only_post()))
        .merge(ui::routes(ui::Mode::Playground))
        .fallback(forward)
        .with_state(Playground { peers, counters });
    Service::new(routes, Guard::default())
}

impl Playground {
    fn body(&self) -> Response {
        let peer = |peer: &Peer| {
            let api = peer.api.as_ref();
            PeerBody {
                name: peer.name.clone(),
                peer: peer.id.to_string(),
                state: peer.state,
                isolated: peer.isolated,
                status: api.map(|api| http::status_body(&api.app, None)),
                catch_up: api.and_then(|api| CatchUpBody::of(&api.group.status())),
            }
        };
        let body = PlaygroundBody {
            totals: self.counters.totals(),
            most_peers: PLAYGROUND_PEERS,
            peers: self.peers.list().iter().map(peer).collect(),
        };
        json(StatusCode::OK, &body)
    }

    fn number(&self, name: &str) -> Result<usize, ApiError> {
        let number = self.peers.list().iter().position(|peer| peer.name == name);
        number.ok_or_else(|| {
            let (message, hint) = (
                format!("there is no peer {name:?}"),
                "see GET /v1/playground",
            );
            ApiError::new(StatusCode::NOT_FOUND, "not_found", message, hint)
        })
    }

    /// Runs the action in a task, so that it completes even if the client disconnects.
    async fn act(self, action: Action) -> Result<Response, ApiError> {
        let peers = Arc::clone(&self.peers);
        let done = tokio::spawn(async move { peers.act(action).await }).await;
        let conflict =
            |code, message, hint| ApiError::new(StatusCode::CONFLICT, code, message, hint);
        match done.map_err(|_| ApiError::stopping())? {
            Ok(()) => Ok(self.body()),
            Err(ActionError::Full) => Err(conflict(
                "too_many_members",
                format!("the playground has at most {PLAYGROUND_PEERS} peers"),
                "restart a killed peer instead",
            )),
            Err(ActionError::Killed) => Err(conflict(
                "killed",
                "the peer is killed".to_owned(),
                "restart it first",
            )),
            Err(ActionError::Start(error)) => Err(ApiError::new(
                StatusCode::INTERNAL_SERVER_ERROR,
                "not_started",
                format!("the peer did not start: {}", with_causes(&error)),
                "try again",
            )),
        }
    }
}

async fn show(Shared(playground): Shared<Playground>) -> Response {
    playground.body()
}

async fn add(Shared(playground): Shared<Playground>) -> Result<Response, ApiError> {
    playground.act(Action::Add).await
}

async fn inject(
    Shared(playground): Shared<Playground>,
    Path((name, fault)): Path<(String, String)>,
) -> Result<Response, ApiError> {
    let unknown = |_| {
        let hint = "use kill, restart, pause or resume";
        ApiError::malformed(format!("there is no fault {fault:?}"), hint)
    };
    let fault = serde_json::from_value(fault.as_str().into()).map_err(unknown)?;
    let number = playground.number(&name)?;
    playground.act(Action::Fault(number, fault)).await
}

async fn partition(
    Shared(playground): Shared<Playground>,
    request: Request,
) -> Result<Response, ApiError> {
    let shape = "send {\"isolate\":[\"peer-1\",\"peer-2\"]}";
    let body: PartitionBody = http::read_json(request, SMALL_BODY, shape).await?;
    let side = body.isolate.iter().map(|name| playground.number(name));
    let side = side.collect::<Result<_, _>>()?;
    playground.act(Action::Isolate(side)).await
}

async fn heal(Shared(playground): Shared<Playground>) -> Result<Response, ApiError> {
    playground.act(Action::Isolate(Vec::new())).await
}

/// Passes a request to the named peer if it runs, or else to the running peer with the newest log.
async fn forward(
    Shared(playground): Shared<Playground>,
    request: Request,
) -> Result<Response, ApiError> {
    let service = {
        let named = request.headers().get(PEER);
        let list = playground.peers.list();
        let running = list.iter().filter(|peer| peer.state == State::Running);
        let apis = running.filter_map(|peer| Some((peer, peer.api.as_ref()?)));
        let best = apis.max_by_key(|(peer, api)| {
            let status = api.group.status();
            let is_named = named.is_some_and(|name| *name == peer.name);
            (is_named, status.commit, status.is_leader())
        });
        best.map(|(_, api)| Arc::clone(&api.service))
    };
    let service = service.ok_or_else(|| {
        let (message, hint) = ("no peer is running", "restart or resume a peer");
        ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "no_quorum", message, hint)
    })?;
    Ok(service.respond(request).await)
}
