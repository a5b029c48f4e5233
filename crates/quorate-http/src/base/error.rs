//! HTTP errors: a status code, and a JSON body with the cause and the next step.
//!
//! ```text
//! {"error":"no_quorum","message":"...","hint":"..."}
//! ```
//!
//! The status code says whether anything was changed. After a 504 the outcome is unknown. Every
//! other error status means that this request changed nothing.

use std::time::Duration;

use axum::{
    body::Body,
    http::{HeaderValue, StatusCode, header},
    response::{IntoResponse, Response},
};
use quorate::{Cursor, LeaseRefusal, ReadError, WriteError, WriteRefusal, limits::COMMAND};
use quorate_api::{batch::SEND_ALONE, limits::KEY, wire::ErrorBody};
use serde::Serialize;

/// A request that was not served.
#[derive(Clone, Debug)]
pub struct ApiError {
    status: StatusCode,
    body: ErrorBody,
    /// The `Allow` header of a 405.
    allow: Option<String>,
    /// The `Retry-After` header of a 429.
    retry_seconds: u32,
}

impl ApiError {
    /// Makes an error of the kind `error`.
    pub fn new(
        status: StatusCode,
        error: &'static str,
        message: impl Into<String>,
        hint: impl Into<String>,
    ) -> Self {
        Self {
            status,
            body: ErrorBody {
                error: error.to_owned(),
                message: message.into(),
                hint: hint.into(),
            },
            allow: None,
            retry_seconds: 1,
        }
    }

