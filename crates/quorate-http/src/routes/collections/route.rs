//! `/v1/collections/{kind}/{name}/{operation}`: one operation of the table.

use std::{sync::Arc, time::Duration};

use axum::{
    extract::{Request, State},
    http::{Method, StatusCode, Uri},
    response::Response,
};
use percent_encoding::percent_decode_str;
use quorate::{ApplyContext, CollectionKind as Kind, Collections, Cursor, View};
use quorate_api::{encoding, limits::TXN_BODY, wire::OperationResult};
use quorate_state::{
    Machine as _,
    collections::{Command, Outcome, QueueView},
};
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use tokio::{task::spawn_blocking, time::Instant};

use super::{
    arguments::{Fields, Input, check_name},
    items, outcome,
    page::page,
    parse_kind,
    plan::{Branch, Step},
    table::{self, Access, Operation, Run},
    watch,
};
use crate::{
    auth::{caller::Caller, rights::Right},
    base::{
        body,
        budget::Reservation,
        codec::Codec,
        connection::Origin,
        error::ApiError,
        limits::{LARGE_JSON, LARGE_RESPONSE, PAGE_MEMORY, RESULT_MEMORY},
        offload,
        params::Params,
        precondition,
    },
    peer::{data_state::App, writer::WriteOptions},
    routes::{batch::Batched, watch::Framing},
};

/// The operation and the collection that a path names.
struct Target {
    operation: &'static Operation,
    kind: Kind,
    name: String,
}

impl Operation {
    /// Returns the query parameters that the route has besides the operation's arguments.
    pub(super) fn parameters(&self) -> &'static [&'static str] {
        match (self.access, self.run) {
            (_, Run::Watch) => &["from", "timeout_ms"],
            (_, Run::List) => &["missing", "snapshot", "consistency", "timeout_ms"],
            (Access::Read, _) => &["missing", "consistency", "timeout_ms"],
            _ => &["missing", "timeout_ms"],
        }
    }
}

/// Checks the rights as far as the path tells. [`Step::new`] checks a key or a prefix.
pub(crate) fn authorize(uri: &Uri, caller: &Caller) -> Result<(), ApiError> {
    let Target {
        operation,
        kind,
        name,
    } = target(uri)?;
    if let Some(trail) = caller.trail() {
        trail.set_operation(operation.signature.name);
    }
    caller.require(match operation.signature.selects_keys(kind) {
        true => Right::AnyKey(operation.rights(), &name),
        false => Right::Keys(operation.rights(), &name, b""),
    })
}

/// The client of a request that may wait.
struct Client {
    caller: Caller,
    socket: Option<Origin>,
    reservation: Reservation,
    is_batched: bool,
}

impl Client {
    fn of(request: &Request) -> Self {
        Self {
            caller: Caller::of(request),
            socket: request.extensions().get().cloned(),
            reservation: Reservation::of(request),
            is_batched: request.extensions().get::<Batched>().is_some(),
        }
    }

    /// Prepares to convert the outcome of a read, unless the response would be refused anyway.
    async fn before_converting(&self, bytes: usize) -> Result<(), ApiError> {
        if self.is_batched && bytes > LARGE_RESPONSE {
            return Err(ApiError::too_large_for_batch());
        }
        if bytes > LARGE_JSON && !self.reservation.try_resize(bytes) {
            return Err(self.reservation.refusal());
        }
        offload::before_converting(bytes).await;
        Ok(())
    }
}

