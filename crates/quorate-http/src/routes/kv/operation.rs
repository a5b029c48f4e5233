//! [`Operation`], into which a request for one key and a line of a batch both parse.
//!
//! Rights, the audit log and execution work on this type, so the two forms cannot differ.

use std::{pin::pin, time::Duration};

use axum::{
    body::{Body, HttpBody as _},
    extract::Request,
    http::Method,
    response::{IntoResponse as _, Response},
};
use bytes::Bytes;
use quorate_api::{entry::largest, limits::TIMEOUT};

use super::{
    read::Get,
    reply::Reply,
    write::{Delete, Put},
};
use crate::{
    auth::{
        action::{Action, Needs},
        authorize::Checks,
        caller::Caller,
        rights::{Right, Usage},
    },
    base::{
        blob::KV,
        body,
        error::ApiError,
        fields::Fields,
        limits::LARGE_BODY,
        params::{self, Params},
    },
    peer::{data_state::App, key_reads::Found},
};

const ROUTE: &str = "/v1/kv/";

#[derive(Clone, Copy, Debug)]
pub(crate) enum Verb {
    Get,
    Put,
    Delete,
}

/// A read, a write or a deletion of one key. Its errors wait, because a missing right comes first.
pub(crate) struct Operation {
    verb: Verb,
    usage: Usage,
    key: Result<Vec<u8>, Box<ApiError>>,
    arguments: Result<Arguments, Box<ApiError>>,
}

enum Arguments {
    Get(Get),
    Put(Put),
    Delete(Delete),
}

/// The body of an operation.
pub(crate) enum Payload {
    /// A part of a batch, whose reservation covers it.
    Complete(Bytes),
    Arriving(Body),
}

impl Verb {
    /// Returns `None` unless the method and the path name an [`Operation`].
    pub(crate) fn of(method: &Method, path: &str) -> Option<Self> {
        path.strip_prefix(ROUTE).filter(|key| !key.is_empty())?;
        match *method {
            Method::GET => Some(Self::Get),
            Method::PUT => Some(Self::Put),
            Method::DELETE => Some(Self::Delete),
            _ => None,
        }
    }

    pub(crate) fn action(self) -> Action {
        match self {
            Self::Get => Action::read("get", Needs::ReadKey),
            Self::Put => Action::new("put", Needs::WriteKey),
            Self::Delete => Action::new("delete", Needs::WriteKey),
        }
    }
}

impl Operation {
    pub(crate) fn parse(
        verb: Verb,
        path: &str,
        params: &Params,
        fields: &Fields<'_>,
        app: &App,
        caller: &Caller,
    ) -> Self {
        let arguments = match verb {
            Verb::Get => Get::parse(params, fields, app).map(Arguments::Get),
            Verb::Put => Put::parse(path, params, fields, caller).map(Arguments::Put),
            Verb::Delete => Delete::parse(path, params, fields, caller).map(Arguments::Delete),
        };
        Self {
            verb,
            usage: verb.action().needs.key_usage(fields),
            key: params::decode_part(path.strip_prefix(ROUTE).unwrap_or_default())
                .map_err(Box::new),
            arguments: arguments.map_err(Box::new),
        }
    }

    pub(crate) fn of(verb: Verb, request: Request, app: &App, caller: &Caller) -> (Self, Payload) {
        let fields = Fields::of(request.headers());
        let (path, params) = (request.uri().path(), Params::unchecked(request.uri()));
        let operation = Self::parse(verb, path, &params, &fields, app, caller);
        (operation, Payload::Arriving(request.into_body()))
    }

    pub(crate) fn is_read(&self) -> bool {
        matches!(self.verb, Verb::Get)
    }

    /// Executes the operation, if `caller` may.
    pub(crate) async fn run(
        &self,
        mut payload: Payload,
        app: &App,
        caller: &Caller,
    ) -> Result<Reply, ApiError> {
        let checks = self.checks(caller);
        let authorized = self.authorize(&checks);
        if let Err(refused) = checks.admit(authorized).await {
            payload.discard();
            return Err(refused);
        }
        if let Payload::Arriving(body) = payload {
            payload = Payload::Arriving(checks.guard_body(body));
        }
        // A round of reads has one timer for all their tokens, so they need no supervision.
        let joins_round =
            matches!(&self.arguments, Ok(Arguments::Get(get)) if get.is_linearizable());
        if self.is_read() && !joins_round {
            let supervised = async {
                checks
                    .supervise(pin!(self.execute(payload, app, caller)))
                    .await
            };
            return Ok(Reply::Other(Box::pin(supervised).await));
        }
        let reply = self.execute(payload, app, caller).await;
        if joins_round
            && !reply
                .as_ref()
                .is_err_and(|error| error.status().is_server_error())
        {
            checks.confirm().await?;
        }
        reply
    }

