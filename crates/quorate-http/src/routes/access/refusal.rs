//! The responses to the errors of changes to tokens and admissions.

use axum::http::StatusCode;
use quorate::access::{AccessError, Refusal};

use crate::{
    auth::authenticate::TokenFailure, base::error::ApiError, peer::local_peer::LocalPeer,
    routes::cluster::membership,
};

/// Converts an error. `unknown` is the next step if the change may still take effect.
pub(super) fn of(app: &LocalPeer, error: AccessError, unknown: &str) -> ApiError {
    let kind = match error {
        AccessError::Refused(refusal) => return of_refusal(refusal),
        AccessError::Member(error) => return membership::refusal(app, error),
        AccessError::NoAgreedTime => return TokenFailure::NoAgreedTime.into(),
        AccessError::TooOld { .. } => "member_too_old",
        AccessError::Unreachable { .. } => "member_unreachable",
        AccessError::Held { .. }
        | AccessError::UnsupportedGrant { .. }
        | AccessError::UpgradeRequired { .. } => "upgrade_required",
        AccessError::Unauthorized => {
            return ApiError::new(
                StatusCode::UNAUTHORIZED,
                "unauthorized",
                "the caller's rights ended before the change was complete",
                "repeat the request with a valid administrator's token",
            );
        }
        _ => {
            let what = "the change was not confirmed in time; it may still take effect";
            return ApiError::not_done(app.why(), what, unknown);
        }
    };
    let hint = "run `quorate members` to see each member's name and connection";
    ApiError::new(StatusCode::CONFLICT, kind, error.to_string(), hint)
}

pub(super) fn of_refusal(refusal: Refusal) -> ApiError {
    const TOKENS: &str = "`quorate token list` shows the tokens";
    const STATUS: &str = "`quorate access status` shows the peers and the invitations";
    let (status, kind, hint) = match refusal {
        Refusal::InvalidToken(_) => {
            return ApiError::malformed(refusal.to_string(), "see `quorate token create --help`");
        }
        Refusal::NoSuchToken => (StatusCode::NOT_FOUND, "token_not_found", TOKENS),
        // The refusal's own text is worded for a joiner.
        Refusal::NoSuchInvitation => {
            let (kind, message) = ("invitation_not_found", "no invitation has this id");
            return ApiError::new(StatusCode::NOT_FOUND, kind, message, STATUS);
        }
        Refusal::TokenExists => (StatusCode::CONFLICT, "token_exists", TOKENS),
        Refusal::Limit { .. } => (
            StatusCode::CONFLICT,
            "too_many",
            "revoke what is not needed; see `quorate token list` and `quorate access status`",
        ),
        Refusal::AdmissionOpen => (
            StatusCode::CONFLICT,
            "admission_open",
            "run `quorate access close` first",
        ),
        Refusal::OwnKey => (
            StatusCode::CONFLICT,
            "own_key",
            "ask another member, with --http ADDRESS",
        ),
        _ => (StatusCode::CONFLICT, "refused", STATUS),
    };
    ApiError::new(status, kind, refusal.to_string(), hint)
}
