//! Conditional requests (RFC 9110, section 13).
//!
//! Values have no entity tags and no modification times, so a request can only test whether a key
//! exists. A write with any other condition fails with 412. Ignoring the condition would overwrite
//! a value that the client meant to protect.

use axum::http::{HeaderMap, HeaderName, StatusCode, header};

use crate::escape;

use super::error::ApiError;

/// What a request requires of its key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Precondition {
    None,
    /// `If-None-Match: *`
    Absent,
    /// `If-Match: *`
    Present,
}

impl Precondition {
    /// Reads the condition of a `GET`. A list of tags in `If-None-Match` matches nothing and holds.
    pub(super) fn of_read(headers: &HeaderMap) -> Result<Self, ApiError> {
        let absent = has_star(headers, &header::IF_NONE_MATCH);
        if !headers.contains_key(header::IF_MATCH) {
            Ok(if absent { Self::Absent } else { Self::None })
        } else if !has_star(headers, &header::IF_MATCH) {
            Err(impossible("If-Match cannot hold: values have no ETag"))
        } else if absent {
            Err(impossible("If-Match and If-None-Match cannot both hold"))
        } else {
            Ok(Self::Present)
        }
    }

    /// Reads the condition of a `PUT` or `DELETE`.
    pub(super) fn of_write(headers: &HeaderMap) -> Result<Self, ApiError> {
        if headers.contains_key(header::IF_UNMODIFIED_SINCE) {
            return Err(impossible(
                "If-Unmodified-Since cannot hold: values have no modification time",
            ));
        }
        Self::of_read(headers)
    }
}

/// Refuses every condition, for writes that are not about the existence of one key.
pub(super) fn refuse_any(headers: &HeaderMap) -> Result<(), ApiError> {
    match Precondition::of_write(headers)? {
        Precondition::None => Ok(()),
        _ => Err(failed(
            "this route does not accept If-Match or If-None-Match".to_owned(),
            "leave the header out",
        )),
    }
}

/// `If-None-Match: *` did not hold.
pub(super) fn exists(key: &[u8]) -> ApiError {
    failed(
        format!("the key {} already exists", escape::quoted(key)),
        "leave If-None-Match out to change it anyway",
    )
}

/// `If-Match: *` did not hold.
pub(super) fn missing(key: &[u8]) -> ApiError {
    failed(
        format!("there is no key {}", escape::quoted(key)),
        "leave If-Match out if the key need not exist",
    )
}

/// Some clients quote the star, as they would an entity tag.
fn has_star(headers: &HeaderMap, name: &HeaderName) -> bool {
    let values = headers.get_all(name).into_iter();
    let mut tags = values.flat_map(|value| value.as_bytes().split(|byte| *byte == b','));
    tags.any(|tag| matches!(tag.trim_ascii(), b"*" | b"\"*\""))
}

fn impossible(message: &str) -> ApiError {
    failed(
        message.to_owned(),
        "compare values with POST /v1/kv/{key}/cas",
    )
}

fn failed(message: String, hint: &str) -> ApiError {
    let status = StatusCode::PRECONDITION_FAILED;
    ApiError::new(status, "precondition_failed", message, hint)
}
