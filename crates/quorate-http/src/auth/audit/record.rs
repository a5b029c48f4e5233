//! The line of the audit log for one request.
//!
//! A line holds only names and keys. It has no path, query or header, because a client can put a
//! token or a value there by mistake.

use std::{
    net::IpAddr,
    sync::{Arc, Mutex, MutexGuard},
};

use axum::{http::StatusCode, response::Response};
use chrono::{SecondsFormat, Utc};
use quorate_api::{entry::text_or_base64, escape, text::line};
use quorate_env::unstable::{self as env, Locked as _};
use serde::Serialize;

use super::Audit;
use crate::{
    auth::{authenticate::Guard, proxy::Source},
    base::{
        limits::{AUDIT_KEY_BYTES, AUDIT_KEYS},
        response::CURSOR,
    },
};

/// What a request has asked for so far.
#[derive(Clone, Debug, Default)]
pub(crate) struct Trail(Arc<Mutex<Asked>>);

#[derive(Debug, Default)]
struct Asked {
    action: Option<&'static str>,
    operation: Option<&'static str>,
    /// At most [`AUDIT_KEYS`].
    subjects: Vec<AuditSubject>,
    omitted: usize,
    /// The name in the request, which is the subject unless the handler adds one.
    unverified: Option<Vec<u8>>,
    /// The writes of an outbox's batch, each of which gets a line after the request's own.
    writes: Vec<(Self, Option<Outcome>)>,
}

/// A status code and a cursor.
type Outcome = (u16, Option<String>);

#[derive(PartialEq, Debug, Serialize)]
struct AuditSubject {
    #[serde(skip_serializing_if = "Option::is_none")]
    collection: Option<String>,
    key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_base64: Option<String>,
}

#[derive(Serialize)]
struct Line<'a> {
    time: String,
    principal: Option<&'a str>,
    address: Option<IpAddr>,
    #[serde(skip_serializing_if = "Option::is_none")]
    proxy: Option<IpAddr>,
    action: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    operation: Option<&'static str>,
    #[serde(flatten)]
    subject: &'a AuditSubject,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    more: &'a [AuditSubject],
    #[serde(skip_serializing_if = "Option::is_none")]
    omitted: Option<usize>,
    result: Option<u16>,
    cursor: Option<&'a str>,
}

impl AuditSubject {
    fn new(collection: Option<&str>, key: Option<&[u8]>) -> Self {
        let text = key.map(|key| text_or_base64(key[..key.len().min(AUDIT_KEY_BYTES)].to_vec()));
        let (key, key_base64) = text.unwrap_or_default();
        Self {
            collection: collection.map(str::to_owned),
            key,
            key_base64,
        }
    }
}

impl Trail {
    fn lock(&self) -> MutexGuard<'_, Asked> {
        self.0.locked()
    }

    pub(crate) fn set_action(&self, action: &'static str) {
        self.lock().action = Some(action);
    }

    pub(crate) fn set_operation(&self, operation: &'static str) {
        self.lock().operation = Some(operation);
    }

    /// Moves the subjects so far to the next write of a batch.
    pub(crate) fn end_write(&self, operation: &'static str) {
        let asked = &mut *self.lock();
        let write = Asked {
            action: asked.action,
            operation: Some(operation),
            subjects: std::mem::take(&mut asked.subjects),
            omitted: std::mem::take(&mut asked.omitted),
            ..Asked::default()
        };
        asked.writes.push((write, None));
    }

    /// Sets the result of the write at index `at` of a batch.
    pub(crate) fn finish_write(&self, at: usize, status: u16, cursor: String) {
        self.lock().writes[at].1 = Some((status, Some(cursor)));
    }

    /// Adds a name that, until it is found, may be a token or an invitation given by mistake.
    /// The line of a failed request leaves out a name that could be one.
    pub(crate) fn add_unverified(&self, name: &[u8]) {
        self.lock().unverified = Some(name.to_vec());
    }

    /// Adds a key, a prefix or a name. A subject with a key replaces one without.
    ///
    /// In a full list, the subject replaces the last one. The checks of a request end at the first
    /// refusal, so the line then ends with the refused subject.
    pub(crate) fn add(&self, collection: Option<&str>, key: Option<&[u8]>) {
        let subject = AuditSubject::new(collection, key);
        let asked = &mut *self.lock();
        let subjects = &mut asked.subjects;
        subjects.pop_if(|it| *it == subject || (it.key.is_none() && it.key_base64.is_none()));
        if subjects.len() >= AUDIT_KEYS {
            subjects.pop();
            asked.omitted += 1;
        }
        subjects.push(subject);
    }
}

/// Writes the line when it is dropped, so that a request without a response is recorded too.
pub(crate) struct Record<'a> {
    audit: &'a Audit,
    guard: &'a Guard,
    pub(crate) trail: Trail,
    principal: Option<String>,
    source: Source,
    response: Option<Outcome>,
}

impl<'a> Record<'a> {
    /// Returns `None` if `guard` has no audit log.
    pub(crate) fn new(guard: &'a Guard, principal: Option<&str>, source: Source) -> Option<Self> {
        Some(Self {
            audit: guard.audit.as_ref()?,
            guard,
            trail: Trail::default(),
            principal: principal.map(str::to_owned),
            source,
            response: None,
        })
    }

    pub(crate) fn finish(self, response: &Response) {
        let cursor = response.headers().get(CURSOR);
        self.finish_with(response.status(), cursor.map(AsRef::as_ref));
    }

    pub(crate) fn finish_with(mut self, status: StatusCode, cursor: Option<&[u8]>) {
        let cursor = cursor.map(|text| String::from_utf8_lossy(text).into_owned());
        self.response = Some((status.as_u16(), cursor));
    }
}

impl Drop for Record<'_> {
    fn drop(&mut self) {
        let (mut asked, response) = (self.trail.lock(), self.response.as_ref());
        for subject in &mut asked.subjects {
            subject.collection.take_if(|it| self.guard.has_token(it));
            subject.key.take_if(|it| self.guard.has_token(it));
        }
        let has_succeeded = response.is_some_and(|it| it.0 == 200);
        let name = asked.unverified.as_deref();
        let name = name.filter(|it| has_succeeded || !self.guard.may_be_secret(it));
        let name = AuditSubject::new(None, name);
        let (subject, more) = asked.subjects.split_first().unwrap_or((&name, &[]));
        // The log may be a terminal, and a client chooses the keys.
        self.audit.push(&escape::inert(&line(&Line {
            time: now(),
            principal: self.principal.as_deref(),
            address: self.source.client,
            proxy: self.source.proxy,
            action: asked.action,
            operation: asked.operation,
            subject,
            more,
            omitted: Some(asked.omitted).filter(|count| *count > 0),
            result: response.map(|it| it.0),
            cursor: response.and_then(|it| it.1.as_deref()),
        })));
        drop(asked);
        for (write, response) in std::mem::take(&mut self.trail.lock().writes) {
            drop(Self {
                trail: Trail(Arc::new(Mutex::new(write))),
                principal: self.principal.clone(),
                response,
                ..*self
            });
        }
    }
}

/// Returns the line that stands for `lines` lost ones, or nothing for none.
pub(super) fn gap(lines: usize) -> String {
    match lines {
        0 => String::new(),
        _ => line(&serde_json::json!({ "time": now(), "action": "dropped", "lines": lines })),
    }
}

fn now() -> String {
    chrono::DateTime::<Utc>::from(env::wall_time()).to_rfc3339_opts(SecondsFormat::Millis, true)
}