    /// The request itself is wrong.
    pub fn malformed(message: impl Into<String>, hint: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "malformed", message, hint)
    }

    /// The request's body is larger than `most` bytes.
    pub(crate) fn too_large(most: usize) -> Self {
        Self::new(
            StatusCode::PAYLOAD_TOO_LARGE,
            "too_large",
            format!("the body is larger than {most} bytes"),
            "split the value over several keys",
        )
    }

    /// Replaces the hint if this error says that the request is too large.
    pub(crate) fn with_size_hint(mut self, hint: &str) -> Self {
        if self.status == StatusCode::PAYLOAD_TOO_LARGE {
            hint.clone_into(&mut self.body.hint);
        }
        self
    }

    /// Tells the client of a 429 when its rate limit admits it again, in the header and the hint.
    pub(crate) fn retry_after(mut self, wait: Duration) -> Self {
        let seconds = wait.as_nanos().div_ceil(1_000_000_000).max(1);
        self.retry_seconds = seconds.try_into().unwrap_or(u32::MAX);
        self.body.hint = format!("try again in {seconds} s");
        self
    }

    pub(crate) fn append_hint(mut self, more: &str) -> Self {
        self.body.hint += &format!("; {more}");
        self
    }

    /// Puts the place in the input before the message.
    pub(crate) fn at(mut self, place: &str) -> Self {
        self.body.message = format!("{place}: {}", self.body.message);
        self
    }

    /// The lease of a request does not exist.
    pub(crate) fn lease_not_found() -> Self {
        Self::new(
            StatusCode::NOT_FOUND,
            "lease_not_found",
            "the lease has expired, was revoked or never existed: nothing was changed",
            "create a new one with `quorate lease grant TTL` or POST /v1/leases",
        )
    }

    /// The peer has as many of `what` as it allows.
    pub(crate) fn at_limit(limit: usize, what: &str) -> Self {
        Self::busy(format_args!("this peer is at its limit of {limit} {what}"))
    }

    /// The operation of a batch changed nothing, and needs a request of its own.
    pub(crate) fn send_alone(why: &str) -> Self {
        let hint = "send the operation as a request of its own; nothing was changed";
        Self::new(SEND_ALONE, "send_alone", why, hint)
    }

    /// As [`Self::send_alone`], for a read.
    pub(crate) fn too_large_for_batch() -> Self {
        Self::send_alone("the response is too large for this batch")
    }

    /// The request changed nothing and may succeed later. `why` names the limit and its value.
    pub(crate) fn busy(why: impl std::fmt::Display) -> Self {
        Self::new(
            StatusCode::TOO_MANY_REQUESTS,
            "busy",
            why.to_string(),
            "try again in a moment, or ask another peer",
        )
    }

    /// The route accepts only `methods`.
    pub(crate) fn wrong_method(methods: &str) -> Self {
        let known = ["GET, HEAD", "PUT", "POST", "DELETE"].into_iter();
        let allowed: Vec<_> = known.filter(|it| methods.contains(&it[..3])).collect();
        let error = Self::new(
            StatusCode::METHOD_NOT_ALLOWED,
            "method",
            format!("this route accepts only {methods}"),
            "use one of these methods",
        );
        Self {
            allow: Some(allowed.join(", ")),
            ..error
        }
    }

    /// Returns the body, on one line.
    pub(crate) fn to_json(&self) -> String {
        serde_json::to_string(&self.body).expect("the body has only strings")
    }

    /// A request did not reach a quorum. `why` is the cause, which may be this peer's own.
    pub(crate) fn no_quorum(why: Option<String>) -> Self {
        let why = why
            .as_deref()
            .unwrap_or("no leader or no quorum has answered");
        Self::new(
            StatusCode::SERVICE_UNAVAILABLE,
            "no_quorum",
            format!("timed out, and nothing was changed: {why}"),
            "run `quorate status` for the details, then retry",
        )
    }

    /// A membership change or a leadership transfer was not confirmed, and may still complete.
    /// `why` is the reason why the group is stalled, if it is.
    pub(crate) fn not_done(why: Option<String>, what: &str, hint: &str) -> Self {
        let what = why.map_or_else(|| what.to_owned(), |why| format!("{what}; {why}"));
        Self::new(StatusCode::GATEWAY_TIMEOUT, "unknown", what, hint)
    }

    /// This peer has not yet applied the cursor that a request asks for.
    pub(crate) fn not_here_yet(asked: Cursor, applied: Cursor) -> Self {
        Self::new(
            StatusCode::GATEWAY_TIMEOUT,
            "not_here_yet",
            format!("timed out waiting for cursor {asked}: this peer has applied up to {applied}"),
            "check the cursor, raise timeout_ms, or ask another peer",
        )
    }

    /// Returns what happened.
    pub(crate) fn message(&self) -> &str {
        &self.body.message
    }

    /// Returns the status code.
    pub(crate) fn status(&self) -> StatusCode {
        self.status
    }

    /// This peer has stopped participating in its group.
    pub(crate) fn poisoned(reason: &str) -> Self {
        let hint = match reason {
            quorate::unstable::FILES_LOST => {
                "use another peer; read this one's status before you restart it, because its \
                 memory may hold the only copy of the state"
            }
            _ => "use another peer; fix the cause, then restart this one",
        };
        Self::new(
            StatusCode::SERVICE_UNAVAILABLE,
            "poisoned",
            format!("this peer stopped participating: {reason}; nothing was changed"),
            hint,
        )
    }

    /// The write's idempotency key was already used for a different write.
    pub(crate) fn name_in_use(name: &str) -> Self {
        Self::new(
            StatusCode::CONFLICT,
            "name_in_use",
            format!("the idempotency key {name} belongs to a different write: nothing was changed"),
            "use a new sequence number for each write",
        )
    }

    pub(crate) fn invalid_procedure() -> Self {
        Self::malformed(
            "the procedure's name is invalid",
            quorate::unstable::procedure::NAME_RULE,
        )
    }

    /// During a rolling change of code, another peer may offer the procedure.
    pub(crate) fn no_such_procedure(name: &str) -> Self {
        Self::new(
            StatusCode::SERVICE_UNAVAILABLE,
            "no_such_procedure",
            format!("this peer does not offer the procedure {name:?}"),
            "check the name, or ask another peer; /v1/openapi.json lists this peer's procedures",
        )
    }

    /// A member with a newer version of the application should get the request.
    pub(crate) fn outdated(code: &'static str, reason: &str) -> Self {
        Self::new(
            StatusCode::SERVICE_UNAVAILABLE,
            code,
            format!("this peer's application is outdated, and nothing was changed: {reason}"),
            "ask a peer with the newer version, which `quorate members` shows",
        )
    }

    /// This peer is stopping.
    pub fn stopping() -> Self {
        Self::new(
            StatusCode::SERVICE_UNAVAILABLE,
            "stopping",
            "this peer is stopping: nothing was changed",
            "ask another peer",
        )
    }

    /// The stored data does not have the types that this API reads and writes.
    pub(crate) fn foreign(reason: &str) -> Self {
        Self::new(
            StatusCode::INTERNAL_SERVER_ERROR,
            "foreign_data",
            format!("the stored value is not plain bytes: {reason}"),
            "another application uses the map \"kv\" of this group with other types: use another \
             group, or read it with that application",
        )
    }

    /// Converts the error of a read. `why` is the reason why the group is stalled, if it is.
    pub(crate) fn of_read(error: &ReadError, why: Option<String>) -> Self {
        match error {
            ReadError::Busy => Self::busy(error),
            ReadError::Unavailable | ReadError::TooOld => {
                Self::no_quorum(why.or_else(|| Some(error.to_string())))
            }
            ReadError::NotCaughtUp => Self::new(
                StatusCode::SERVICE_UNAVAILABLE,
                "not_caught_up",
                why.map_or_else(|| error.to_string(), |why| format!("{error}; {why}")),
                "run `quorate status` to see which peers are missing, then retry",
            ),
            ReadError::Closed => Self::stopping(),
            ReadError::Decoding { reason } => Self::foreign(reason),
            _ => Self::unexpected(error),
        }
    }

    /// Converts the error of a write that failed or whose outcome is unknown.
    pub(crate) fn of_write<I>(error: &WriteError<I>, why: Option<String>) -> Self
    where
        WriteError<I>: std::fmt::Display,
    {
        match error {
            WriteError::Busy { .. } => Self::busy(error),
            WriteError::Unavailable { .. } => Self::no_quorum(why),
            WriteError::Closed { .. } => Self::stopping(),
            WriteError::Superseded { .. } => Self::new(
                StatusCode::CONFLICT,
                "superseded",
                error.to_string(),
                "the write was not applied, so it is safe to retry",
            ),
            WriteError::Expired { .. } => Self::new(
                StatusCode::GONE,
                "client_expired",
                error.to_string(),
                "register a new client with POST /v1/clients, and read the key before you retry",
            ),
            WriteError::Dropped { .. } => Self::new(
                StatusCode::GONE,
                "answer_dropped",
                error.to_string(),
                "read the key to see the result; use a higher sequence number for the next write",
            ),
            WriteError::Unknown => Self::new(
                StatusCode::GATEWAY_TIMEOUT,
                "unknown",
                why.map_or_else(|| error.to_string(), |why| format!("{error}; {why}")),
                "read the key before you retry, or send writes with an idempotency key \
                 (Quorate-Request) to make retries safe",
            ),
            WriteError::TooLarge => Self::new(
                StatusCode::PAYLOAD_TOO_LARGE,
                "too_large",
                format!("the keys and values exceed {COMMAND} bytes, the limit for one write"),
                "split the value over several keys",
            ),
            WriteError::Refused(refusal) => Self::of_refusal(*refusal),
            WriteError::UpgradeRequired { held, .. } => Self::new(
                StatusCode::CONFLICT,
                "upgrade_required",
                format!("{error}; nothing was changed"),
                if held.is_empty() {
                    "`quorate members` lists the members; the group upgrades by itself once all \
                     of them run this release"
                } else {
                    "restart those members with --hold-upgrade none, which ends the way back to \
                     the held release"
                },
            ),
            WriteError::Outdated { reason, .. } => Self::outdated("outdated_peer", reason),
            WriteError::QuotaExceeded { limit, voter, .. } => Self::over_quota(*limit, voter),
            WriteError::Decoding { reason, .. } => Self::foreign(reason),
            _ => Self::unexpected(error),
        }
    }

    fn over_quota(limit: u64, voter: &str) -> Self {
        Self::new(
            StatusCode::INSUFFICIENT_STORAGE,
            "quota_exceeded",
            format!(
                "the write would grow the state beyond its limit of {limit} bytes, which voter \
                 {voter} sets"
            ),
            "delete keys, end leases, retire devices (`quorate device list`), or restart the \
             voters with a higher --max-state-bytes; the write was not applied",
        )
    }

    pub(crate) fn of_refusal(refusal: WriteRefusal) -> Self {
        let message = format!("the write was refused, and nothing was changed: {refusal}");
        match refusal {
            WriteRefusal::Key => Self::malformed(
                format!("the key is too long: the limit is {KEY} bytes"),
                "use a shorter key",
            ),
            WriteRefusal::Unauthorized => Self::new(
                StatusCode::UNAUTHORIZED,
                "unauthorized",
                message,
                "ask an administrator for a token from `quorate token create`",
            ),
            WriteRefusal::Lease(LeaseRefusal::Expired) => Self::lease_not_found(),
            WriteRefusal::Lease(LeaseRefusal::TooManyWaiters) => Self::busy(message),
            WriteRefusal::WrongKind { .. } => Self::foreign(&refusal.to_string()),
            WriteRefusal::TooMany | WriteRefusal::TooManyItems | WriteRefusal::OutcomeTooLarge => {
                let hint = "split it into several requests";
                Self::new(StatusCode::PAYLOAD_TOO_LARGE, "too_large", message, hint)
            }
            _ => Self::malformed(message, "correct the request"),
        }
    }

    pub(crate) fn unexpected(error: &impl std::fmt::Display) -> Self {
        Self::new(
            StatusCode::INTERNAL_SERVER_ERROR,
            "unexpected",
            error.to_string(),
            "read the key before you retry, and run `quorate status`",
        )
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let mut response = json(self.status, &self.body);
        if self.status == StatusCode::TOO_MANY_REQUESTS {
            response
                .headers_mut()
                .insert(header::RETRY_AFTER, self.retry_seconds.into());
        }
        if self.status == StatusCode::UNAUTHORIZED {
            let scheme = HeaderValue::from_static("Bearer");
            response
                .headers_mut()
                .insert(header::WWW_AUTHENTICATE, scheme);
        }
        if let Some(Ok(allow)) = self.allow.map(HeaderValue::try_from) {
            response.headers_mut().insert(header::ALLOW, allow);
        }
        response
    }
}

