//! `/v1/session`: POST signs a visitor in, PUT renews the token, and DELETE signs out. GET lists
//! the members' URLs, so that a visitor without a token can sign in after this peer has gone.

use std::{fmt, net::IpAddr, sync::Arc, time::Duration};

use axum::{
    extract::Request,
    http::{Method, StatusCode, header},
    response::Response,
};
use futures::future::BoxFuture;
use quorate::{
    Error, TransactError,
    access::{
        AccessError, Grant, Refusal, Token, TokenError,
        unstable::users::{self, Before, Limits},
    },
    unstable::application,
    with_causes,
};
use quorate_api::connection_string::MEMBERS;
use serde::Serialize;
use serde_json::Value;
use tokio::{sync::Semaphore, time::timeout};
use utoipa::ToSchema;

use crate::{
    auth::{
        audit::record::Trail,
        authenticate::{TokenFailure, bearer},
        rate_limit::{AddressLimit, Attempts},
    },
    base::{
        body,
        error::{ApiError, json},
        limits::{PUBLIC_BODY, SIGN_IN_CHECKS, SIGN_IN_TIME, SIGN_INS},
    },
    peer::{local_peer::LocalPeer, urls},
};

pub(crate) const PATH: &str = "/v1/session";

type Hook<T> = BoxFuture<'static, Result<T, Error>>;
type Check = dyn Fn(Value, Option<IpAddr>) -> serde_json::Result<Hook<String>> + Send + Sync;

/// A program's part in signing in. A hook refuses with [`TransactError::Aborted`].
#[allow(clippy::exhaustive_structs, reason = "unstable")]
pub struct SignIn {
    /// Parses a visitor's credentials, and finds their user.
    pub check: Box<Check>,
    /// Finds a user's grants.
    pub grants: Box<dyn Fn(String) -> Hook<Vec<Grant>> + Send + Sync>,
    /// The limits on tokens.
    pub limits: Limits,
    /// The attempts that one address may make at once.
    pub burst: u32,
    /// The time after which an address may make a further attempt.
    pub interval: Duration,
}

pub(crate) struct Sessions {
    program: SignIn,
    peer: Arc<LocalPeer>,
    attempts: AddressLimit,
    barriers: Attempts,
    waiting: Arc<Semaphore>,
    checks: Arc<Semaphore>,
}

#[derive(Serialize, ToSchema)]
pub(super) struct SessionBody<'a> {
    user: &'a str,
    /// Only a sign-in has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    token: Option<String>,
    /// The time until the next renewal. This is no date, because a browser's clock may be wrong.
    #[schema(value_type = u64)]
    renew_after_ms: u128,
    grants_changed: bool,
}

#[derive(Serialize, ToSchema)]
pub(super) struct UrlsBody {
    urls: Vec<String>,
    /// The number of members, by which a page tells whether the list is nearly complete.
    members: usize,
}

impl Sessions {
    pub(crate) fn new(program: SignIn, peer: Arc<LocalPeer>) -> Self {
        Self {
            attempts: AddressLimit::new(program.burst, program.interval),
            barriers: Attempts::new(),
            waiting: Arc::new(Semaphore::new(SIGN_INS)),
            checks: Arc::new(Semaphore::new(SIGN_IN_CHECKS)),
            program,
            peer,
        }
    }

