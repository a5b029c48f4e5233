//! Conversions between a grant and its JSON.

use data_encoding::BASE64;
use quorate::{access::Grant, unstable::procedure};
use quorate_api::wire::{self, Right};

use crate::base::error::ApiError;

/// Returns the JSON form of all grants but `Monitor` and `Call`, which have fields of their own.
pub(super) fn grants_json(grants: &[Grant]) -> Vec<wire::Grant> {
    let grants = grants
        .iter()
        .filter(|grant| !matches!(grant, Grant::Monitor | Grant::Call { .. }));
    grants.map(grant_json).collect()
}

pub(super) fn call_prefixes(grants: &[Grant]) -> Vec<String> {
    let prefix = |grant: &Grant| match grant {
        Grant::Call { prefix } => Some(prefix.clone()),
        _ => None,
    };
    grants.iter().filter_map(prefix).collect()
}

/// Refuses a prefix that would allow nothing, such as `chat.*`.
pub(super) fn parse_call(prefix: String) -> Result<Grant, ApiError> {
    if prefix.is_empty() || procedure::is_name(&prefix) {
        return Ok(Grant::Call { prefix });
    }
    Err(ApiError::malformed(
        format!("invalid grant: no procedure's name can start with {prefix:?}"),
        "give the start of the names without a wildcard; an empty prefix allows all",
    ))
}

fn grant_json(grant: &Grant) -> wire::Grant {
    let (right, collection, prefix) = match grant {
        Grant::Read { collection, prefix } => (Right::Read, Some(collection), Some(&prefix[..])),
        Grant::Write { collection, prefix } => (Right::Write, Some(collection), Some(&prefix[..])),
        Grant::Lock { prefix } => (Right::Lock, None, Some(prefix.as_bytes())),
        // An audit of the list must not underestimate a grant that this crate does not know.
        _ => (Right::Admin, None, None),
    };
    let text = prefix.and_then(|it| str::from_utf8(it).ok());
    let binary = prefix.filter(|_| text.is_none());
    wire::Grant {
        right,
        collection: collection.cloned(),
        prefix: text.map(str::to_owned),
        prefix_base64: binary.map(|it| BASE64.encode(it)),
    }
}

/// Refuses a field that the right would ignore, because the grant would be wider than it looks.
pub(super) fn parse(grant: wire::Grant) -> Result<Grant, ApiError> {
    let invalid = |why: &str| {
        let hint = concat!(
            r#"a grant is {"right":"read","collection":"kv","prefix":"a/"}, the same with "#,
            r#""write", {"right":"lock","prefix":"a/"} or {"right":"admin"}"#,
        );
        ApiError::malformed(format!("invalid grant: {why}"), hint)
    };
    let prefix = match (&grant.prefix, &grant.prefix_base64) {
        (text, None) => Ok(text.clone().unwrap_or_default().into_bytes()),
        (None, Some(encoded)) => {
            let decoded = BASE64.decode(encoded.as_bytes());
            decoded.map_err(|_| invalid("prefix_base64 is not base64"))
        }
        (Some(_), Some(_)) => Err(invalid("it has both prefix and prefix_base64")),
    }?;
    match (grant.right, grant.collection) {
        (Right::Read, Some(collection)) => Ok(Grant::Read { collection, prefix }),
        (Right::Write, Some(collection)) => Ok(Grant::Write { collection, prefix }),
        (Right::Read | Right::Write, None) => Err(invalid("read and write need a collection")),
        (Right::Lock, None) => String::from_utf8(prefix)
            .map(|prefix| Grant::Lock { prefix })
            .map_err(|_| invalid("the prefix of a lock must be UTF-8")),
        (Right::Lock, Some(_)) => Err(invalid("lock takes no collection")),
        (Right::Admin, None) if prefix.is_empty() => Ok(Grant::Admin),
        (Right::Admin, _) => Err(invalid("admin takes no collection and no prefix")),
    }
}
