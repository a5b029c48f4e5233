//! The write and the deletion of one key.

use axum::http::Method;
use bytes::Bytes;
use quorate::{Branch, Committed, Expiry, Read, Revision, Write, unstable};
use tokio::time::Instant;

use super::reply::{KeyReply, Reply};
use crate::{
    auth::caller::Caller,
    base::{
        blob::{Blob, KV, encode_key},
        error::ApiError,
        fields::{Field, Fields},
        params::Params,
        precondition::Precondition,
    },
    peer::{data_state::App, writer::WriteOptions},
};

pub(super) struct Put {
    pub(super) options: WriteOptions,
    condition: Precondition,
    expiry: Option<Expiry>,
    range: Option<String>,
}

pub(super) struct Delete {
    pub(super) options: WriteOptions,
    condition: Precondition,
}

impl Put {
    pub(super) fn parse(
        path: &str,
        params: &Params,
        fields: &Fields<'_>,
        caller: &Caller,
    ) -> Result<Self, ApiError> {
        params.check(&["ttl", "lease", "timeout_ms"])?;
        let range = fields.all(Field::ContentRange).next();
        Ok(Self {
            options: WriteOptions::new(&Method::PUT, path, params, fields, caller)?,
            condition: Precondition::of_write(fields)?,
            expiry: params.expiry(caller)?,
            range: range.map(|range| String::from_utf8_lossy(range).to_ascii_lowercase()),
        })
    }

    pub(super) async fn execute(
        &self,
        key: &[u8],
        value: Bytes,
        app: &App,
    ) -> Result<Reply, ApiError> {
        check_whole(self.range.as_deref(), value.len())?;
        let options = self.options.with_bytes(&value);
        let has_revisions = app.has_revisions();
        let done = match (&self.condition, self.expiry) {
            (Precondition::Present, None) if options.key.is_none() && !has_revisions => {
                Box::pin(replace(app, key, Blob(value), options)).await?
            }
            _ => {
                app.write(self.write(key, Blob(value), app), options)
                    .await?
            }
        };
        let existed = done.outcome.ok_or_else(|| self.condition.failure(key))?;
        let revision = Revision::new(unstable::applied(&app.group).epoch, done.cursor);
        let tag = has_revisions.then_some(revision);
        Ok(Reply::Key(KeyReply::written(
            app.place(done.cursor),
            existed,
            tag,
        )))
    }

    /// Returns a write with the outcome of [`guarded`].
    fn write(&self, key: &[u8], value: Blob, app: &App) -> Write<(), Option<bool>> {
        let insert = match (&self.condition, self.expiry) {
            (Precondition::None, None) => {
                let insert = unstable::insert_encoded(&app.kv, &encode_key(key), &value.encode());
                return insert.map_outcome(Some);
            }
            (Precondition::Absent, None) => return if_absent(app, key, Some(value)),
            (_, None) => app.kv.insert(key.to_vec(), value),
            (_, Some(expiry)) => app.kv.insert_with(key.to_vec(), value, expiry),
        };
        guarded(app, key, &self.condition, insert.without_input())
    }
}

impl Delete {
    pub(super) fn parse(
        path: &str,
        params: &Params,
        fields: &Fields<'_>,
        caller: &Caller,
    ) -> Result<Self, ApiError> {
        params.check(&["timeout_ms"])?;
        Ok(Self {
            options: WriteOptions::new(&Method::DELETE, path, params, fields, caller)?,
            condition: Precondition::of_write(fields)?,
        })
    }

    pub(super) async fn execute(&self, key: &[u8], app: &App) -> Result<Reply, ApiError> {
        let done = app.write(self.write(key, app), self.options).await?;
        let existed = done.outcome.ok_or_else(|| self.condition.failure(key))?;
        Ok(Reply::Key(KeyReply::written(
            app.place(done.cursor),
            existed,
            None,
        )))
    }

