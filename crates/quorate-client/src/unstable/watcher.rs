//! A stream of changes that outlives its peer.
//!
//! When a peer goes away or loses its quorum, the watcher resumes on a live peer from the last id,
//! so that no change is lost. It fails if it finds no such peer within `WATCH_RETRY`, or if no
//! peer has the changes after that id. It also fails if that peer has another representation of the
//! collection, because the changes would not fit the items that the caller has.
//!
//! The changes of one transaction are returned once the last has arrived, so a lost connection
//! neither splits a transaction nor repeats its beginning.
//!
//! Neither the silence of a peer nor the search for another starts again when a caller drops its
//! wait, so a caller with a short timeout also leaves a hung peer.

use std::{panic::resume_unwind, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::select_ok;
use http_body_util::BodyExt as _;
use hyper::{Response, body::Incoming, header::HeaderValue};
use quorate_api::{
    escape,
    failure::{Code, Failure},
    wire::{ErrorBody, STORED_REPRESENTATION, StatusBody},
};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep_until, timeout_at},
};

use crate::limits::{ANSWER_TIME, WATCH_BATCH, WATCH_RETRY, WATCH_SILENCE};

use super::{
    answer::{self, is_error, refuses_token},
    call::{ApiRequest, Peer, parameter},
    endpoint::CallError,
    retries::Retries,
    selector::Selector,
    sse::{Event, Events},
};

/// The route that watches the map `kv`.
pub const KV_ROUTE: &str = "/v1/watch";

/// A watch of one prefix of `kv`, or of one collection.
#[derive(Debug)]
pub struct Watcher {
    query: Query,
    peer: Arc<Peer>,
    state: State,
    may_repeat: bool,
    /// The first representation that a peer has named.
    representation: Option<String>,
    /// The representation that is assumed for a peer that names none.
    unnamed: Option<&'static str>,
}

#[derive(Clone, Debug)]
struct Query {
    selector: Selector,
    route: String,
    prefix: Option<Vec<u8>>,
    /// The cursor up to which every change has been returned.
    from: Option<String>,
}

#[derive(Debug)]
enum State {
    Open(Box<Stream>),
    /// The next wait starts to resume.
    Ended {
        needs_quorum: bool,
    },
    Resuming {
        needs_quorum: bool,
        /// One task, which the set aborts when it is dropped.
        task: JoinSet<Resumed>,
    },
}

type Resumed = Result<(Peer, Response<Incoming>), Failure>;

/// The response of one peer.
#[derive(Debug)]
struct Stream {
    body: Incoming,
    events: Events,
    /// The events of an incomplete transaction, and their size.
    batch: Vec<Event>,
    bytes: usize,
    is_difference: bool,
    /// When the silence since the last bytes becomes too long.
    deadline: Instant,
    /// Whether the deadline has been extended since the last bytes.
    is_extended: bool,
}

/// What a [`Stream`] delivers.
enum Item {
    Batch(Vec<Event>),
    /// The peer said why it ends the watch.
    End(ErrorBody),
    Lost,
}

impl Watcher {
    /// Starts to watch an encoded path such as `/v1/collections/map/stock/watch`, after the cursor
    /// `from`, or else at the peer's current cursor.
    pub async fn open_route(
        selector: Selector,
        route: &str,
        prefix: Option<Vec<u8>>,
        from: Option<String>,
    ) -> Result<Self, Failure> {
        Self::open_within(selector, route, prefix, from, Duration::ZERO).await
    }

    /// Like [`Self::open_route`], but retries for `patience` while the peer is unavailable.
    pub async fn open_within(
        selector: Selector,
        route: &str,
        prefix: Option<Vec<u8>>,
        from: Option<String>,
        patience: Duration,
    ) -> Result<Self, Failure> {
        let mut query = Query {
            selector,
            route: route.to_owned(),
            prefix,
            from,
        };
        let (peer, response) = query.retry(false, patience, is_outage).await?;
        // The connection may break before the first event has given a position.
        let start = response.headers().get("quorate-cursor");
        let start = start.and_then(|it| it.to_str().ok()).map(str::to_owned);
        query.from = query.from.or(start);
        let representation = representation(&response).map(str::to_owned);
        let state = State::open(response);
        Ok(Self {
            query,
            peer: Arc::new(peer),
            state,
            may_repeat: true,
            representation,
            unnamed: None,
        })
    }

    /// Holds back every event until one has an id, also in the difference to a snapshot. The watch
    /// then never repeats a change, and fails with the error `gone` beyond `WATCH_BATCH`.
    pub fn without_repeats(mut self) -> Self {
        self.may_repeat = false;
        self
    }

    /// Fails, now or when the watch resumes, at a peer whose reads have another representation.
    pub fn with_representation(mut self, expected: Option<&str>) -> Result<Self, Failure> {
        self.unnamed = Some(STORED_REPRESENTATION);
        let found = self
            .representation
            .get_or_insert_with(|| STORED_REPRESENTATION.to_owned());
        if expected != Some(found.as_str()) {
            return Err(other_types(&self.peer));
        }
        Ok(self)
    }