pub(crate) async fn operate(
    State(app): State<Arc<App>>,
    request: Request,
) -> Result<Response, ApiError> {
    let target = target(request.uri())?;
    let operation = target.operation;
    let method = if request.method() == Method::HEAD {
        "GET"
    } else {
        request.method().as_str()
    };
    if method != operation.method() {
        return Err(ApiError::wrong_method(operation.method()));
    }
    let is_read = operation.access == Access::Read;
    let arguments = if is_read {
        operation.signature.names()
    } else {
        Vec::new()
    };
    let known = arguments
        .iter()
        .map(String::as_str)
        .chain(operation.parameters().iter().copied());
    let params = Params::of(request.uri(), &Vec::from_iter(known))?;
    let may_be_missing = params
        .parsed("missing", |text| match text {
            "empty" => Ok(()),
            _ => Err("the only value is empty".to_owned()),
        })?
        .is_some();
    let mut fields = Fields::new();
    for name in arguments {
        let Some(bytes) = params.bytes(&name) else {
            continue;
        };
        let text = str::from_utf8(bytes).map_err(|_| {
            ApiError::malformed(format!("{name} is not UTF-8"), "pass bytes as key_base64")
        })?;
        fields.insert(name, outcome::json(&text));
    }
    let client = Client::of(&request);
    let exposed = app.exposed.get(target.name.as_str()).filter(|_| is_read);
    let representation = exposed.and_then(|(_, codec)| codec.representation.field());
    let (cursor, result) = match operation.run {
        Run::Watch => {
            let codec = app.fixed_codec(target.kind, &target.name)?;
            let step = target.step(codec, fields, &client.caller)?;
            return watch::open(app, vec![step.input], Framing::Single, &params, request).await;
        }
        _ if is_read => read(&app, target, fields, (&params, &client), may_be_missing).await?,
        _ => {
            let mut options = WriteOptions::of(&params, &request)?;
            let codec = app.fixed_codec(target.kind, &target.name)?;
            let fields = read_json(request, &mut options).await?;
            let mut step = match target.step(codec, fields, &client.caller) {
                Ok(step) => step,
                Err(error) => return Err(app.decline_if_outdated(error).await),
            };
            app.admit(vec![&mut step], options.timeout).await?;
            if operation.copies_value() {
                client.reservation.grow(RESULT_MEMORY).await?;
            }
            write(&app, &step, (options, &client), may_be_missing).await?
        }
    };
    Ok(app.respond(cursor, |cursor| OperationResult {
        result,
        cursor,
        representation,
    }))
}

fn target(uri: &Uri) -> Result<Target, ApiError> {
    let mut segments = uri.path().split('/').skip(3);
    let [kind, name, operation] = [(); 3].map(|()| segments.next().unwrap_or_default());
    let no_route = |why| {
        let hint = "use /v1/collections/KIND/NAME/OPERATION; /v1/openapi.json lists all routes";
        ApiError::new(StatusCode::NOT_FOUND, "no_such_address", why, hint)
    };
    let kind = parse_kind(kind).map_err(no_route)?;
    let operation = table::operation(kind, operation, false).map_err(no_route)?;
    let invalid = |why| ApiError::malformed(why, "choose another name");
    let name = percent_decode_str(name).decode_utf8();
    let name = name.map_err(|_| invalid("the collection's name is not UTF-8".to_owned()))?;
    check_name(&name).map_err(invalid)?;
    Ok(Target {
        operation,
        kind,
        name: name.into_owned(),
    })
}

impl Target {
    /// Parses the arguments. A collection without a known codec must hold JSON.
    fn step(self, codec: Option<Codec>, fields: Fields, caller: &Caller) -> Result<Step, ApiError> {
        let input = Input::new(self.kind, self.name, codec.unwrap_or(Codec::JSON));
        Step::new(self.operation, input, fields, caller)
    }
}

/// Reads a JSON body. An empty body is an empty object. The media type is not checked, because
/// `curl -d` sends another one, and the guard already refuses the forms of foreign pages.
pub(crate) async fn read_json<T: DeserializeOwned>(
    request: Request,
    options: &mut WriteOptions,
) -> Result<T, ApiError> {
    precondition::refuse_any(request.headers())?;
    let json = encoding::without_bom(body::read_to_parse(request, TXN_BODY).await?.into());
    let json = if json.trim_ascii().is_empty() {
        b"{}"
    } else {
        &json[..]
    };
    *options = options.with_json(json);
    serde_json::from_slice(json).map_err(|error| {
        let hint = "send one JSON object with the arguments; /v1/openapi.json describes them";
        ApiError::malformed(format!("invalid request body: {error}"), hint)
    })
}

type Answer = Result<(Cursor, Box<RawValue>), ApiError>;

