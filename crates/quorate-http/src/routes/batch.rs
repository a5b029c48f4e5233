//! `POST /v1/batch`: parses a batch of independent operations, which the service then runs.

use std::sync::Arc;

use axum::{
    extract::{Request, State},
    http::{HeaderValue, Method, Uri},
    response::Response,
};
use bytes::Bytes;
use quorate_api::{
    batch::{self, MessageRef},
    limits::{BATCH_BODY, BATCH_OPERATIONS},
};

use crate::{
    auth::caller::Caller,
    base::{
        body,
        budget::Reservation,
        connection::Origin,
        error::ApiError,
        fields::{Field, Fields},
        limits::OPERATION_MEMORY,
        parameter::RawValue,
        params::{self, Params},
        precondition,
    },
    peer::data_state::App,
    routes::kv::operation::{Operation, Verb},
};

/// The headers of an operation. The token and the client's address are those of the batch.
const HEADERS: [Field; 5] = [
    Field::IdempotencyKey,
    Field::Nonce,
    Field::ContentType,
    Field::IfMatch,
    Field::IfNoneMatch,
];

/// One operation of a batch.
pub(crate) enum Line {
    Key(Operation, Bytes),
    /// A request for any other route.
    Routed(Request<Bytes>),
}

/// An extension of a [`Line::Routed`].
#[derive(Clone, Copy)]
pub(crate) struct Batched;

/// An admitted batch, of which nothing has run yet.
pub(crate) struct Batch {
    pub(crate) operations: Vec<Line>,
    pub(crate) app: Arc<App>,
    pub(crate) caller: Caller,
    pub(crate) origin: Option<Origin>,
    /// Covers the operations in progress, and their small responses.
    pub(crate) reservation: Reservation,
}

impl Line {
    pub(crate) fn is_read(&self) -> bool {
        match self {
            Self::Key(operation, _) => operation.is_read(),
            Self::Routed(request) => request.method() == Method::GET,
        }
    }
}

impl Batch {
    /// Takes the batch out of a response of [`admit`]. Only the service can route its operations.
    pub(crate) fn take(response: &mut Response) -> Option<Self> {
        Arc::into_inner(response.extensions_mut().remove::<Arc<Self>>()?)
    }
}

/// Runs independent operations on keys and collections concurrently, as if each were a request.
///
/// Both bodies are sequences of messages. A message is a first line, lines of `name: value`, an
/// empty line, a body of `LENGTH` bytes and a line feed. An operation with the status 421 has
/// changed nothing, and needs a request of its own.
#[utoipa::path(
    post, path = "/v1/batch", operation_id = "batch", tag = "keys",
    request_body(
        description = "The operations. A first line is `METHOD TARGET LENGTH`.",
        content = RawValue, content_type = "application/octet-stream",
    ),
    responses((
        status = 200,
        description = "The responses, as they complete. A first line is `INDEX STATUS LENGTH`.",
        body = RawValue, content_type = "application/octet-stream",
    )),
)]
pub(crate) async fn admit(
    State(app): State<Arc<App>>,
    request: Request,
) -> Result<Response, ApiError> {
    Params::of(request.uri(), &[])?;
    precondition::refuse_any(request.headers())?;
    if request.headers().contains_key("quorate-request") {
        return Err(ApiError::malformed(
            "a batch has no idempotency key of its own",
            "give each operation its own Quorate-Request; nothing was changed",
        ));
    }
    let caller = Caller::of(&request);
    let reservation = Reservation::of(&request);
    let origin = request.extensions().get().cloned();
    let body = body::read(request, BATCH_BODY).await;
    let body = body.map_err(|error| error.with_size_hint("send several batches"))?;
    // The token may have been revoked during the upload.
    caller.check()?;
    // A handler copies its body, and the command is another copy.
    let copies = 3 * body.len();
    let operations = parse(&body, &app, &caller)?;
    // The client backs off, so a wait here would only hold the body and the operations for longer.
    if !reservation.try_resize(copies + operations.len() * OPERATION_MEMORY) {
        return Err(reservation.refusal());
    }
    let batch = Arc::new(Batch {
        operations,
        app,
        caller,
        origin,
        reservation,
    });
    let mut response = Response::default();
    response.extensions_mut().insert(batch);
    Ok(response)
}