    /// Returns the key and the timeout of a linearizable read to which `caller` has the right.
    pub(crate) fn lookup(&self, caller: &Caller) -> Option<(&[u8], Duration)> {
        let (Ok(key), Ok(Arguments::Get(get))) = (&self.key, &self.arguments) else {
            return None;
        };
        (get.is_linearizable() && caller.has(Right::Keys(self.usage, KV, key)))
            .then_some((key, get.timeout))
    }

    /// As [`Self::run`] for a confirmed `caller`, with the result of [`Self::lookup`].
    pub(crate) fn run_with(
        &self,
        found: Found,
        app: &App,
        caller: &Caller,
    ) -> Result<Reply, ApiError> {
        let Ok(Arguments::Get(get)) = &self.arguments else {
            unreachable!("only a read has a lookup");
        };
        self.authorize(&self.checks(caller))?;
        get.reply(self.key()?, found, app)
    }

    fn checks<'a>(&self, caller: &'a Caller) -> Checks<'a> {
        Checks {
            action: self.verb.action(),
            caller,
            timeout: self.timeout(),
        }
    }

    fn authorize(&self, checks: &Checks<'_>) -> Result<(), ApiError> {
        checks.authorize(|| {
            checks
                .caller
                .require(Right::Keys(self.usage, KV, self.key()?))
        })
    }

    async fn execute(
        &self,
        payload: Payload,
        app: &App,
        caller: &Caller,
    ) -> Result<Reply, ApiError> {
        let (key, arguments) = match (&self.key, &self.arguments) {
            (Ok(key), Ok(arguments)) => (key, arguments),
            (Err(error), _) | (_, Err(error)) => {
                payload.discard();
                return Err(ApiError::clone(error));
            }
        };
        match arguments {
            Arguments::Get(get) => get.execute(key, app, caller).await,
            Arguments::Put(put) => {
                let reservation = payload
                    .may_be_large()
                    .then(|| app.bodies.reservation(caller.guard().owner()));
                let most = largest(key);
                let value = match payload {
                    Payload::Complete(bytes) if bytes.len() > most => {
                        return Err(ApiError::too_large(most));
                    }
                    Payload::Complete(bytes) => bytes,
                    Payload::Arriving(body) => {
                        body::gather(body, most, reservation.clone()).await?
                    }
                };
                put.execute(key, value, app).await
            }
            Arguments::Delete(delete) => delete.execute(key, app).await,
        }
    }

    fn key(&self) -> Result<&[u8], ApiError> {
        self.key.as_deref().map_err(|error| ApiError::clone(error))
    }

    fn timeout(&self) -> Duration {
        match &self.arguments {
            Ok(Arguments::Get(get)) => get.timeout,
            Ok(Arguments::Put(Put { options, .. }) | Arguments::Delete(Delete { options, .. })) => {
                options.timeout
            }
            Err(_) => TIMEOUT,
        }
    }
}

/// Executes a request that the router has authorized, such as a `HEAD`.
pub(super) async fn execute_routed(verb: Verb, app: &App, request: Request) -> Response {
    let caller = Caller::of(&request);
    let (operation, payload) = Operation::of(verb, request, app, &caller);
    operation
        .execute(payload, app, &caller)
        .await
        .into_response()
}

impl Payload {
    fn may_be_large(&self) -> bool {
        match self {
            Self::Complete(_) => false,
            Self::Arriving(body) => body
                .size_hint()
                .exact()
                .is_none_or(|bytes| bytes > LARGE_BODY),
        }
    }

    /// A client that is still sending would otherwise miss the response.
    fn discard(self) {
        if let Self::Arriving(body) = self {
            tokio::spawn(body::drain(body));
        }
    }
}
