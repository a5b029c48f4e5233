//! The checks around every handler: the rights before it, and the token's validity while it runs.

use std::{
    pin::{Pin, pin},
    task::{Context, Poll},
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
    let is_lasting = matches!(caller.identity(), Identity::Administrator) || action.is_diagnostic;
    let timeout = match caller.is_unconfirmed() {
        true => Params::unchecked(request.uri()).timeout().ok(),
        false => None,
    };
    let timeout = timeout.unwrap_or(TIMEOUT);
    let mut admitted = admit(action, &request, &caller);
    if admitted.is_ok() && !is_lasting && !is_read && !is_stored(&caller) {
        admitted = caller.confirm(timeout).await;
    }
    if !is_read && let Some((limit, token)) = caller.write_limit() {
        admitted = admitted.and_then(|()| {
            if action.name == ACKNOWLEDGE {
                limit.admit_acknowledgement(token)
            } else {
                limit.admit_request(token)
            }
        });
    }
    if let Err(refused) = admitted {
        // A client that is still sending would otherwise miss the response.
        tokio::spawn(body::drain(request.into_body()));
        return refused.into_response();
    }
    // A write is never cancelled, because its response must say whether it was applied.
    let request = match is_lasting || is_read {
        true => request,
        false => request.map(|body| while_admitted(body, caller.clone())),
    };
    let handled = pin!(handler(request));
    let mut handled = pin!(with_age(handled));
    if is_lasting || !is_read {
        return handled.await;
    }
    let response = tokio::select! {
        biased;
        response = &mut handled => response,
        cause = caller.ended() => return cause.into_response(),
    };
    // A last known state tells by itself whether it needs a token, so the peer need not catch up.
    let is_open = (response.extensions().get::<KnownRead>()).is_some_and(|it| it.is_open);
    // A watch confirms its caller by itself, because it must accept a peer without a quorum.
    let confirmed = match response.status().is_server_error() || is_watch(&response) {
        true => Ok(()),
        false if is_open => caller.check(),
        false => caller.confirm(timeout).await,
    };
    confirmed.map(|()| response).into_response()
}

fn is_stored(caller: &Caller) -> bool {
    matches!(caller.identity(), Identity::Stored { .. })
}

fn admit(action: Action, request: &Request, caller: &Caller) -> Result<(), ApiError> {
    let is_admin = caller.has(Right::Admin);
    match caller.trail() {
        Some(trail) => trail.set_action(action.name),
        None if is_admin => return Ok(()),
        None => {}
    }
    let authorized = action.needs.check(request, caller);
    match caller.identity() {
        Identity::Guest if matches!(action.needs, Needs::Nothing) => Ok(()),
        Identity::Guest | Identity::Refused => Err(Right::Admin.refusal("")),
        // The handler reports a malformed request, as it does without an audit log.
        _ if is_admin => Ok(()),
        _ => authorized,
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