    /// Returns a write with the outcome of [`guarded`].
    fn write(&self, key: &[u8], app: &App) -> Write<(), Option<bool>> {
        let remove = || app.kv.remove(key.to_vec()).without_input();
        match self.condition {
            Precondition::Absent => if_absent(app, key, None),
            Precondition::Present => remove().map_outcome(|old| old.map(|_| true)),
            _ => guarded(app, key, &self.condition, remove()),
        }
    }
}

fn if_absent(app: &App, key: &[u8], value: Option<Blob>) -> Write<(), Option<bool>> {
    let exchange = app
        .kv
        .compare_exchange(key.to_vec(), None, value)
        .without_input();
    exchange.map_outcome(|exchange| exchange.swapped.then_some(false))
}

/// Refuses a partial `PUT`, whose fragment would replace the value (RFC 9110, section 14.5).
fn check_whole(range: Option<&str>, len: usize) -> Result<(), ApiError> {
    match range {
        Some(range) if range != format!("bytes 0-{}/{len}", len.saturating_sub(1)) => {
            Err(ApiError::malformed(
                format!("Content-Range is {range:?}, but a PUT cannot write a part of a value"),
                "send the whole value without Content-Range; nothing was changed",
            ))
        }
        _ => Ok(()),
    }
}

/// Makes `write` depend on `condition`. The outcome says whether the key existed, and is `None` if
/// the condition did not hold.
fn guarded(
    app: &App,
    key: &[u8],
    condition: &Precondition,
    write: Write<(), Option<Blob>>,
) -> Write<(), Option<bool>> {
    let (revisions, existence) = match condition {
        Precondition::None => return write.map_outcome(|old| Some(old.is_some())),
        Precondition::Absent => (&[][..], Some(app.kv.lacks_key(key))),
        Precondition::Present => (&[][..], Some(app.kv.has_key(key))),
        Precondition::OneOf(revisions) => (&revisions[..], None),
        Precondition::NoneOf {
            revisions,
            must_exist,
        } => (&revisions[..], must_exist.then(|| app.kv.has_key(key))),
    };
    let differs = revisions.iter().map(|it| !app.kv.modified_at(key, *it));
    let conditions = differs.chain(existence);
    let transaction = conditions.fold(app.group.transaction(), |all, one| all.when(one));
    // Conditions are a conjunction, so "one of" is the other branch of "none of".
    let (then, otherwise) = match condition {
        Precondition::OneOf(_) => (Vec::new(), vec![write]),
        _ => (vec![write], Vec::new()),
    };
    let write = transaction.then(then).otherwise(otherwise).commit();
    write.map_outcome(|(Branch::Then(old) | Branch::Otherwise(old))| {
        old.first().map(Option::is_some)
    })
}

/// Writes a value only if the key exists, in a group that has no transactions yet. Swaps against
/// the current value until no other writer interferes.
async fn replace(
    app: &App,
    key: &[u8],
    value: Blob,
    options: WriteOptions,
) -> Result<Committed<Option<bool>>, ApiError> {
    let (began, timeout) = (Instant::now(), options.timeout);
    let snapshot = app.read(Read::Linearizable, timeout).await?;
    let current = snapshot.get::<Vec<u8>, Blob>(KV, key);
    let mut current = current.map_err(|error| ApiError::of_read(&error, None))?;
    drop(snapshot);
    while current.is_some() {
        let timeout = timeout.checked_sub(began.elapsed()).ok_or_else(|| {
            let ms = timeout.as_millis();
            ApiError::busy(format!("other writes kept changing the key for {ms} ms"))
        })?;
        let write = app
            .kv
            .compare_exchange(key.to_vec(), current, Some(value.clone()));
        let done = app
            .write(write, WriteOptions { timeout, ..options })
            .await?;
        if done.outcome.swapped {
            return Ok(Committed {
                cursor: done.cursor,
                outcome: Some(true),
            });
        }
        current = done.outcome.current;
    }
    Err(Precondition::Present.failure(key))
}
