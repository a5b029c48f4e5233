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
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{blob::Blob, entry::text_or_base64, limits::TXN_BODY};

use super::{
    app::App, body, error::ApiError, metadata::MetadataBody, openapi::parameter, params::Params,
    precondition, writer::WriteOptions,
};

use input::TxnBody;

const SPLIT: &str = "split it into several transactions";

/// The result of a transaction.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub(crate) struct TxnResultBody {
    /// True if `then` ran, and false if `else` ran.
    pub(crate) succeeded: bool,
    /// One result per operation that ran.
    pub(crate) results: Vec<ResultBody>,
    /// The transaction's position in the log.
    pub(crate) cursor: Option<String>,
}

/// The result of one operation. A key or value that is not UTF-8 is in the `_base64` field.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub(crate) struct ResultBody {
    /// `get`, `put` or `delete`.
    pub(crate) op: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) key_base64: Option<String>,
    /// Whether the key existed before the operation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) existed: Option<bool>,
    /// The value that a `get` found, as text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) value: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) value_base64: Option<String>,
    /// The revisions and the lease that a `get` found.
    #[serde(skip_serializing_if = "Option::is_none")]
    metadata: Option<MetadataBody>,
    #[serde(skip_serializing_if = "Option::is_none")]
    prefix: Option<String>,
    /// The number of keys with `prefix` that were deleted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) deleted: Option<u64>,
}

impl ResultBody {
    fn of_key(op: &str, key: Vec<u8>, existed: bool) -> Self {
        let (key, key_base64) = text_or_base64(key);
        Self {
            op: op.to_owned(),
            key,
            key_base64,
            existed: Some(existed),
            ..Self::default()
        }
    }

    fn read(key: Vec<u8>, entry: Option<Entry<Blob>>) -> Self {
        let mut result = Self::of_key("get", key, entry.is_some());
        if let Some(entry) = entry {
            result.metadata = Some(MetadataBody::of(&entry, None));
            (result.value, result.value_base64) = text_or_base64(entry.value.0.into());
        }
        result
    }

    fn prefix(prefix: String, deleted: u64) -> Self {
        Self {
            op: "delete".to_owned(),
            prefix: Some(prefix),
            deleted: Some(deleted),
            ..Self::default()
        }
    }
}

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
    let options = WriteOptions::of(&params, request.headers())?;
    precondition::refuse_any(request.headers())?;
    body::check_type(request.headers(), "application/json")?;
    let json = body::take(request.into_body(), TXN_BODY).await;
    let json = json.map_err(|error| error.with_size_hint(SPLIT))?;
    let plan = input::plan(&app, json.into())?;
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