/// Answers with one JSON object, on one line.
pub fn json(status: StatusCode, body: &impl Serialize) -> Response {
    let mut text = serde_json::to_string(body).expect("these types have only string keys");
    text.push('\n');
    let mut response = Response::new(Body::from(text));
    *response.status_mut() = status;
    let kind = HeaderValue::from_static("application/json");
    response.headers_mut().insert(header::CONTENT_TYPE, kind);
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_status_of_a_write_says_what_became_of_it() {
        let value = 0;
        let cases: [(WriteError<u8>, u16, &str); 10] = [
            (WriteError::Busy { value }, 429, "busy"),
            (WriteError::Unavailable { value }, 503, "no_quorum"),
            (WriteError::Superseded { value }, 409, "superseded"),
            (WriteError::Closed { value }, 503, "stopping"),
            (WriteError::Expired { value }, 410, "client_expired"),
            (WriteError::Dropped { value }, 410, "answer_dropped"),
            (WriteError::Unknown, 504, "unknown"),
            (WriteError::TooLarge, 413, "too_large"),
            (WriteError::Refused(WriteRefusal::Key), 400, "malformed"),
            (
                WriteError::Encoding {
                    reason: "it is strange".to_owned(),
                },
                500,
                "unexpected",
            ),
        ];
        for (error, status, kind) in cases {
            let answer = ApiError::of_write(&error, None);
            assert_eq!(answer.status().as_u16(), status, "{error:?}");
            assert_eq!(answer.body.error, kind);
            assert_ne!(answer.body.hint, "");
            // By this request, or by an earlier one of its name.
            let perhaps_applied = matches!(status, 504 | 410);
            assert_eq!(perhaps_applied, !error.is_surely_not_applied(), "{error:?}");
        }
    }

    #[test]
    fn the_status_of_a_read_says_why_there_is_no_answer() {
        let reason = "of another type".to_owned();
        let cases = [
            (ReadError::Busy, 429),
            (ReadError::Unavailable, 503),
            (ReadError::Closed, 503),
            (ReadError::NotCaughtUp, 503),
            (ReadError::Decoding { reason }, 500),
        ];
        for (error, status) in cases {
            let answer = ApiError::of_read(&error, Some("two are missing".to_owned()));
            assert_eq!(answer.status().as_u16(), status, "{error:?}");
        }
    }
}
