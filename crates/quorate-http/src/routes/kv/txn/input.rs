//! The JSON of a transaction, and its translation into conditions and operations.
//!
//! Transactions are often typed by hand, so `value` is text here, as `key` is everywhere. With
//! base64 in that field, `"1000"` or `"done"` would be accepted and stored as other bytes.

use quorate::{
    Condition, Expiry, FencingToken, KeyRange, Revision, Write, limits::TRANSACTION_OPERATIONS,
};
use quorate_api::{
    encoding,
    entry::{self, Scalar},
    limits::KEY,
    wire::{ConditionBody, Operation, OperationBody, ResultBody, TxnBody},
};

use super::{key_result, prefix_result, read_result};
use crate::{
    auth::{
        caller::Caller,
        ownership::tagged_lease,
        rights::{Right, Usage},
    },
    base::{
        blob::{Blob, KV},
        error::ApiError,
        parse,
    },
    peer::data_state::App,
};

/// A transaction that is ready to be sent.
pub(super) struct Plan {
    /// Whether an operation returns a value.
    pub(super) reads: bool,
    pub(super) conditions: Vec<Condition>,
    pub(super) then: Vec<Write<(), ResultBody>>,
    pub(super) otherwise: Vec<Write<(), ResultBody>>,
}

/// Why a condition or an operation is not accepted.
enum Rejection {
    Invalid(String),
    Denied(ApiError),
}

impl From<String> for Rejection {
    fn from(why: String) -> Self {
        Self::Invalid(why)
    }
}

impl From<ApiError> for Rejection {
    fn from(error: ApiError) -> Self {
        Self::Denied(error)
    }
}

/// Parses a transaction, and checks the rights for both branches. An error names the place in the
/// input.
pub(super) fn plan(app: &App, caller: &Caller, json: Vec<u8>) -> Result<Plan, ApiError> {
    let json = encoding::without_bom(json);
    let mut parser = serde_json::Deserializer::from_slice(&json);
    let body: TxnBody = serde_path_to_error::deserialize(&mut parser).map_err(invalid)?;
    parser.end().map_err(invalid)?;
    let operations = body.then.len() + body.otherwise.len();
    for (count, what) in [
        (operations, "operations"),
        (body.conditions.len(), "conditions"),
    ] {
        if count > TRANSACTION_OPERATIONS {
            let size = format!("has {count} {what}, and the limit is {TRANSACTION_OPERATIONS}");
            return Err(super::too_large(&size));
        }
    }
    if operations + body.conditions.len() == 0 {
        return Err(invalid("it has no conditions and no operations"));
    }
    let mut all = body.then.iter().chain(&body.otherwise);
    Ok(Plan {
        reads: all.any(|operation| operation.op == Operation::Get),
        conditions: each("if", body.conditions, |it| condition(it, app, caller))?,
        then: each("then", body.then, |it| operation(it, app, caller))?,
        otherwise: each("else", body.otherwise, |it| operation(it, app, caller))?,
    })
}

fn condition(body: ConditionBody, app: &App, caller: &Caller) -> Result<Condition, Rejection> {
    let value = value(body.value, body.value_base64)?;
    let has_key = body.key.is_some() || body.key_base64.is_some();
    let key = || key(body.key, body.key_base64, Usage::Read, caller);
    let lock_name = |kind, name: &str| {
        let name = field(kind, name, parse::lock_name)?;
        caller.require(Right::Lock(name.as_bytes()))?;
        Ok::<_, Rejection>(name)
    };
    let holder = (body.lock, body.election, body.token.map(Scalar::into_text));
    let condition = match ((value, body.exists, body.modified), holder) {
        ((Some(value), None, None), (None, None, None)) => app.kv.value_is(&key()?, &value),
        ((None, Some(true), None), (None, None, None)) => app.kv.has_key(&key()?),
        ((None, Some(false), None), (None, None, None)) => app.kv.lacks_key(&key()?),
        ((None, None, Some(text)), (None, None, None)) => app
            .kv
            .modified_at(&key()?, field("modified", &text, revision)?),
        ((None, None, None), (Some(name), None, Some(text))) if !has_key => {
            let lock = app.group.lock(&lock_name("lock", &name)?);
            lock.held_by(field("token", &text, token)?)
        }
        ((None, None, None), (None, Some(name), Some(text))) if !has_key => {
            let name = lock_name("election", &name)?;
            let election = app.group.election::<Blob>(&name);
            election.led_by(field("token", &text, token)?)
        }
        _ => {
            return Err(
                "a condition is a \"key\" with exactly one of \"value\", \"exists\" \
                        and \"modified\", or a \"lock\" or \"election\" with a \"token\""
                    .to_owned()
                    .into(),
            );
        }
    };
    Ok(if body.not { !condition } else { condition })
}

