//! The sender of a request: its rights, and for how long they last.

use std::{fmt, sync::Arc, time::Duration};

use axum::extract::Request;
use quorate::access::Grant;
use quorate_state::{
    access::hash,
    unstable::guard::{self, Guard},
};
use tokio::time::{Instant, sleep};

use crate::{
    auth::{
        audit::record::Trail,
        authenticate::{Identity, TokenFailure},
        rights::Right,
    },
    base::{
        error::ApiError,
        limits::{CATCH_UP_POLL, TOKEN_POLL},
    },
    peer::{local_peer::LocalPeer, write_limit::WriteLimit},
};

/// The sender of one request. Clones are cheap.
#[derive(Clone)]
pub(crate) struct Caller(Arc<Inner>);

struct Inner {
    identity: Identity,
    peer: Arc<LocalPeer>,
    trail: Option<Trail>,
}

impl Caller {
    pub(crate) fn new(identity: Identity, peer: Arc<LocalPeer>, trail: Option<Trail>) -> Self {
        Self(Arc::new(Inner {
            identity,
            peer,
            trail,
        }))
    }

    /// Returns the same sender with another entry in the audit log.
    pub(crate) fn with_trail(&self, trail: Trail) -> Self {
        Self::new(
            self.identity().clone(),
            Arc::clone(&self.0.peer),
            Some(trail),
        )
    }

    pub(crate) fn of(request: &Request) -> Self {
        let caller = request.extensions().get::<Self>();
        caller.expect("the service adds the caller").clone()
    }

    pub(crate) fn identity(&self) -> &Identity {
        &self.0.identity
    }

    /// Returns the request's entry in the audit log, if there is a log.
    pub(crate) fn trail(&self) -> Option<&Trail> {
        self.0.trail.as_ref()
    }

    /// Adds a key or a name to the request's entry in the audit log.
    pub(crate) fn note(&self, collection: Option<&str>, key: Option<&[u8]>) {
        if let Some(trail) = self.trail() {
            trail.add(collection, key);
        }
    }

    pub(crate) fn grants(&self) -> &[Grant] {
        const ALL: &[Grant] = &[Grant::Admin];
        match self.identity() {
            Identity::Administrator | Identity::Anonymous => ALL,
            Identity::Stored { token, .. } => &token.grants,
            Identity::Guest | Identity::Refused => &[],
        }
    }

    /// Returns the name of the caller's stored token.
    pub(crate) fn token_name(&self) -> Option<&str> {
        match self.identity() {
            Identity::Stored { token, .. } => Some(&token.name),
            _ => None,
        }
    }

    /// Returns the limit on this caller's writes, if any, and the name under which they count.
    pub(crate) fn write_limit(&self) -> Option<(&WriteLimit, &str)> {
        let limit = self.0.peer.write_limit.as_ref()?;
        (!self.has(Right::Admin)).then_some((limit, self.token_name()?))
    }

    pub(crate) fn has(&self, right: Right<'_>) -> bool {
        right.missing_from(self.grants()).is_none()
    }

    /// Fails with 403 unless the caller has `right`. Adds its subject to the audit log.
    pub(crate) fn require(&self, right: Right<'_>) -> Result<(), ApiError> {
        match right {
            Right::Keys(_, collection, key) => self.note(Some(collection), Some(key)),
            Right::AnyKey(_, collection) => self.note(Some(collection), None),
            Right::Lock(name) | Right::Call(name) => self.note(None, Some(name)),
            Right::Admin | Right::Leases => {}
        }
        match right.missing_from(self.grants()) {
            Some(right) => Err(right.refusal(self.identity().principal().unwrap_or_default())),
            None => Ok(()),
        }
    }

    /// Returns the guard that refuses a write in the log once this caller is no longer admitted.
    pub(crate) fn guard(&self) -> Guard {
        let caller = match self.identity() {
            Identity::Stored { text, .. } => {
                Some(guard::Caller::Token(guard::owner(&hash(text.as_bytes()))))
            }
            Identity::Anonymous => Some(guard::Caller::Anonymous),
            _ => None,
        };
        Guard {
            caller,
            fingerprint: None,
        }
    }

    /// Fails if the caller would no longer be admitted, or has lost a grant.
    pub(crate) fn check(&self) -> Result<(), ApiError> {
        let access = &self.0.peer.access;
        match self.identity() {
            Identity::Anonymous if access.requires_tokens() => Err(TokenFailure::Required.into()),
            Identity::Stored { token, text } => {
                let current = access.authenticate(text).map_err(TokenFailure::from)?;
                let is_kept = |grant| current.grants.contains(grant);
                if current.grants == token.grants || token.grants.iter().all(is_kept) {
                    return Ok(());
                }
                // The client repeats the request, which is then judged by the remaining grants.
                Err(ApiError::busy("a renewal has taken a grant from the token"))
            }
            _ => Ok(()),
        }
    }

    /// Waits until the caller would no longer be admitted, and returns the cause. Cancel-safe.
    pub(crate) async fn ended(&self) -> ApiError {
        loop {
            sleep(TOKEN_POLL).await;
            if let Err(cause) = self.check() {
                return cause;
            }
        }
    }

    /// Returns true if the caller is anonymous, and the peer cannot know yet if that is enough.
    pub(crate) fn is_unconfirmed(&self) -> bool {
        matches!(self.identity(), Identity::Anonymous) && !self.0.peer.access.is_known()
    }

    /// As [`Self::check`], but first waits up to `timeout` while the caller is unconfirmed.
    pub(crate) async fn confirm(&self, timeout: Duration) -> Result<(), ApiError> {
        let (peer, mut deadline) = (&self.0.peer, None);
        while self.is_unconfirmed() {
            let changed = peer.access.changed();
            // The peer may have caught up just before the subscription.
            if !self.is_unconfirmed() {
                break;
            }
            self.check()?;
            peer.check_participating()?;
            if *peer.stopping.borrow() {
                return Err(ApiError::stopping());
            }
            if Instant::now() >= *deadline.get_or_insert_with(|| Instant::now() + timeout) {
                return Err(ApiError::no_quorum(peer.why()));
            }
            tokio::select! {
                biased;
                // A closed network would report a change at once, again and again.
                () = changed, if !peer.group.status().closed => {}
                () = sleep(CATCH_UP_POLL) => {}
            }
        }
        self.check()
    }
}

// The token's text must not reach a log.
impl fmt::Debug for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Caller({:?})", self.identity().principal())
    }
}
