//! `POST /v1/txn`: conditions and operations on several keys, applied atomically.
//!
//! ```text
//! {"if":[{"key":"a","value":"1"}],"then":[{"op":"put","key":"a","value":"2"}]}
//!     ->  {"succeeded":true,"results":[{"op":"put","key":"a","existed":true}],"cursor":"..."}
//! ```

mod input;

use std::sync::Arc;

use axum::{
    extract::{Request, State},
    http::StatusCode,
    response::Response,
};
use quorate::{Branch, Entry};
use quorate_api::{
    entry::text_or_base64,
    limits::TXN_BODY,
    wire::{ResultBody, TxnBody, TxnResultBody},
};

use crate::{
    auth::caller::Caller,
    base::{
        blob::Blob, body, budget::Reservation, error::ApiError, limits::RESULT_MEMORY,
        metadata::metadata_body, offload, parameter, params::Params, precondition,
    },
    peer::{data_state::App, writer::WriteOptions},
};

const SPLIT: &str = "split it into several transactions";

/// Runs a transaction.
///
/// If all conditions hold, `then` runs, and otherwise `else`. After an error other than 504, no
/// operation has been applied.
#[utoipa::path(
    post, path = "/v1/txn", operation_id = "transact", tag = "keys",
    params(parameter::Timeout, parameter::IdempotencyKey),
    request_body = TxnBody,
    responses((status = 200, description = "See `succeeded`.", body = TxnResultBody)),
)]
pub(crate) async fn txn(
    State(app): State<Arc<App>>,
    request: Request,
) -> Result<Response, ApiError> {
    let params = Params::of(request.uri(), &["timeout_ms"])?;
    let options = WriteOptions::of(&params, &request)?;
    precondition::refuse_any(request.headers())?;
    body::check_type(request.headers(), "application/json")?;
    let caller = Caller::of(&request);
    let reservation = Reservation::of(&request);
    let json = body::read(request, TXN_BODY).await;
    let json = json.map_err(|error| error.with_size_hint(SPLIT))?;
    reservation.grow_to_parse(&json).await?;
    offload::before_converting(json.len()).await;
    let options = options.with_json(&json);
    let plan = input::plan(&app, &caller, json.into())?;
    if plan.reads {
        reservation.grow(RESULT_MEMORY).await?;
    }
    let conditions = plan.conditions.into_iter();
    let transaction = conditions.fold(app.group.transaction(), |all, one| all.when(one));
    let write = transaction
        .then(plan.then)
        .otherwise(plan.otherwise)
        .commit();
    let done = app.write(write, options).await;
    let done = done.map_err(|error| error.with_size_hint(SPLIT))?;
    let (succeeded, results) = match done.outcome {
        Branch::Then(results) => (true, results),
        Branch::Otherwise(results) => (false, results),
    };
    let texts = results.iter().filter_map(|result| result.value.as_ref());
    app.pace_result(texts.map(String::len).sum()).await;
    Ok(app.respond(done.cursor, |cursor| TxnResultBody {
        succeeded,
        results,
        cursor,
    }))
}

fn too_large(size: &str) -> ApiError {
    let message = format!("the transaction {size}");
    ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, "too_large", message, SPLIT)
}

fn key_result(op: &str, key: Vec<u8>, existed: bool) -> ResultBody {
    let (key, key_base64) = text_or_base64(key);
    ResultBody {
        op: op.to_owned(),
        key,
        key_base64,
        existed: Some(existed),
        ..ResultBody::default()
    }
}

fn read_result(key: Vec<u8>, entry: Option<Entry<Blob>>) -> ResultBody {
    let mut result = key_result("get", key, entry.is_some());
    if let Some(entry) = entry {
        result.metadata = Some(metadata_body(&entry, None));
        (result.value, result.value_base64) = text_or_base64(entry.value.0.into());
    }
    result
}

fn prefix_result(prefix: String, deleted: u64) -> ResultBody {
    ResultBody {
        op: "delete".to_owned(),
        prefix: Some(prefix),
        deleted: Some(deleted),
        ..ResultBody::default()
    }
}
