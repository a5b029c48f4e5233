//! Finds the subject of an administrative request that is refused before its handler has read it.

use std::mem;

use axum::{extract::Request, http::Method};
use quorate_api::limits::SMALL_BODY;
use serde_json::Value;

use crate::{
    auth::{authenticate::Identity, caller::Caller, rights::Right},
    base::{body, params::Params},
};

/// Takes the body of a request that a valid token has no right to make, and notes the name in it.
/// The body of a caller without a valid token is never read.
pub(crate) async fn note(request: &mut Request, caller: &Caller) {
    let is_scoped = matches!(caller.identity(), Identity::Stored { .. });
    let Some(trail) = caller.trail() else { return };
    if !is_scoped || request.method() != Method::POST || caller.has(Right::Admin) {
        return;
    }
    let field = match request.uri().path() {
        "/v1/access/tokens" => "name",
        "/v1/transfer-leader" => "to",
        path if path.starts_with("/v1/members/") => "member",
        "/v1/checkpoint" => {
            if let Some(name) = Params::unchecked(request.uri()).bytes("identifier") {
                trail.add_unverified(name);
            }
            return;
        }
        _ => return,
    };
    let bytes = body::take(mem::take(request.body_mut()), SMALL_BODY).await;
    let json: Value = serde_json::from_slice(&bytes.unwrap_or_default()).unwrap_or_default();
    if let Some(name) = json[field].as_str() {
        trail.add_unverified(name.as_bytes());
    }
}