async fn read(
    app: &App,
    target: Target,
    fields: Fields,
    (params, client): (&Params, &Client),
    may_be_missing: bool,
) -> Answer {
    let read = params.read(app)?;
    let wait = params.wait()?.unwrap_or_default();
    wait_for_job(app, &target.name, wait, client).await?;
    let snapshot = app.pages.read(app, params, read).await?;
    let (cursor, mut tree) = (snapshot.cursor(), items::tree(snapshot.clone()));
    let codec = app.codec_in(View::new(&tree), target.kind, &target.name)?;
    let Step { operation, input } = target.step(codec, fields, &client.caller)?;
    app.check_data(&input.codec, &snapshot)?;
    // A worker may start before the first job is pushed.
    if codec.is_none() && !may_be_missing && wait.is_zero() {
        return Err(outcome::unknown(&input.name));
    }
    let result = match operation.run {
        Run::Apply(op) => {
            let version = *Collections.versions().end();
            let encoded = Collections.apply(
                &mut ApplyContext::new(&mut tree, cursor, version, None),
                &Command::One(op(&input)).encode(),
            );
            // A read that waits for its conversion must not keep an old state alive.
            drop((tree, snapshot));
            client.before_converting(encoded.len()).await?;
            let result = match Outcome::decode(&encoded) {
                Ok(Outcome::One(found)) => {
                    let codec = app.whole_values(input.codec);
                    outcome::result(operation.returns, &input, &codec, &found, &client.caller)
                }
                _ => None,
            };
            result.ok_or_else(|| ApiError::unexpected(&"the read has no result"))?
        }
        Run::Available => {
            let queue = QueueView::new(View::new(&tree), &input.name);
            outcome::json(&queue.map_or(0, |queue| queue.available()))
        }
        Run::List | Run::Watch => {
            client.reservation.resize(PAGE_MEMORY).await?;
            let page = spawn_blocking(move || page(View::new(&tree), &input));
            let mut page = page.await.map_err(|_| ApiError::stopping())??;
            if page.next.is_some() {
                page.snapshot = app.pages.retain(app, snapshot, read).await;
            }
            outcome::json(&page)
        }
    };
    Ok((cursor, result))
}

async fn write(
    app: &App,
    step: &Step,
    (options, client): (WriteOptions, &Client),
    may_be_missing: bool,
) -> Answer {
    let deadline = Instant::now() + step.input.wait;
    loop {
        let wait = deadline.saturating_duration_since(Instant::now());
        if !wait_for_job(app, &step.input.name, wait, client).await? {
            return Err(ApiError::malformed(
                "the client has closed the connection: nothing was claimed",
                "keep the connection open while a claim waits",
            ));
        }
        let mut branch = Branch::default();
        branch.push(step);
        let mut applied = app
            .apply(
                Vec::new(),
                [branch, Branch::default()],
                options,
                &client.caller,
            )
            .await?;
        let result = applied.results.swap_remove(0);
        // Another worker was faster. An idempotency key is used up, so its caller must ask again.
        if result.get() == "null" && options.key.is_none() && Instant::now() < deadline {
            continue;
        }
        if result.get() == "null" && step.is_claim() && step.input.ttl.is_some() {
            // Nobody learns the id of this lease. If the write fails, the lease still expires.
            let revoke = app.group.leases().revoke(step.input.holder());
            drop(app.commit(revoke, options).await);
        }
        let needs_collection = step.operation.access == Access::Change && !step.is_claim();
        return match applied.was_missing && needs_collection && !may_be_missing {
            true => Err(outcome::unknown(&step.input.name)),
            false => Ok((applied.cursor, result)),
        };
    }
}

/// Waits for this client's turn to claim a job, or until `wait` has passed. Returns false if the
/// client has gone.
async fn wait_for_job(
    app: &App,
    name: &str,
    wait: Duration,
    client: &Client,
) -> Result<bool, ApiError> {
    if wait.is_zero() {
        return Ok(true);
    }
    let _permit = app.long_polls.take(client.caller.guard().owner())?;
    let mut stopping = app.stopping.clone();
    let client_gone = async {
        match &client.socket {
            Some(socket) => socket.end_of_input().await,
            None => std::future::pending().await,
        }
    };
    tokio::select! {
        // The operation that follows reports an error. The claim may be another request, so the
        // turn ends when that is applied, or times out.
        turn = quorate::unstable::Turn::wait(&app.group, name) => if let Ok(turn) = turn {
            client.caller.check()?;
            turn.keep();
        },
        () = tokio::time::sleep(wait) => {}
        cause = client.caller.ended() => return Err(cause),
        _ = stopping.wait_for(|stopping| *stopping) => return Err(ApiError::stopping()),
        () = client_gone => return Ok(false),
    }
    client.caller.check().map(|()| true)
}
