//! The ids of leases and clients, which only their creator may use.
//!
//! The id that a token without the right admin receives is `ID-TAG`. The tag is a MAC of the id
//! under a key of that token, so every peer can check it and the group stores no owner. An
//! administrator receives bare ids, and may use any id in either form.

use std::fmt;

use axum::{
    extract::Request,
    http::{Method, StatusCode},
};
use data_encoding::HEXLOWER_PERMISSIVE as HEX;
use quorate::{ClientId, Expiry, IdempotencyKey, LeaseId};
use subtle::ConstantTimeEq as _;

use crate::{
    auth::{authenticate::Identity, caller::Caller, rights::Right},
    base::{
        error::ApiError,
        fields::{Field, Fields},
        params::Params,
        parse,
    },
    peer::{fingerprint, writer::WriteOptions},
};

type Tag = [u8; 16];

/// An id as a client has sent it, whose owner is not checked yet.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Tagged<T> {
    id: T,
    tag: Option<Tag>,
}

impl<T: fmt::Display> fmt::Display for Tagged<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.tag {
            Some(tag) => write!(f, "{}-{}", self.id, HEX.encode(&tag)),
            None => write!(f, "{}", self.id),
        }
    }
}

impl<T> Tagged<T> {
    /// Takes the tag out of `text`, and parses the rest. A malformed tag stays in the rest.
    pub(crate) fn parse<E>(text: &str, parse: impl Fn(&str) -> Result<T, E>) -> Result<Self, E> {
        let split = quorate_api::batch::split(text, b'-').and_then(|(head, rest)| {
            let (tag, tail) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
            let tag = Tag::try_from(HEX.decode(tag.as_bytes()).ok()?).ok()?;
            Some((format!("{head}{tail}"), tag))
        });
        Ok(match split {
            Some((rest, tag)) => Self {
                id: parse(&rest)?,
                tag: Some(tag),
            },
            None => Self {
                id: parse(text)?,
                tag: None,
            },
        })
    }
}

impl Caller {
    /// Returns the id of a lease that this caller has just been granted.
    pub(crate) fn show_lease(&self, id: LeaseId) -> String {
        let tag = self.tag("lease", id);
        Tagged { id, tag }.to_string()
    }

    /// Returns the id of a client that this caller has just registered.
    pub(crate) fn show_client(&self, id: ClientId) -> String {
        let tag = self.tag("client", id);
        Tagged { id, tag }.to_string()
    }

    /// Fails with 403 unless this caller may use `lease`.
    pub(crate) fn own_lease(&self, lease: Tagged<LeaseId>) -> Result<LeaseId, ApiError> {
        self.check_tag("lease", lease.id, lease.tag)?;
        Ok(lease.id)
    }

    /// Fails with 403 unless this caller may use `key`.
    pub(crate) fn own_key(&self, key: Tagged<IdempotencyKey>) -> Result<IdempotencyKey, ApiError> {
        self.check_tag("client", key.id.client, key.tag)?;
        Ok(key.id)
    }

    /// Fails with 403 unless this caller may use `client`.
    pub(crate) fn own_client(&self, client: Tagged<ClientId>) -> Result<ClientId, ApiError> {
        self.check_tag("client", client.id, client.tag)?;
        Ok(client.id)
    }

    fn tag(&self, kind: &str, id: impl fmt::Display) -> Option<Tag> {
        match self.identity() {
            Identity::Stored { token, .. } if !self.has(Right::Admin) => {
                Some(token.tag(format!("{kind} {id}").as_bytes()))
            }
            _ => None,
        }
    }

    fn check_tag(
        &self,
        kind: &str,
        id: impl fmt::Display + Copy,
        shown: Option<Tag>,
    ) -> Result<(), ApiError> {
        let tags = self.tag(kind, id).zip(shown);
        if tags.is_some_and(|(own, shown)| own.ct_eq(&shown).into()) || self.has(Right::Admin) {
            return Ok(());
        }
        Err(ApiError::new(
            StatusCode::FORBIDDEN,
            "not_owner",
            format!("the {kind} {id} does not belong to this token, or its id is incomplete"),
            format!("use the whole id of a {kind} that this token has created"),
        ))
    }
}

impl Params {
    /// Returns the parameter `lease`, which must belong to `caller`.
    pub(crate) fn lease(&self, caller: &Caller) -> Result<Option<LeaseId>, ApiError> {
        let lease = self.parsed("lease", tagged_lease)?;
        lease.map(|it| caller.own_lease(it)).transpose()
    }

    /// Returns when a written key is to be deleted.
    pub(crate) fn expiry(&self, caller: &Caller) -> Result<Option<Expiry>, ApiError> {
        match (self.parsed("ttl", parse::ttl)?, self.lease(caller)?) {
            (Some(_), Some(_)) => Err(ApiError::malformed(
                "a key cannot have both a ttl and a lease",
                "give only one of them",
            )),
            (ttl, lease) => Ok(ttl.map(Expiry::Ttl).or(lease.map(Expiry::Lease))),
        }
    }
}

impl WriteOptions {
    pub(crate) fn of(params: &Params, request: &Request) -> Result<Self, ApiError> {
        let (fields, caller) = (Fields::of(request.headers()), Caller::of(request));
        Self::new(
            request.method(),
            request.uri().path(),
            params,
            &fields,
            &caller,
        )
    }

    pub(crate) fn new(
        method: &Method,
        path: &str,
        params: &Params,
        fields: &Fields<'_>,
        caller: &Caller,
    ) -> Result<Self, ApiError> {
        let (timeout, key) = (params.timeout()?, idempotency_key(fields, caller)?);
        let mut guard = caller.guard();
        guard.fingerprint = key.map(|_| fingerprint::of_head(method, path, params, fields));
        Ok(Self {
            key,
            timeout,
            guard,
        })
    }
}

/// Parses the id of a lease, with its tag if it has one.
pub(crate) fn tagged_lease(text: &str) -> Result<Tagged<LeaseId>, String> {
    let text = text.trim_matches(|c: char| c.is_whitespace() || c == '"');
    Tagged::parse(text, parse::lease)
}

/// Returns the request's idempotency key, if it has one. The key must be the caller's own.
fn idempotency_key(
    fields: &Fields<'_>,
    caller: &Caller,
) -> Result<Option<IdempotencyKey>, ApiError> {
    let mut names = fields.all(Field::IdempotencyKey);
    let Some(text) = names.next() else {
        return Ok(None);
    };
    let text = str::from_utf8(text).map_or_else(|_| String::from_utf8_lossy(text), Into::into);
    let name = Tagged::parse(&text, str::parse::<IdempotencyKey>);
    match (name, names.next()) {
        (Ok(name), None) => caller.own_key(name).map(Some),
        (Ok(_), Some(_)) => Err(ApiError::malformed(
            "the request has more than one Quorate-Request header",
            "send only one",
        )),
        (Err(error), _) => Err(ApiError::malformed(
            format!("{text:?} is not a valid idempotency key: {error}"),
            "send CLIENT/SEQ or CLIENT/SEQ/OPEN, where CLIENT comes from POST /v1/clients, SEQ \
             counts from 1, and OPEN is the lowest SEQ that you may still retry",
        )),
    }
}
