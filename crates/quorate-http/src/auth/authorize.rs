//! The checks around every handler: the rights before it, and the token's validity while it runs.

use std::{
    pin::{Pin, pin},
    task::{Context, Poll},
    time::Duration,
};

use axum::{
    BoxError,
    body::{Body, HttpBody},
    extract::Request,
    http::Method,
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use hyper::body::{Frame, SizeHint};
use quorate_api::limits::TIMEOUT;
use tokio::time::Instant;

use crate::{
    auth::{
        action::{Action, Needs},
        authenticate::Identity,
        caller::Caller,
        rights::Right,
    },
    base::{
        body,
        consistency::{KnownRead, with_age},
        error::ApiError,
        limits::TOKEN_POLL,
        params::Params,
        response::is_watch,
    },
};

/// The name of the action with which a client frees its stored responses.
pub(crate) const ACKNOWLEDGE: &str = "acknowledge_responses";

/// Runs `handler` if the request's caller may perform `action`.
pub(crate) async fn run<F: Future<Output: IntoResponse>>(
    action: Action,
    request: Request,
    handler: impl FnOnce(Request) -> F,
) -> Response {
    let caller = Caller::of(&request);
    let is_read = action.is_read || matches!(*request.method(), Method::GET | Method::HEAD);
    let timeout = caller
        .is_unconfirmed()
        .then(|| Params::unchecked(request.uri()).timeout().ok());
    let checks = Checks {
        action: Action { is_read, ..action },
        caller: &caller,
        timeout: timeout.flatten().unwrap_or(TIMEOUT),
    };
    let authorized = checks.authorize(|| action.needs.check(&request, &caller));
    if let Err(refused) = checks.admit(authorized).await {
        // A client that is still sending would otherwise miss the response.
        tokio::spawn(body::drain(request.into_body()));
        return refused.into_response();
    }
    let handled = pin!(handler(request.map(|body| checks.guard_body(body))));
    checks.supervise(handled).await
}

/// The checks of one operation, in the order of their methods.
pub(crate) struct Checks<'a> {
    pub(crate) action: Action,
    pub(crate) caller: &'a Caller,
    /// How long an anonymous caller waits until the peer knows whether it needs a token.
    pub(crate) timeout: Duration,
}

impl Checks<'_> {
    /// Names the action in the audit log, and checks the `rights` unless the caller has all.
    pub(crate) fn authorize(
        &self,
        rights: impl FnOnce() -> Result<(), ApiError>,
    ) -> Result<(), ApiError> {
        let Self { action, caller, .. } = self;
        let is_admin = caller.has(Right::Admin);
        match caller.trail() {
            Some(trail) => trail.set_action(action.name),
            None if is_admin => return Ok(()),
            None => {}
        }
        let authorized = rights();
        match caller.identity() {
            Identity::Guest if matches!(action.needs, Needs::Nothing) => Ok(()),
            Identity::Guest | Identity::Refused => Err(Right::Admin.refusal("")),
            // The handler reports a malformed request, as it does without an audit log.
            _ if is_admin => Ok(()),
            _ => authorized,
        }
    }

    /// Continues after [`Self::authorize`]: confirms the caller of a write, and counts the write.
    pub(crate) async fn admit(&self, authorized: Result<(), ApiError>) -> Result<(), ApiError> {
        authorized?;
        if self.action.is_read {
            return Ok(());
        }
        if !matches!(self.caller.identity(), Identity::Stored { .. }) {
            self.confirm().await?;
        }
        match self.caller.write_limit() {
            Some((limit, token)) if self.action.name == ACKNOWLEDGE => {
                limit.admit_acknowledgement(token)
            }
            Some((limit, token)) => limit.admit_request(token),
            None => Ok(()),
        }
    }

    /// Makes the body of a write break off once the caller is no longer admitted.
    pub(crate) fn guard_body(&self, body: Body) -> Body {
        if self.is_lasting() || self.action.is_read {
            return body;
        }
        while_admitted(body, self.caller.clone())
    }

    /// Runs a handler. A read ends once the caller is no longer admitted. A write is never
    /// cancelled, because its response must say whether it was applied.
    pub(crate) async fn supervise(
        &self,
        handler: impl Future<Output: IntoResponse> + Unpin,
    ) -> Response {
        let mut handled = pin!(with_age(handler));
        if self.is_lasting() || !self.action.is_read {
            return handled.await;
        }
        let response = tokio::select! {
            biased;
            response = &mut handled => response,
            cause = self.caller.ended() => return cause.into_response(),
        };
        // A last known state tells whether it needs a token, so the peer need not catch up.
        let is_open = (response.extensions().get::<KnownRead>()).is_some_and(|read| read.is_open);
        // A watch confirms its caller by itself, because it must accept a peer without a quorum.
        let confirmed = if response.status().is_server_error() || is_watch(&response) {
            Ok(())
        } else if is_open {
            self.caller.check()
        } else {
            self.confirm().await
        };
        confirmed.map(|()| response).into_response()
    }

    /// Fails unless the caller is known to be admitted now.
    pub(crate) async fn confirm(&self) -> Result<(), ApiError> {
        if self.is_lasting() {
            Ok(())
        } else if self.caller.is_unconfirmed() {
            Box::pin(self.caller.confirm(self.timeout)).await
        } else {
            self.caller.check()
        }
    }

    fn is_lasting(&self) -> bool {
        matches!(self.caller.identity(), Identity::Administrator) || self.action.is_diagnostic
    }
}

/// Returns a body that breaks off once `caller` is no longer admitted.
pub(crate) fn while_admitted(body: Body, caller: Caller) -> Body {
    let checked = Instant::now();
    Body::new(Checked {
        body,
        caller,
        checked,
    })
}

struct Checked {
    body: Body,
    caller: Caller,
    checked: Instant,
}

impl HttpBody for Checked {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        if self.checked.elapsed() >= TOKEN_POLL {
            self.caller.check().map_err(body::Interrupted)?;
            self.checked = Instant::now();
        }
        Pin::new(&mut self.body).poll_frame(cx).map_err(Into::into)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
