//! A spelling of paths that no reverse proxy rewrites.
//!
//! A proxy may decode a path, merge its slashes, resolve its dot segments, and refuse a zero byte.
//! A key in a path would then differ from the same key in a batch or a transaction. The escaped
//! form has `~` in place of `%`, which leaves the proxy nothing to decode:
//!
//! ```text
//! /v1/kv/a%2F%2Fb~?ttl=1s      /v1/escaped/kv/a~2F~2Fb~7E?ttl=1s
//! ```
//!
//! Releases up to 0.1.4 answer 404, so clients use this form only for the paths that need it.

/// Replaces `/v1/`.
pub const PREFIX: &str = "/v1/escaped/";

/// A path without a key, which gets 400 from a peer that has the escaped form.
pub const PROBE: &str = "/v1/escaped/kv/";

/// The routes whose key or name may have several segments.
const WILDCARDS: [&str; 3] = ["kv", "locks", "elections"];

/// The routes whose name must be one segment.
const NAMED: [&str; 2] = ["collections", "procedures"];

/// Control characters, and the characters that end, change or break a path if a proxy forwards
/// them decoded.
const FRAGILE_BYTES: [&str; 13] = [
    "%0", "%1", "%20", "%22", "%23", "%25", "%3B", "%3C", "%3E", "%3F", "%5C", "%60", "%7F",
];

/// Returns the escaped form of a path and its query, if a proxy could change the path's meaning.
pub fn escape(target: &str) -> Option<String> {
    let (route, rest, query) = split(target.strip_prefix("/v1/")?)?;
    if !rest.contains('%') {
        return None;
    }
    let upper = rest.to_ascii_uppercase();
    let decoded = upper.replace("%2F", "/").replace("%2E", ".");
    let is_fragile = decoded
        .split('/')
        .any(|part| matches!(part, "" | "." | ".."))
        || FRAGILE_BYTES.iter().any(|byte| upper.contains(byte))
        || (NAMED.contains(&route) && upper.contains("%2F"));
    is_fragile.then(|| {
        let rest = rest.replace('~', "%7E").replace('%', "~");
        format!("{PREFIX}{route}/{rest}{query}")
    })
}

/// Returns the usual form of an escaped path and its query.
pub fn unescape(target: &str) -> Option<String> {
    let (route, rest, query) = split(target.strip_prefix(PREFIX)?)?;
    // Some proxies encode the tilde.
    let rest = rest
        .replace("%7E", "~")
        .replace("%7e", "~")
        .replace('~', "%");
    Some(format!("/v1/{route}/{rest}{query}"))
}

/// Splits off the route and the query. Other routes have no escaped form, because that would get
/// around a proxy that blocks them.
fn split(target: &str) -> Option<(&str, &str, &str)> {
    let (path, query) = target.split_at(target.find('?').unwrap_or(target.len()));
    let (route, rest) = path.split_once('/')?;
    (WILDCARDS.contains(&route) || NAMED.contains(&route)).then_some((route, rest, query))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_fragile_paths_are_escaped_and_the_query_stays() {
        for plain in [
            "/v1/kv/a%2Fb%3Ac.?x=%00",
            "/v1/kv/%C3%A4",
            "/v1/access/tokens/%00",
        ] {
            assert_eq!(escape(plain), None, "{plain}");
        }
        for fragile in [
            "/v1/kv/a%2F%2Fb/cas?x=%00~",
            "/v1/kv/%2E%2E",
            "/v1/kv/%2fa",
            "/v1/kv/k%23z",
            "/v1/kv/a%2541",
            "/v1/locks/a%2F..%2Fb",
            "/v1/elections/%00",
            "/v1/collections/map/a%2Fb/get",
        ] {
            assert_eq!(unescape(&escape(fragile).unwrap()).unwrap(), fragile);
        }
        assert_eq!(escape("/v1/kv/~%00").unwrap(), "/v1/escaped/kv/~7E~00");
        assert_eq!(unescape("/v1/escaped/access/tokens"), None);
    }
}
