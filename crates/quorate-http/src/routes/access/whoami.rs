//! `GET /v1/access/self`: the caller and its grants.

use axum::{extract::Request, http::StatusCode, response::Response};
use quorate::access::Grant;
use serde::Serialize;
use utoipa::ToSchema;

use super::{grants_json, time};
use crate::{
    auth::{authenticate::Identity, caller::Caller, rights::Right},
    base::{
        error::{ApiError, json},
        params::Params,
    },
};

#[derive(Debug, Serialize, ToSchema)]
struct SelfBody<'a> {
    /// The name of a stored token, `(administrator)` or `(anonymous)`.
    principal: &'a str,
    /// Whether the caller has every right.
    admin: bool,
    grants: Vec<quorate_api::wire::Grant>,
    /// Whether the caller may read metrics.
    monitor: bool,
    /// The prefixes of the names of the procedures that the token may call.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    call: Vec<String>,
    /// Null if the token never expires.
    expires: Option<String>,
}

/// Describes the caller and its grants.
#[utoipa::path(
    get, path = "/v1/access/self", operation_id = "get_self", tag = "access",
    responses((status = 200, description = "The caller.", body = SelfBody<'_>)),
)]
pub(crate) async fn describe(request: Request) -> Result<Response, ApiError> {
    Params::of(request.uri(), &[])?;
    let caller = Caller::of(&request);
    let expires = match caller.identity() {
        Identity::Stored { token, .. } => token.expires.map(time),
        _ => None,
    };
    let body = SelfBody {
        principal: caller.identity().principal().unwrap_or_default(),
        admin: caller.has(Right::Admin),
        grants: grants_json(caller.grants()),
        monitor: caller.has(Right::Admin) || caller.grants().contains(&Grant::Monitor),
        call: super::grant::call_prefixes(caller.grants()),
        expires,
    };
    Ok(json(StatusCode::OK, &body))
}
