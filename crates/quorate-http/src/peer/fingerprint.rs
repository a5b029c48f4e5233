//! The fingerprint of a request, which ties an idempotency key to that request.
//!
//! The fingerprint covers the request and not its command, because a command has random lease ids
//! and depends on what a peer exposes. It leaves out what a retry may change: timeouts, waits, the
//! credentials, the lowest open number, and the spelling of the path and of JSON.
//!
//! A retry may reach a peer of another release, so the fingerprint of a request must never change.

use axum::http::Method;
use percent_encoding::percent_decode_str;
use quorate_state::unstable::guard::{Fingerprint, fingerprint};
use serde_json::Value;

use crate::base::{
    fields::{Field, Fields},
    params::Params,
};

fn push(bytes: &mut Vec<u8>, tag: u8, part: &[u8]) {
    bytes.push(tag);
    bytes.extend((part.len() as u64).to_le_bytes());
    bytes.extend(part);
}

/// Returns the fingerprint of everything but the body.
pub(crate) fn of_head(
    method: &Method,
    path: &str,
    params: &Params,
    fields: &Fields<'_>,
) -> Fingerprint {
    let mut bytes = Vec::with_capacity(256);
    push(&mut bytes, b'm', method.as_str().as_bytes());
    if path.contains('%') {
        push(&mut bytes, b'p', &Vec::from_iter(percent_decode_str(path)));
    } else {
        push(&mut bytes, b'p', path.as_bytes());
    }
    let is_covered = |(name, _): &(&[u8], _)| !matches!(*name, b"timeout_ms" | b"wait");
    let mut pairs = Vec::from_iter(params.pairs().filter(is_covered));
    pairs.sort_unstable();
    for (name, value) in pairs {
        push(&mut bytes, b'k', name);
        push(&mut bytes, b'v', value);
    }
    for (tag, field) in (0..).zip([Field::IfMatch, Field::IfNoneMatch, Field::Nonce]) {
        for value in fields.all(field) {
            push(&mut bytes, tag, value);
        }
    }
    fingerprint(&bytes)
}

/// Extends `head` by a body of bytes.
pub(crate) fn with_bytes(head: Fingerprint, body: &[u8]) -> Fingerprint {
    fingerprint([head, fingerprint(body)].as_flattened())
}

/// Extends `head` by a JSON body, without the argument `wait`.
pub(crate) fn with_json(head: Fingerprint, body: &[u8]) -> Fingerprint {
    let Ok(mut value) = serde_json::from_slice::<Value>(body) else {
        return with_bytes(head, body);
    };
    if let Some(arguments) = value.as_object_mut() {
        arguments.remove("wait");
    }
    let mut bytes = Vec::with_capacity(2 * body.len());
    push_json(&mut bytes, &value);
    with_bytes(head, &bytes)
}

/// The library's text is not used, because its spelling of numbers may change. The parser limits
/// the depth of the recursion.
fn push_json(bytes: &mut Vec<u8>, value: &Value) {
    match value {
        Value::Null => bytes.push(b'n'),
        Value::Bool(it) => push(bytes, b'b', &[u8::from(*it)]),
        Value::Number(it) => match it.as_i128() {
            Some(it) => push(bytes, b'i', &it.to_le_bytes()),
            None => push(bytes, b'f', &it.as_f64().unwrap_or_default().to_le_bytes()),
        },
        Value::String(it) => push(bytes, b's', it.as_bytes()),
        Value::Array(items) => {
            bytes.push(b'[');
            items.iter().for_each(|it| push_json(bytes, it));
            bytes.push(b']');
        }
        Value::Object(fields) => {
            let mut fields = Vec::from_iter(fields);
            fields.sort_unstable_by_key(|(name, _)| *name);
            bytes.push(b'{');
            for (name, value) in fields {
                push(bytes, b's', name.as_bytes());
                push_json(bytes, value);
            }
            bytes.push(b'}');
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(uri: &str, nonce: &str, json: &str) -> u64 {
        let uri: axum::http::Uri = uri.parse().unwrap();
        let fields = Fields(vec![(Field::Nonce, nonce.as_bytes())]);
        let head = of_head(&Method::POST, uri.path(), &Params::unchecked(&uri), &fields);
        u64::from_be_bytes(with_json(head, json.as_bytes()))
    }

    #[test]
    fn a_fingerprint_is_frozen_and_ignores_only_what_a_retry_may_change() {
        let json = r#"{"a":[1,-2,0.5,"x",null],"b":{"wait":true}}"#;
        let first = of("/v1/a?x=1&y=2", "7", json);
        assert_eq!(first, 3_473_679_198_410_453_925);
        let respelled = r#"{"wait":"3s", "b":{"wait":true}, "a":[1, -2, 5e-1, "\u0078", null]}"#;
        assert_eq!(of("/v1/%61?y=2&timeout_ms=9&x=1", "7", respelled), first);
        for other in [
            of("/v1/b?x=1&y=2", "7", json),
            of("/v1/a?x=2&y=1", "7", json),
            of("/v1/a?x=1&y=2", "8", json),
            of("/v1/a?x=1&y=2", "7", &json.replace("true", "false")),
        ] {
            assert_ne!(other, first);
        }
    }
}