    /// Returns the tag of the collection's types, once a peer has named one.
    pub fn representation(&self) -> Option<&str> {
        self.representation.as_deref()
    }

    /// Returns the cursor up to which every change has been returned.
    pub fn cursor(&self) -> Option<&str> {
        self.query.from.as_deref()
    }

    /// Waits for the events of the next log entry, or for a position. Cancel-safe.
    pub async fn next_batch(&mut self) -> Result<Vec<Event>, Failure> {
        loop {
            let (selector, peer) = (&self.query.selector, &self.peer);
            match &mut self.state {
                State::Open(stream) => match stream.next(self.may_repeat).await? {
                    Item::Batch(batch) => {
                        if let Some(id) = batch.last().and_then(|event| event.id.clone()) {
                            self.query.from = Some(id);
                        }
                        return Ok(batch);
                    }
                    Item::End(why) => {
                        let needs_quorum = why.error == "no_quorum";
                        self.state = State::Ended { needs_quorum };
                        let failure = answer::failure(&why, Code::Damaged);
                        if why.error == "unauthorized" {
                            let response = Some((401, why.error.clone()));
                            return Err(Failure {
                                response,
                                ..answer::failure(&why, Code::Failed)
                            });
                        }
                        if why.error == "foreign_data" {
                            let response = Some((500, why.error));
                            return Err(Failure {
                                response,
                                ..failure
                            });
                        }
                        selector.say(format_args!("{peer} ended the watch: {}", failure.message));
                    }
                    Item::Lost => {
                        let lost = Some(Arc::clone(peer));
                        self.state = State::resuming(self.query.clone(), lost, false);
                    }
                },
                &mut State::Ended { needs_quorum } => {
                    self.state = State::resuming(self.query.clone(), None, needs_quorum);
                }
                State::Resuming { needs_quorum, task } => {
                    let (resumed, needs_quorum) = (task.join_next().await, *needs_quorum);
                    // After a failure, the next call gets the whole time again.
                    self.state = State::Ended { needs_quorum };
                    match resumed {
                        Some(Ok(resumed)) => {
                            let (peer, response) = resumed?;
                            if let Some(found) = representation(&response).or(self.unnamed)
                                && found != self.representation.get_or_insert_with(|| found.into())
                            {
                                return Err(other_types(&peer));
                            }
                            selector.say(format_args!("resumed on {peer}"));
                            (self.peer, self.state) = (Arc::new(peer), State::open(response));
                        }
                        Some(Err(error)) if error.is_panic() => resume_unwind(error.into_panic()),
                        // The runtime of an earlier wait has stopped.
                        _ => {}
                    }
                }
            }
        }
    }
}

impl State {
    fn open(response: Response<Incoming>) -> Self {
        Self::Open(Box::new(Stream {
            body: response.into_body(),
            events: Events::default(),
            batch: Vec::new(),
            bytes: 0,
            is_difference: false,
            deadline: Instant::now() + WATCH_SILENCE,
            is_extended: false,
        }))
    }

    /// Starts to look for a peer. `lost` is a peer whose connection was closed or went silent.
    fn resuming(query: Query, lost: Option<Arc<Peer>>, needs_quorum: bool) -> Self {
        let mut task = JoinSet::new();
        task.spawn(Box::pin(async move {
            if let Some(peer) = lost {
                // A peer drops a connection that is not read, as when stdout is a paused pager.
                (query.selector.notify)(&match status(&peer).await {
                    Ok(_) => format!("the connection to {peer} was lost; resuming"),
                    Err(_) => format!("{peer} is unreachable; looking for another peer"),
                });
            }
            query.retry(needs_quorum, WATCH_RETRY, may_pass).await
        }));
        Self::Resuming { needs_quorum, task }
    }
}

impl Stream {
    async fn next(&mut self, may_repeat: bool) -> Result<Item, Failure> {
        loop {
            if self.bytes > WATCH_BATCH {
                return Err(too_large());
            }
            if let Some(event) = self.events.next()? {
                if event.kind == "end" {
                    return Ok(Item::End(parse(&event.data)?));
                }
                // The difference to a snapshot has no ids and can be of any size.
                self.is_difference =
                    event.kind == "reset" || (self.is_difference && event.id.is_none());
                self.bytes += event.data.len();
                let is_unbounded = self.is_difference || self.bytes > WATCH_BATCH;
                let is_complete = event.id.is_some() || (may_repeat && is_unbounded);
                self.batch.push(event);
                if is_complete {
                    self.bytes = 0;
                    return Ok(Item::Batch(std::mem::take(&mut self.batch)));
                }
                continue;
            }
            match timeout_at(self.deadline, self.body.frame()).await {
                Ok(Some(Ok(frame))) => {
                    (self.deadline, self.is_extended) = (Instant::now() + WATCH_SILENCE, false);
                    (self.events).feed(frame.data_ref().map_or(&[], Bytes::as_ref));
                }
                // Bytes may wait in the socket, if this process was paused or its caller was slow.
                Err(_) if !self.is_extended => {
                    (self.deadline, self.is_extended) = (Instant::now() + ANSWER_TIME, true);
                }
                Ok(None | Some(Err(_))) | Err(_) => return Ok(Item::Lost),
            }
        }
    }
}