    /// Returns the name in the audit log.
    pub(crate) fn action(method: &Method) -> &'static str {
        match *method {
            Method::GET | Method::HEAD => "list_addresses",
            Method::PUT => "renew_session",
            Method::DELETE => "sign_out",
            _ => "sign_in",
        }
    }

    pub(crate) async fn respond(
        &self,
        request: Request,
        client: Option<IpAddr>,
        trail: Option<&Trail>,
    ) -> Result<Response, ApiError> {
        let note = |user: &str| trail.inspect(|trail| trail.add(None, Some(user.as_bytes())));
        let method = request.method().clone();
        if method == Method::GET || method == Method::HEAD {
            return Ok(self.urls());
        }
        if method == Method::POST {
            let nonce = request.headers().get("quorate-nonce").cloned();
            let (user, before) = self.check(request, client).await?;
            note(&user);
            let nonce = nonce.as_ref().map(|nonce| nonce.as_bytes());
            let token = self.create(&user, nonce, before).await?;
            return Ok(self.body(&user, Some(token), false));
        }
        if method != Method::PUT && method != Method::DELETE {
            return Err(ApiError::wrong_method("GET, POST, PUT or DELETE"));
        }
        let shown = bearer(request.headers().get(header::AUTHORIZATION));
        let text = String::from_utf8_lossy(shown).into_owned();
        let token = self.authenticate(&text).await?;
        let user = users::user_of(&token.name).ok_or_else(signed_out)?;
        note(user);
        if method == Method::PUT {
            return self.renew(&text, &token, user).await;
        }
        self.revoke(&text, &token).await?;
        Ok(self.body(user, None, false))
    }

    fn urls(&self) -> Response {
        let configuration = self.peer.group.status().configuration;
        let members = configuration.all_voters().len() + configuration.learners.len();
        let body = UrlsBody {
            urls: urls::of_members(&self.peer),
            members: members.min(MEMBERS),
        };
        json(StatusCode::OK, &body)
    }

    /// Returns the visitor's user, and a state in which the check holds.
    async fn check(
        &self,
        request: Request,
        client: Option<IpAddr>,
    ) -> Result<(String, Before), ApiError> {
        let shape = "send the JSON of the program's credentials";
        let credentials: Value = body::json(request, PUBLIC_BODY, shape).await?;
        if let Err(wait) = self.attempts.count(client) {
            let error = ApiError::new(
                StatusCode::TOO_MANY_REQUESTS,
                "too_many_attempts",
                "this address has tried to sign in too often",
                "try again later",
            );
            return Err(error.retry_after(wait));
        }
        let hook = || {
            let invalid = |why| ApiError::malformed(format!("invalid credentials: {why}"), shape);
            (self.program.check)(credentials.clone(), client).map_err(invalid)
        };
        let (check, access) = (hook()?, &self.peer.access);
        let mut before = Before::take(access).await.map_err(access_failure)?;
        let mut user = self.run_check(check).await?;
        // The check may have accepted a password that has just been replaced. It runs only once
        // more, because it may itself end the user's sessions.
        for is_first in [true, false] {
            let is_signed_out = before.is_signed_out(access, &user).await;
            if !is_signed_out.map_err(access_failure)? || !is_first {
                break;
            }
            user = self.run_check(hook()?).await?;
        }
        Ok((user, before))
    }

    /// Returns the text of a new token.
    async fn create(
        &self,
        user: &str,
        nonce: Option<&[u8]>,
        mut before: Before,
    ) -> Result<String, ApiError> {
        let access = &self.peer.access;
        let grants = run((self.program.grants)(user.to_owned())).await?;
        let text = users::create(access, user, grants, nonce, self.program.limits).await;
        let text = text.map_err(access_failure)?;
        let is_signed_out = before.is_signed_out(access, user).await;
        if !is_signed_out.map_err(access_failure)? {
            return Ok(text);
        }
        if let Ok(token) = access.authenticate(&text) {
            self.revoke(&text, &token).await?;
        }
        Err(unavailable(
            "the user's sessions were ended during the sign-in",
        ))
    }

    async fn run_check(&self, check: Hook<String>) -> Result<String, ApiError> {
        let waiting = Arc::clone(&self.waiting).try_acquire_owned();
        let waiting = waiting.map_err(|_| ApiError::at_limit(SIGN_INS, "sign-ins"))?;
        let turn = Arc::clone(&self.checks).acquire_owned().await;
        // The check keeps its turn after a hang-up, because its password hash goes on too.
        let user = run(Box::pin(async move {
            let _permits = (waiting, turn);
            check.await
        }));
        let user = user.await?;
        if !users::is_name(&user) {
            return Err(refused(users::NAME_RULE));
        }
        Ok(user)
    }

    /// Asks the leader first, because another peer may just have created or renewed the token.
    async fn authenticate(&self, text: &str) -> Result<Token, ApiError> {
        let barrier = async { self.peer.access.sync().await.is_ok() };
        let is_current = timeout(SIGN_IN_TIME, self.barriers.share(barrier)).await;
        match (is_current, self.peer.access.authenticate(text)) {
            (Ok(true), Ok(token)) => Ok(token),
            (Ok(true), Err(TokenError::Unknown | TokenError::Expired)) => Err(signed_out()),
            (Ok(true), Err(error)) => Err(TokenFailure::from(error).into()),
            _ => Err(TokenFailure::OutOfContact.into()),
        }
    }

    async fn renew(&self, text: &str, token: &Token, user: &str) -> Result<Response, ApiError> {
        let grants = run((self.program.grants)(user.to_owned())).await;
        let takes_grants = match &grants {
            Ok(grants) => !token.grants.iter().all(|grant| grants.contains(grant)),
            Err(failure) => failure.status() == StatusCode::CONFLICT,
        };
        if takes_grants && let Some(member) = application::newer_member(&self.peer.group).await {
            let reason = format!("the renewal would take grants from the session; {member}");
            return Err(ApiError::outdated("outdated_peer", &reason));
        }
        let grants = match grants {
            Err(refusal) if refusal.status() == StatusCode::CONFLICT => {
                self.revoke(text, token).await?;
                let status = StatusCode::UNAUTHORIZED;
                return Err(ApiError::new(
                    status,
                    "unauthorized",
                    refusal.message(),
                    AGAIN,
                ));
            }
            grants => grants?,
        };
        let grants_changed = grants != token.grants;
        let limits = self.program.limits;
        let renewed = users::renew(&self.peer.access, text, token.clone(), grants, limits).await;
        renewed.map_err(access_failure)?;
        Ok(self.body(user, None, grants_changed))
    }

    async fn revoke(&self, text: &str, token: &Token) -> Result<(), ApiError> {
        let revoked = users::revoke(&self.peer.access, text, token).await;
        revoked.map_err(access_failure)
    }

    fn body(&self, user: &str, token: Option<String>, grants_changed: bool) -> Response {
        let body = SessionBody {
            user,
            token,
            renew_after_ms: self.program.limits.renewal_interval().as_millis(),
            grants_changed,
        };
        json(StatusCode::OK, &body)
    }
}

