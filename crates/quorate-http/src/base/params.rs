//! Parsing of a request's key and query parameters.
//!
//! Unknown parameters are refused: `?consistancy=local` must not silently mean something else.

use std::{ops::Range, sync::OnceLock, time::Duration};

use axum::http::{StatusCode, Uri};
use percent_encoding::percent_decode_str;
use quorate_api::{
    batch::split,
    escaped_path,
    limits::{LONGEST_TIMEOUT, PAGE_ITEMS_DEFAULT, TIMEOUT},
};

use crate::base::{error::ApiError, limits::PAGE_ITEMS, parse};

/// The parameters of a request, decoded, each at most once.
#[derive(Default, Debug)]
pub(crate) struct Params {
    decoded: Vec<u8>,
    /// The places of each name and its value in `decoded`.
    pairs: Vec<[Range<usize>; 2]>,
    /// The operations of a batch share their parameters, and each asks for this.
    timeout: OnceLock<Duration>,
}

impl Params {
    /// Parses the parameters of `uri`, and [checks](Self::check) them.
    pub(crate) fn of(uri: &Uri, known: &[&str]) -> Result<Self, ApiError> {
        let params = Self::unchecked(uri);
        params.check(known)?;
        Ok(params)
    }

    /// Refuses a duplicate, and any name that is not in `known`.
    pub(crate) fn check(&self, known: &[&str]) -> Result<(), ApiError> {
        for (index, (name, _)) in self.pairs().enumerate() {
            if !known.iter().any(|known| known.as_bytes() == name) {
                let name = String::from_utf8_lossy(name);
                return Err(ApiError::malformed(
                    format!("unknown parameter {name:?}"),
                    match known {
                        [] => "this route accepts no parameters".to_owned(),
                        _ => format!("this route accepts: {}", known.join(", ")),
                    },
                ));
            }
            if self.pairs().take(index).any(|(seen, _)| seen == name) {
                let name = String::from_utf8_lossy(name);
                return Err(ApiError::malformed(
                    format!("the parameter {name:?} is given twice"),
                    "give it once",
                ));
            }
        }
        Ok(())
    }

    /// Parses the parameters of `uri` for a check that precedes the handler's [`Self::of`].
    pub(crate) fn unchecked(uri: &Uri) -> Self {
        Self::of_query(uri.query().unwrap_or_default())
    }

    /// As [`Self::unchecked`], for the text after the question mark.
    pub(crate) fn of_query(mut query: &str) -> Self {
        let (mut decoded, mut pairs) = (Vec::with_capacity(query.len()), Vec::new());
        while !query.is_empty() {
            let (part, rest) = split(query, b'&').unwrap_or((query, ""));
            if !part.is_empty() {
                let (name, value) = split(part, b'=').unwrap_or((part, ""));
                pairs.push([decode(name, &mut decoded), decode(value, &mut decoded)]);
            }
            query = rest;
        }
        Self {
            decoded,
            pairs,
            timeout: OnceLock::new(),
        }
    }

    /// Iterates over the names and values.
    pub(crate) fn pairs(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        let pairs = self.pairs.iter();
        pairs.map(|[name, value]| (&self.decoded[name.clone()], &self.decoded[value.clone()]))
    }

    /// Returns the bytes of a parameter.
    pub(crate) fn bytes(&self, name: &str) -> Option<&[u8]> {
        let found = self.pairs().find(|(known, _)| *known == name.as_bytes());
        found.map(|(_, value)| value)
    }

    /// Returns the bytes of a parameter, treating an empty one as absent.
    pub(crate) fn non_empty(&self, name: &str) -> Option<&[u8]> {
        self.bytes(name).filter(|value| !value.is_empty())
    }

    /// Returns a boolean parameter. Its bare name means true.
    pub(crate) fn flag(&self, name: &str) -> Result<bool, ApiError> {
        self.text(name).map_or(Ok(false), |text| {
            parse::flag(&text).map_err(|_| {
                ApiError::malformed(
                    format!("{name}={text:?} is neither true nor false"),
                    format!("use {name}=true, or leave it out"),
                )
            })
        })
    }

    pub(crate) fn text(&self, name: &str) -> Option<String> {
        let bytes = self.bytes(name)?;
        Some(String::from_utf8_lossy(bytes).into_owned())
    }

    /// Returns how long the operation may take.
    pub(crate) fn timeout(&self) -> Result<Duration, ApiError> {
        if let Some(timeout) = self.timeout.get() {
            return Ok(*timeout);
        }
        let Some(text) = self.bytes("timeout_ms").map(String::from_utf8_lossy) else {
            return Ok(TIMEOUT);
        };
        let most = LONGEST_TIMEOUT.as_millis();
        // Every client sends a bare number, which needs no parser of units.
        let number = text.parse().map(Duration::from_millis);
        match number.or_else(|_| parse::duration_in(&text, "ms")) {
            Ok(time) if (1..=most).contains(&time.as_millis()) => {
                Ok(*self.timeout.get_or_init(|| time))
            }
            _ => Err(ApiError::malformed(
                format!("timeout_ms={text:?} is not a valid timeout"),
                format!("use a number from 1 to {most}, such as timeout_ms=5000"),
            )),
        }
    }