impl Query {
    /// Opens the watch on any available peer, and repeats that after a temporary failure.
    async fn retry(
        &self,
        needs_quorum: bool,
        patience: Duration,
        is_temporary: fn(&Failure) -> bool,
    ) -> Resumed {
        let mut retries = Retries::new(self.request(), patience);
        let mut last_failure = None;
        loop {
            let peer = self.selector.peer().await;
            if let (Ok(peer), Some(failure)) = (&peer, last_failure)
                && !retries.wait_for(&peer.to_string()).await
            {
                return Err(failure);
            }
            let began = Instant::now();
            let asked = async {
                let peer = peer?;
                if needs_quorum && let Some(why) = status(&peer).await?.standstill {
                    return Err(self.no_quorum(&peer, &why));
                }
                self.ask_any(peer, &mut retries).await
            };
            let failure = match asked.await {
                Err(failure) if is_temporary(&failure) => failure,
                ended => return ended,
            };
            let Some(next) = retries.next(began, false) else {
                return Err(failure);
            };
            sleep_until(next).await;
            last_failure = Some(failure);
        }
    }

    fn no_quorum(&self, peer: &Peer, why: &str) -> Failure {
        let from = escape::inert(self.from.as_deref().unwrap_or("CURSOR"));
        Failure::new(
            Code::NoQuorum,
            format!("{peer} is not receiving changes: {}", escape::inert(why)),
            format!("run the watch again with --from {from} on a peer that has a quorum"),
        )
    }

    /// Asks `peer`, and all others if it lacks the changes, as it does after installing a snapshot.
    async fn ask_any(&self, peer: Peer, retries: &mut Retries) -> Resumed {
        let error = match peer.open_unjudged(self.request()).await {
            Ok(response) => return Ok((peer, response)),
            Err(error) => error,
        };
        if let CallError::Status(answer) = &error {
            retries.hold(peer.to_string(), answer);
        }
        let failure = error.failure();
        let is_gone = is_error(&failure, "gone");
        let endpoints = is_gone.then(|| self.selector.source.endpoints().ok());
        let Some(endpoints) = endpoints.flatten().filter(|it| it.len() > 1) else {
            return Err(failure);
        };
        let attempts = endpoints.into_iter().map(|endpoint| {
            Box::pin(async move {
                let peer = Peer::new(endpoint, None);
                let response = peer.open(self.request(), Duration::ZERO).await?;
                Ok::<_, Failure>((peer, response))
            })
        });
        let found = select_ok(attempts).await;
        found.map(|(found, _)| found).map_err(|_| failure)
    }

    fn request(&self) -> ApiRequest {
        let time_limit = self.selector.timeout;
        let mut path = format!("{}?timeout_ms={}", self.route, time_limit.as_millis());
        if let Some(prefix) = &self.prefix {
            path += &parameter("prefix", prefix);
        }
        if let Some(from) = &self.from {
            path += &parameter("from", from);
        }
        let mut question = ApiRequest::get(path, time_limit.saturating_add(ANSWER_TIME));
        // A header, because peers of release 0.1 refuse unknown parameters.
        let all = HeaderValue::from_static("delete_range");
        question.headers.insert("quorate-events", all);
        question
    }
}

/// Returns true if a peer, or a proxy before it, cannot serve the request at the moment.
fn is_outage(failure: &Failure) -> bool {
    matches!(failure.response, Some((502..=504, _))) && !is_error(failure, "poisoned")
}

/// Returns false if no retry can resume the watch: its changes are gone, the group has split, its
/// name belongs to another kind, or every peer would refuse the token or its grants.
fn may_pass(failure: &Failure) -> bool {
    let is_final = is_error(failure, "wrong_kind") || is_error(failure, "missing_right");
    failure.code != Code::Damaged && !is_final && !refuses_token(failure)
}

fn representation(response: &Response<Incoming>) -> Option<&str> {
    response
        .headers()
        .get("quorate-representation")?
        .to_str()
        .ok()
}

fn other_types(peer: &Peer) -> Failure {
    gone(format!(
        "{peer} has other types for the collection, as after a deployment"
    ))
}

fn too_large() -> Failure {
    gone(format!(
        "the next changes take more than {} MiB",
        WATCH_BATCH >> 20
    ))
}

fn gone(message: String) -> Failure {
    let hint = "read the state again, and watch from its cursor";
    Failure {
        response: Some((410, "gone".to_owned())),
        ..Failure::new(Code::Damaged, message, hint)
    }
}

async fn status(peer: &Peer) -> Result<StatusBody, Failure> {
    let answer = peer.ask_once(ApiRequest::get("/v1/status", ANSWER_TIME));
    answer.await?.json()
}

/// Parses the data of an event.
pub fn parse<T: serde::de::DeserializeOwned>(data: &str) -> Result<T, Failure> {
    serde_json::from_str(data).map_err(|error| {
        Failure::new(
            Code::Failed,
            format!("cannot parse a watch event: {error}"),
            "check that the peer runs the same release",
        )
    })
}