fn operation(
    body: OperationBody,
    app: &App,
    caller: &Caller,
) -> Result<Write<(), ResultBody>, Rejection> {
    let value = value(body.value, body.value_base64)?;
    let expiry = expiry(body.ttl.map(Scalar::into_text), body.lease, caller)?;
    if body.op != Operation::Put && (value.is_some() || expiry.is_some()) {
        return Err("only a put takes \"value\", \"ttl\" and \"lease\""
            .to_owned()
            .into());
    }
    if let Some(prefix) = body.prefix {
        if body.op != Operation::Delete || body.key.is_some() || body.key_base64.is_some() {
            return Err("only a delete takes \"prefix\", in place of \"key\""
                .to_owned()
                .into());
        }
        if prefix.is_empty() {
            return Err("\"prefix\" is empty, which would delete every key"
                .to_owned()
                .into());
        }
        caller.require(Right::Keys(Usage::Write, KV, prefix.as_bytes()))?;
        let write = app
            .kv
            .remove_range(&KeyRange::all().prefix(prefix.as_bytes()));
        return Ok(write
            .without_input()
            .map_outcome(|count| prefix_result(prefix, count)));
    }
    let usage = match body.op {
        Operation::Get => Usage::Read,
        Operation::Put | Operation::Delete => Usage::Write,
    };
    let key = key(body.key, body.key_base64, usage, caller)?;
    let (op, write) = match (body.op, value, expiry) {
        (Operation::Get, ..) => {
            let read = app.kv.fetch(&key).without_input();
            return Ok(read.map_outcome(|entry| read_result(key, entry)));
        }
        (Operation::Delete, ..) => ("delete", app.kv.remove(key.clone()).without_input()),
        (Operation::Put, None, _) => return Err("\"value\" is missing or null".to_owned().into()),
        (Operation::Put, Some(value), None) => {
            ("put", app.kv.insert(key.clone(), value).without_input())
        }
        (Operation::Put, Some(value), Some(expiry)) => (
            "put",
            app.kv
                .insert_with(key.clone(), value, expiry)
                .without_input(),
        ),
    };
    Ok(write.map_outcome(move |old| key_result(op, key, old.is_some())))
}

fn each<T, U>(
    list: &str,
    items: Vec<T>,
    build: impl Fn(T) -> Result<U, Rejection>,
) -> Result<Vec<U>, ApiError> {
    let one = |(at, item)| {
        build(item).map_err(|rejection| match rejection {
            Rejection::Invalid(why) => invalid(format!("{list}[{at}]: {why}")),
            Rejection::Denied(error) => error.at(&format!("{list}[{at}]")),
        })
    };
    items.into_iter().enumerate().map(one).collect()
}

fn invalid(why: impl std::fmt::Display) -> ApiError {
    ApiError::malformed(
        format!("invalid transaction: {why}"),
        "correct the input; `quorate txn --help` shows all conditions and operations",
    )
}

fn field<T>(name: &str, text: &str, parse: fn(&str) -> Result<T, String>) -> Result<T, String> {
    parse(text).map_err(|why| format!("\"{name}\" is invalid: {why}"))
}

/// Parses a key that `caller` must be allowed to use.
fn key(
    text: Option<String>,
    base64: Option<String>,
    usage: Usage,
    caller: &Caller,
) -> Result<Vec<u8>, Rejection> {
    let key = entry::key_from(text, base64)?;
    match entry::key_bytes(&key) {
        0 => return Err("the key is empty".to_owned().into()),
        1..=KEY => caller.require(Right::Keys(usage, KV, &key))?,
        bytes => return Err(format!("the key takes {bytes} bytes, and the limit is {KEY}").into()),
    }
    Ok(key)
}

fn value(text: Option<String>, base64: Option<String>) -> Result<Option<Blob>, String> {
    let bytes = match (text, base64) {
        (None, None) => return Ok(None),
        (Some(text), None) => text.into_bytes(),
        (None, Some(base64)) => entry::decode("value_base64", &base64)?,
        (Some(_), Some(_)) => {
            return Err("both \"value\" and \"value_base64\" are given".to_owned());
        }
    };
    Ok(Some(Blob(bytes.into())))
}

fn expiry(
    ttl: Option<String>,
    lease: Option<String>,
    caller: &Caller,
) -> Result<Option<Expiry>, Rejection> {
    Ok(match (ttl, lease) {
        (None, None) => None,
        (Some(ttl), None) => Some(Expiry::Ttl(field("ttl", &ttl, parse::ttl)?)),
        (None, Some(lease)) => {
            let lease = field("lease", &lease, tagged_lease)?;
            Some(Expiry::Lease(caller.own_lease(lease)?))
        }
        (Some(_), Some(_)) => return Err("both \"ttl\" and \"lease\" are given".to_owned().into()),
    })
}

fn revision(text: &str) -> Result<Revision, String> {
    let parsed = text.trim().trim_matches('"').parse();
    parsed.map_err(|_| "expected a key's \"modified\" or ETag, such as 0.2.17".to_owned())
}

fn token(text: &str) -> Result<FencingToken, String> {
    let parsed = text.trim().parse();
    parsed.map_err(|_| "expected a fencing token, which is a decimal number".to_owned())
}