const AGAIN: &str = "sign in again";

fn signed_out() -> ApiError {
    let message = "the session has expired or was ended";
    ApiError::new(StatusCode::UNAUTHORIZED, "unauthorized", message, AGAIN)
}

fn refused(reason: impl Into<String>) -> ApiError {
    ApiError::new(
        StatusCode::CONFLICT,
        "refused",
        reason,
        "nobody was signed in",
    )
}

/// Runs a hook in a task of its own. A visitor learns only the reason of a refusal.
async fn run<T: Send + 'static>(hook: Hook<T>) -> Result<T, ApiError> {
    let cause = match tokio::spawn(timeout(SIGN_IN_TIME, hook)).await {
        Ok(Ok(Ok(value))) => return Ok(value),
        Ok(Ok(Err(error))) => match error.downcast_ref() {
            Some(TransactError::Aborted(reason)) => return Err(refused(reason.to_string())),
            _ => with_causes(&error),
        },
        Ok(Err(_)) => format!("it took over {} s", SIGN_IN_TIME.as_secs()),
        Err(panic) => panic.to_string(),
    };
    Err(unavailable(&cause))
}

fn access_failure(error: AccessError) -> ApiError {
    match error {
        AccessError::Unauthorized | AccessError::Refused(Refusal::NoSuchToken) => signed_out(),
        AccessError::Refused(Refusal::Limit { limit, .. }) => refused(format!(
            "the group is at its limit of {limit} sessions; try again another day"
        )),
        AccessError::NoAgreedTime => TokenFailure::NoAgreedTime.into(),
        error => unavailable(&with_causes(&error)),
    }
}

fn unavailable(cause: &str) -> ApiError {
    tracing::warn!(target: "quorate::http", "a sign-in or a renewal has failed: {cause}");
    ApiError::new(
        StatusCode::SERVICE_UNAVAILABLE,
        "sign_in_failed",
        "this peer cannot sign users in at the moment",
        "try again or ask another peer; the peer's log has the cause",
    )
}

impl fmt::Debug for SignIn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SignIn")
            .field("limits", &self.limits)
            .finish_non_exhaustive()
    }
}
