//! `POST /v1/procedures/{name}`: the calls of the procedures that the program offers.

use std::sync::Arc;

use axum::{
    extract::{Request, State},
    http::{StatusCode, Uri},
    response::Response,
};
use quorate::{
    WriteError,
    health::ProblemKind,
    procedure::CallError,
    unstable::procedure::{self, Sender},
};
use quorate_api::wire::{CallBody, CallResult};
use serde_json::value::RawValue;

use super::collections::route::read_json;
use crate::{
    auth::{caller::Caller, rights::Right},
    base::{
        error::ApiError,
        parameter,
        params::{self, Params},
    },
    peer::{data_state::App, writer::WriteOptions},
};

pub(super) fn authorize(uri: &Uri, caller: &Caller) -> Result<(), ApiError> {
    caller.require(Right::Call(name(uri)?.as_bytes()))
}

/// Calls a procedure.
///
/// A retry with the same idempotency key gets the first result or refusal, from any peer that
/// offers the procedure. A refusal by the procedure is a 409 with the error `refused`.
#[utoipa::path(
    post, path = "/v1/procedures/{name}", operation_id = "call_procedure", tag = "procedures",
    params(
        ("name" = String, Path, description = "The procedure's name."),
        parameter::Timeout, parameter::IdempotencyKey,
    ),
    request_body = CallBody,
    responses((status = 200, description = "The call was applied.", body = CallResult)),
)]
pub(crate) async fn call(
    State(app): State<Arc<App>>,
    request: Request,
) -> Result<Response, ApiError> {
    let mut options = WriteOptions::of(&Params::of(request.uri(), &["timeout_ms"])?, &request)?;
    let name = name(request.uri())?;
    let caller = Caller::of(&request);
    let body = read_json::<CallBody>(request, &mut options).await;
    let body = body.map_err(|error| error.with_size_hint("split it into several calls"))?;
    let sender = Sender {
        name: caller.token_name(),
        guard: options.guard,
        timeout: options.timeout,
    };
    let arguments = Box::<str>::from(body.arguments).into();
    let done = procedure::call(
        &app.group.procedures(),
        &name,
        arguments,
        options.key,
        sender,
    )
    .await;
    let done = done.map_err(|error| failure(&app, &error, options))?;
    let result =
        RawValue::from_string(done.outcome).map_err(|error| ApiError::unexpected(&error))?;
    Ok(app.respond(done.cursor, |cursor| CallResult { result, cursor }))
}

fn name(uri: &Uri) -> Result<String, ApiError> {
    let name = String::from_utf8(params::path_part(uri, "/v1/procedures/", "")?);
    let name = name.ok().filter(|name| procedure::is_name(name));
    name.ok_or_else(ApiError::invalid_procedure)
}

/// The failure of a procedure is final, so it gets a status after which no client retries.
fn failure(app: &App, error: &CallError, options: WriteOptions) -> ApiError {
    let new = |status, code, hint| ApiError::new(status, code, error.to_string(), hint);
    match (error, options.key) {
        (CallError::Refused(_), _) => new(StatusCode::CONFLICT, "refused", "nothing was changed"),
        (CallError::Arguments(_), _) => new(
            StatusCode::BAD_REQUEST,
            "invalid_arguments",
            "send the JSON of the procedure's argument type",
        ),
        (CallError::TimedOut(_), _) => new(
            StatusCode::CONFLICT,
            "procedure_timed_out",
            "make a new call, with a longer timeout or fewer calls at once",
        ),
        (CallError::NotOffered(name), _) => ApiError::no_such_procedure(name),
        // This peer lacks the procedure in the needed form, and every client then tries another.
        (CallError::Write(WriteError::Outdated { reason, .. }), _) => {
            ApiError::outdated("no_such_procedure", reason)
        }
        (CallError::Write(WriteError::KeyReused { .. }), Some(key)) => {
            ApiError::name_in_use(&key.to_string())
        }
        (CallError::Write(WriteError::Unknown), Some(_)) => ApiError::not_done(
            app.why(),
            &error.to_string(),
            "repeat the call with the same key",
        ),
        (CallError::Write(error @ WriteError::Unavailable { .. }), _) => {
            no_agreed_time(app).unwrap_or_else(|| app.write_error(error))
        }
        (CallError::Write(error), _) => app.write_error(error),
        _ => new(
            StatusCode::UNPROCESSABLE_ENTITY,
            "procedure_failed",
            "report this to the author of the procedure",
        ),
    }
}

/// Returns the error of a call that needs the time, if the voters' clocks disagree.
fn no_agreed_time(app: &App) -> Option<ApiError> {
    let mut problems = app.group.problems().into_iter();
    let problem = problems.find(|problem| problem.kind == ProblemKind::NoAgreedTime)?;
    Some(ApiError::new(
        StatusCode::SERVICE_UNAVAILABLE,
        problem.kind.name(),
        "no majority of the voters has the same time, so the call has changed nothing",
        problem.next_step,
    ))
}