    /// Returns a parameter as `parse` reads it. The parser's error says what it expected.
    pub(crate) fn parsed<T>(
        &self,
        name: &str,
        parse: impl Fn(&str) -> Result<T, String>,
    ) -> Result<Option<T>, ApiError> {
        let parse = |text: String| {
            parse(&text).map_err(|why| {
                let message = format!("{name}={text:?} is invalid: {why}");
                ApiError::malformed(message, "correct the parameter; nothing was changed")
            })
        };
        self.text(name).map(parse).transpose()
    }

    /// Returns how long a long poll may last.
    pub(crate) fn wait(&self) -> Result<Option<Duration>, ApiError> {
        self.parsed("wait", |text| match parse::seconds(text)? {
            wait if wait <= LONGEST_TIMEOUT => Ok(wait),
            _ => Err(format!("the limit is {}s", LONGEST_TIMEOUT.as_secs())),
        })
    }

    /// Returns the most items of a page.
    pub(crate) fn limit(&self) -> Result<usize, ApiError> {
        let Some(text) = self.non_empty("limit").map(String::from_utf8_lossy) else {
            return Ok(PAGE_ITEMS_DEFAULT);
        };
        match text.parse() {
            Ok(limit @ 1..=PAGE_ITEMS) => Ok(limit),
            _ => Err(ApiError::malformed(
                format!("limit={text:?} is not a number from 1 to {PAGE_ITEMS}"),
                "ask for a smaller page, and pass its `next` as `start` for the following one",
            )),
        }
    }
}

/// Returns the error for a cursor whose changes or history are no longer available.
pub(crate) fn gone(message: impl Into<String>, hint: impl Into<String>) -> ApiError {
    ApiError::new(StatusCode::GONE, "gone", message, hint)
}

/// Gives an escaped path its usual form, so that rights, routes and fingerprints see only that.
pub(crate) fn unescape(uri: &mut Uri) {
    let target = uri.path_and_query().map_or("", |target| target.as_str());
    if let Some(Ok(target)) = escaped_path::unescape(target).map(TryInto::try_into) {
        let mut parts = uri.clone().into_parts();
        parts.path_and_query = Some(target);
        if let Ok(usual) = Uri::from_parts(parts) {
            *uri = usual;
        }
    }
}

/// Returns the key in the path: what stands between `/v1/kv/` and `tail`, percent-decoded.
pub(crate) fn key(uri: &Uri, tail: &str) -> Result<Vec<u8>, ApiError> {
    path_part(uri, "/v1/kv/", tail)
}

/// Returns the part of the path between `head` and `tail`, percent-decoded.
pub(crate) fn path_part(uri: &Uri, head: &str, tail: &str) -> Result<Vec<u8>, ApiError> {
    let path = uri.path().strip_prefix(head).unwrap_or_default();
    decode_part(path.strip_suffix(tail).unwrap_or(path))
}

/// Percent-decodes a key or a name in a path.
pub(crate) fn decode_part(path: &str) -> Result<Vec<u8>, ApiError> {
    if !path.is_empty() && !path.as_bytes().contains(&b'%') {
        return Ok(path.into());
    }
    let bad_escape = path.split('%').skip(1).any(|rest| {
        let digits = rest.as_bytes().get(..2);
        !digits.is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit))
    });
    if path.is_empty() || bad_escape {
        return Err(ApiError::malformed(
            if path.is_empty() {
                "the key in the path is empty"
            } else {
                "the path has an invalid percent-encoding"
            },
            "write %25 for %, %3F for ? and %20 for a space",
        ));
    }
    Ok(percent_decode_str(path).collect())
}

/// Appends a parameter, in which `+` is a space and `%2B` is a plus sign. Returns its place.
fn decode(text: &str, output: &mut Vec<u8>) -> Range<usize> {
    let start = output.len();
    if text.bytes().any(|byte| matches!(byte, b'%' | b'+')) {
        output.extend(percent_decode_str(&text.replace('+', " ")));
    } else {
        output.extend_from_slice(text.as_bytes());
    }
    start..output.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_any_bytes() {
        let key = |path: &str, tail| key(&path.parse().unwrap(), tail).ok();
        assert_eq!(key("/v1/kv/a%2Fb%20c%ff", ""), Some(b"a/b c\xff".to_vec()));
        assert_eq!(key("/v1/kv/cas/cas", "/cas"), Some(b"cas".to_vec()));
        assert_eq!(key("/v1/kv/a//b/cas", "/cas"), Some(b"a//b".to_vec()));
        assert_eq!(key("/v1/kv/%00", ""), Some(vec![0]));
        for broken in [
            "/v1/kv/",
            "/v1/kv/%",
            "/v1/kv/%2",
            "/v1/kv/%zz",
            "/v1/kv/a%2gb",
        ] {
            assert_eq!(key(broken, ""), None, "{broken}");
        }
    }

    #[test]
    fn parameters_are_known_decoded_and_given_once() {
        let of = |query: &str| Params::of(&format!("/x?{query}").parse().unwrap(), &["a", "b"]);
        assert_eq!(
            of("a=1+%2B%ff&b=").unwrap().bytes("a"),
            Some(&b"1 +\xff"[..])
        );
        assert_eq!(of("b").unwrap().bytes("b"), Some(&b""[..]));
        assert_eq!(of("").unwrap().bytes("a"), None);
        assert!(of("c=1").is_err());
        assert!(of("a=1&a=1").is_err());
    }
}
