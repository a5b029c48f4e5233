//! `POST /v1/kv/{key}/cas`: replacing a value only if it is the expected one.
//!
//! ```text
//! {"expect":"d29ybGQ=","value":null}  ->  {"swapped":true,"current":null}
//! ```
//!
//! Values are base64, and `null` is no value. `current` is the value after the command. The
//! `Content-Type` must be JSON, which a form on another site's web page cannot send.

use std::sync::Arc;

use axum::{
    extract::{Request, State},
    http::StatusCode,
    response::Response,
};
use data_encoding::BASE64;
use quorate_api::wire::{CasBody, Exchanged};

use crate::{
    base::{
        blob::Blob,
        body,
        budget::Reservation,
        error::{ApiError, json},
        limits::{CAS_BODY, RESULT_MEMORY},
        parameter,
        params::{self, Params},
        precondition,
        response::mark,
    },
    peer::{data_state::App, writer::WriteOptions},
};

/// Replaces a value only if it is the expected one.
#[utoipa::path(
    post, path = "/v1/kv/{key}/cas", operation_id = "compare_and_swap", tag = "keys",
    params(parameter::Key, parameter::Timeout, parameter::IdempotencyKey),
    request_body = CasBody,
    responses((status = 200, description = "The result of the comparison.", body = Exchanged)),
)]
pub(crate) async fn cas(
    State(app): State<Arc<App>>,
    request: Request,
) -> Result<Response, ApiError> {
    let path = request.uri().path().strip_prefix("/v1/kv/");
    if !path.is_some_and(|path| path.ends_with("/cas")) {
        return Err(ApiError::wrong_method("GET, PUT or DELETE"));
    }
    let key = params::key(request.uri(), "/cas")?;
    precondition::refuse_any(request.headers())?;
    let params = Params::of(request.uri(), &["timeout_ms"])?;
    let options = WriteOptions::of(&params, &request)?;
    let reservation = Reservation::of(&request);
    let input = body::json::<CasBody>(request, CAS_BODY, SHAPE).await;
    let input = input.map_err(|error| error.with_size_hint("split the value over several keys"))?;
    let expect = value("expect", input.expect)?;
    let value = value("value", input.value)?;
    let options = [&expect, &value]
        .iter()
        .fold(options, |options, it| match it {
            Some(Blob(bytes)) => options.with_bytes(b"=").with_bytes(bytes),
            None => options.with_bytes(b""),
        });
    reservation.grow(RESULT_MEMORY).await?;
    let write = app.kv.compare_exchange(key, expect, value);
    let done = app.write(write, options).await?;
    let current = done.outcome.current;
    let mut response = json(
        StatusCode::OK,
        &Exchanged {
            swapped: done.outcome.swapped,
            current: current.map(|Blob(bytes)| BASE64.encode(&bytes)),
        },
    );
    mark(&mut response, app.place(done.cursor));
    Ok(response)
}

const SHAPE: &str = "send {\"expect\":BASE64|null,\"value\":BASE64|null}";

fn value(name: &str, text: Option<String>) -> Result<Option<Blob>, ApiError> {
    let Some(text) = text else { return Ok(None) };
    match BASE64.decode(text.as_bytes()) {
        Ok(bytes) => Ok(Some(Blob(bytes.into()))),
        Err(error) => Err(ApiError::malformed(
            format!("{name:?} is not base64: {error}"),
            "use the standard alphabet with padding, such as \"d29ybGQ=\"",
        )),
    }
}
