//! A peer's HTTP response, and the exit code that an error status maps to.

use bytes::Bytes;
use hyper::{StatusCode, header::HeaderMap};
use quorate_api::{
    escape,
    failure::{Code, Failure},
    wire::ErrorBody,
};
use serde::de::DeserializeOwned;

/// A complete HTTP response.
#[derive(Clone, Debug)]
pub struct Answer {
    pub status: StatusCode,
    pub headers: HeaderMap,
    /// The whole body.
    pub body: Bytes,
}

/// Returns the failure to report for an error. The text may quote stored data, so it is escaped.
pub(super) fn failure(body: &ErrorBody, code: Code) -> Failure {
    let reword = |hint: String, (http, command): &(&str, &str)| hint.replace(http, command);
    let hint = COMMAND_TERMS.iter().fold(body.hint.clone(), reword);
    Failure::new(code, escape::inert(&body.message), escape::inert(&hint))
}

/// Steps that a peer words for HTTP clients, and the same steps for users of the command. The
/// command rewords them, so that the hints of every release are covered.
const COMMAND_TERMS: [(&str, &str); 12] = [
    (
        "read the key before you retry, or send writes with an idempotency key (Quorate-Request) \
         to make retries safe",
        "run `quorate status` to see whether the group has a quorum; once it has, check the \
         result before you retry, such as with `quorate get KEY`",
    ),
    ("raise timeout_ms", "raise --timeout-ms"),
    (" or POST /v1/leases", ""),
    ("GET /v1/checkpoint_status", "`quorate checkpoint list DIR`"),
    ("GET /v1/checkpoints", "`quorate checkpoint list DIR`"),
    (", which sends {\"dissolve\":true}", ""),
    (
        "send `Authorization: Bearer TOKEN`, or pass --http-token-file FILE;",
        "pass --http-token-file FILE;",
    ),
    (
        "send `Authorization: Bearer TOKEN`, or pass --http-token-file FILE",
        "pass --http-token-file FILE with the token that the peer was started with, or one from \
         `quorate token create`",
    ),
    (", which GET /v1/access/self shows,", ","),
    ("send a valid token", "pass a valid --http-token-file"),
    (
        "read the state again, then watch from the Quorate-Cursor of that response",
        "run `quorate export`, then `quorate watch --from CURSOR` with the cursor that it reports",
    ),
    (
        "start again from the Quorate-Cursor of this response",
        "use a cursor of this group, such as the one that `quorate export` reports",
    ),
];

impl Answer {
    /// Returns the response if its status is a success, and otherwise converts it to a failure.
    pub fn judged(self) -> Result<Self, Failure> {
        if self.status.is_success() {
            return Ok(self);
        }
        let (failure, name) = match self.json::<ErrorBody>() {
            Ok(body) => (self.failure(&body), body.error),
            Err(_) => (
                foreign(&format!("its status is {}", self.status)),
                String::new(),
            ),
        };
        let response = Some((self.status.as_u16(), name));
        Err(Failure {
            response,
            ..failure
        })
    }

    fn failure(&self, body: &ErrorBody) -> Failure {
        // The command sends only methods and parameters that its own release accepts.
        let is_unknown = body.error == "method" || body.message.starts_with("unknown parameter");
        if body.error == "no_such_address" || is_unknown {
            return Failure::new(
                Code::Failed,
                "the peer does not support this command: it runs an older release",
                "upgrade the peer, or ask another one with --http ADDRESS",
            );
        }
        let code = match self.status {
            StatusCode::BAD_REQUEST => Code::Usage,
            StatusCode::NOT_FOUND if body.error.ends_with("not_found") => Code::NotFound,
            StatusCode::CONFLICT if body.error == "not_voter" => Code::NotFound,
            StatusCode::SERVICE_UNAVAILABLE => Code::NoQuorum,
            StatusCode::GATEWAY_TIMEOUT => Code::Timeout,
            StatusCode::GONE => Code::Damaged,
            StatusCode::INTERNAL_SERVER_ERROR if body.error == "foreign_data" => Code::Damaged,
            _ => Code::Failed,
        };
        failure(body, code)
    }

    /// Returns true if the peer itself reports that it could not serve the request and changed
    /// nothing. The same status from a proxy promises nothing.
    pub fn is_declined(&self) -> bool {
        matches!(
            self.status,
            StatusCode::SERVICE_UNAVAILABLE | StatusCode::TOO_MANY_REQUESTS
        ) && self.json::<ErrorBody>().is_ok()
    }

    /// Returns true if the peer cannot tell whether the token is valid.
    pub(super) fn is_out_of_contact(&self) -> bool {
        self.is_error("out_of_contact")
    }

    /// Returns true if the answer is the error with this code.
    pub fn is_error(&self, code: &str) -> bool {
        !self.status.is_success() && self.json::<ErrorBody>().is_ok_and(|it| it.error == code)
    }

    /// Returns the response's position in the log, from the `Quorate-Cursor` header.
    pub fn cursor(&self) -> Option<&str> {
        self.headers.get("quorate-cursor")?.to_str().ok()
    }

    /// Parses the body as JSON.
    pub fn json<T: DeserializeOwned>(&self) -> Result<T, Failure> {
        serde_json::from_slice(&self.body).map_err(|error| foreign(&error.to_string()))
    }
}

/// Returns the failure for a response that no peer of this release would send.
pub fn foreign(why: &str) -> Failure {
    Failure::new(
        Code::Failed,
        format!(
            "the response is not from a quorate peer: {}",
            escape::inert(why)
        ),
        "check the address, and that the peer runs the same release",
    )
}

/// Returns true if the failure is a peer's response with this `error`.
pub fn is_error(failure: &Failure, error: &str) -> bool {
    failure.response.as_ref().is_some_and(|it| it.1 == error)
}

/// Returns true if a peer has refused the token. Repeated failures get 429 in place of 401.
pub fn refuses_token(failure: &Failure) -> bool {
    is_error(failure, "unauthorized") || is_error(failure, "too_many_attempts")
}