fn parse(body: &Bytes, app: &App, caller: &Caller) -> Result<Vec<Line>, ApiError> {
    // An operation is large, so growing the vector would copy much.
    let (mut operations, mut rest) = (Vec::with_capacity(32), &body[..]);
    let mut query = Query::default();
    while !rest.is_empty() {
        let index = operations.len();
        if index == BATCH_OPERATIONS {
            return Err(ApiError::malformed(
                format!("the batch has more than {BATCH_OPERATIONS} operations"),
                "send several batches; nothing was changed",
            ));
        }
        let mut next = || {
            let message =
                batch::parse(rest)?.ok_or("it is incomplete, or its lines end with CRLF")?;
            rest = &rest[message.length..];
            parse_line(body, &message, &mut query, app, caller)
        };
        operations.push(next().map_err(|why| {
            ApiError::malformed(
                format!("operation {index} of the batch is invalid: {why}"),
                "send `METHOD TARGET LENGTH`, the headers, an empty line and the body, each \
                 followed by a line feed; nothing was changed",
            )
        })?);
    }
    Ok(operations)
}

/// Parses a `message` of the `batch`.
fn parse_line(
    batch: &Bytes,
    message: &MessageRef<'_>,
    query: &mut Query,
    app: &App,
    caller: &Caller,
) -> Result<Line, String> {
    let mut fields = Fields::default();
    for header in message.headers() {
        let (name, value) = header?;
        let Some(field) = Field::named(name).filter(|field| HEADERS.contains(field)) else {
            let (name, known) = (name.escape_debug(), HEADERS.map(Field::name).join(", "));
            return Err(format!("its header {name} is none of {known}"));
        };
        fields.0.push((field, value.as_bytes()));
    }
    let [method, target] = message.start;
    let method = match method {
        "GET" => Method::GET,
        "PUT" => Method::PUT,
        "POST" => Method::POST,
        "DELETE" => Method::DELETE,
        _ => return Err("its method is not GET, PUT, POST or DELETE".to_owned()),
    };
    let body = batch.slice_ref(message.body);
    let mut on_key = |target: &str| {
        let (path, text) = batch::split(target, b'?').unwrap_or((target, ""));
        let verb = Verb::of(&method, path)?;
        Some(Operation::parse(
            verb,
            path,
            query.parse(text),
            &fields,
            app,
            caller,
        ))
    };
    if is_plain(target)
        && let Some(operation) = on_key(target)
    {
        return Ok(Line::Key(operation, body));
    }
    let uri = Uri::from_maybe_shared(batch.slice_ref(target.as_bytes())).ok();
    let uri = uri.filter(|uri| uri.authority().is_none());
    let mut uri = uri.ok_or("its target is too long, or not a percent-encoded path")?;
    params::unescape(&mut uri);
    if let Some(operation) = uri
        .path_and_query()
        .and_then(|target| on_key(target.as_str()))
    {
        return Ok(Line::Key(operation, body));
    }
    let mut request = Request::new(body);
    *request.method_mut() = method;
    *request.uri_mut() = uri;
    for (field, value) in fields.0 {
        let value = HeaderValue::from_bytes(value).map_err(|error| error.to_string())?;
        request.headers_mut().append(field.name(), value);
    }
    Ok(Line::Routed(request))
}

/// Returns true if [`Uri`] would take `target` as it is. That parser costs a quarter of a lookup.
fn is_plain(target: &str) -> bool {
    let is_usual = |byte| matches!(byte, b'$'..=b';' | b'=' | b'?'..=b'_' | b'a'..=b'z' | b'~');
    // The compiler vectorizes only a loop without an early exit.
    target.len() < 1 << 15 && target.bytes().fold(true, |all, byte| all & is_usual(byte))
}

/// The query of the previous operation. A client gives most operations the same one.
#[derive(Default)]
struct Query {
    text: String,
    params: Params,
}

impl Query {
    fn parse(&mut self, text: &str) -> &Params {
        if self.text != text {
            text.clone_into(&mut self.text);
            self.params = Params::of_query(text);
        }
        &self.params
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plain_target_is_a_valid_uri() {
        let targets = ('\0'..='\u{100}').map(|character| format!("/{character}?{character}"));
        let plain = Vec::from_iter(targets.filter(|target| is_plain(target)));
        assert!(plain.len() > 62);
        for target in plain {
            assert_eq!(target.parse::<Uri>().unwrap().to_string(), target);
        }
    }
}
