//! `POST /v1/batch`: parses a batch of independent operations, which the service then runs.

use std::sync::Arc;

use axum::{
    extract::Request,
    http::{Method, Uri},
    response::Response,
};
use bytes::{Bytes, BytesMut};
use quorate_api::{
    batch::{self, Message},
    limits::{BATCH_BODY, BATCH_OPERATIONS},
};

use crate::{
    auth::caller::Caller,
    base::{
        body,
        budget::Reservation,
        connection::Origin,
        error::ApiError,
        limits::OPERATION_MEMORY,
        parameter::RawValue,
        params::{self, Params},
        precondition,
    },
};

/// The headers of an operation. The token and the client's address are those of the batch.
const HEADERS: [&str; 5] = [
    "quorate-request",
    "quorate-nonce",
    "content-type",
    "if-match",
    "if-none-match",
];

/// An admitted batch, of which nothing has run yet.
pub(crate) struct Batch {
    pub(crate) operations: Vec<Request<Bytes>>,
    pub(crate) caller: Caller,
    pub(crate) origin: Option<Origin>,
    /// Covers the operations in progress, and their small responses.
    pub(crate) reservation: Reservation,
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
pub(crate) async fn admit(request: Request) -> Result<Response, ApiError> {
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
    let operations = parse(body.into())?;
    // Small requests of their own need no reservation, so the client is better off without a wait.
    if !reservation.try_resize(copies + operations.len() * OPERATION_MEMORY) {
        return Err(reservation.refusal());
    }
    let batch = Arc::new(Batch {
        operations,
        caller,
        origin,
        reservation,
    });
    let mut response = Response::default();
    response.extensions_mut().insert(batch);
    Ok(response)
}

fn parse(mut body: BytesMut) -> Result<Vec<Request<Bytes>>, ApiError> {
    let mut operations = Vec::new();
    while !body.is_empty() {
        let index = operations.len();
        if index == BATCH_OPERATIONS {
            return Err(ApiError::malformed(
                format!("the batch has more than {BATCH_OPERATIONS} operations"),
                "send several batches; nothing was changed",
            ));
        }
        operations.push(take_operation(&mut body).map_err(|why| {
            ApiError::malformed(
                format!("operation {index} of the batch is invalid: {why}"),
                "send `METHOD TARGET LENGTH`, the headers, an empty line and the body, each \
                 followed by a line feed; nothing was changed",
            )
        })?);
    }
    Ok(operations)
}

fn take_operation(input: &mut BytesMut) -> Result<Request<Bytes>, String> {
    let Message {
        start: [method, target],
        headers,
        body,
    } = batch::take(input)?.ok_or("it is incomplete, or its lines end with CRLF")?;
    if let Some(name) = headers
        .keys()
        .find(|name| !HEADERS.contains(&name.as_str()))
    {
        return Err(format!(
            "its header {name} is none of {}",
            HEADERS.join(", ")
        ));
    }
    let mut request = Request::new(body);
    *request.method_mut() = match &method[..] {
        b"GET" => Method::GET,
        b"PUT" => Method::PUT,
        b"POST" => Method::POST,
        b"DELETE" => Method::DELETE,
        _ => return Err("its method is not GET, PUT, POST or DELETE".to_owned()),
    };
    let uri = Uri::from_maybe_shared(target).ok();
    let uri = uri.filter(|uri| uri.authority().is_none());
    *request.uri_mut() = uri.ok_or("its target is too long, or not a percent-encoded path")?;
    params::unescape(request.uri_mut());
    *request.headers_mut() = headers;
    Ok(request)
}
