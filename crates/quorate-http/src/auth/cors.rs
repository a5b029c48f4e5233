//! Cross-origin resource sharing (CORS) for the origins that the operator has listed.

use axum::{
    extract::Request,
    http::{HeaderMap, HeaderValue, Method, StatusCode, Uri, header},
    response::{IntoResponse as _, Response},
};

/// Stands for every origin. Only a server with a token accepts it.
pub(crate) const ANY: &str = "*";

/// Returns an origin as browsers send it: in lower case, without a default port or a final slash.
///
/// # Errors
/// A sentence that says what was expected.
pub fn origin(text: &str) -> Result<String, String> {
    let text = text.trim().to_ascii_lowercase();
    let origin = text.strip_suffix('/').unwrap_or(&text);
    let is_valid = origin.parse::<Uri>().is_ok_and(|uri| {
        let parts = uri.scheme_str().zip(uri.authority());
        parts.is_some_and(|(scheme, authority)| format!("{scheme}://{authority}") == origin)
    });
    if !is_valid || origin.contains(['*', '@', ',']) {
        return Err(
            "expected one SCHEME://HOST[:PORT] without wildcards, such as http://localhost:5173"
                .to_owned(),
        );
    }
    let default_port = if origin.starts_with("https:") {
        ":443"
    } else {
        ":80"
    };
    Ok(origin
        .strip_suffix(default_port)
        .unwrap_or(origin)
        .to_owned())
}

/// Returns the request's origin if it is one of `allowed`.
pub(crate) fn allowed<'a>(allowed: &[String], headers: &'a HeaderMap) -> Option<&'a HeaderValue> {
    if allowed.is_empty() {
        return None;
    }
    let mut origins = headers.get_all(header::ORIGIN).iter();
    let origin = origins.next().filter(|_| origins.next().is_none())?;
    let covers = |listed: &String| listed == origin || listed == ANY;
    allowed.iter().any(covers).then_some(origin)
}

/// Answers a preflight request, which never has a token.
pub(crate) fn preflight(request: &Request) -> Option<Response> {
    let headers = [
        (
            header::ACCESS_CONTROL_ALLOW_METHODS,
            "GET, PUT, POST, DELETE",
        ),
        (
            header::ACCESS_CONTROL_ALLOW_HEADERS,
            "Authorization, Content-Type, If-Match, If-None-Match, Last-Event-ID, Quorate-Events, \
             Quorate-Nonce, Quorate-Request",
        ),
        (header::ACCESS_CONTROL_MAX_AGE, "600"),
    ];
    (request.method() == Method::OPTIONS).then(|| (StatusCode::NO_CONTENT, headers).into_response())
}

/// Lets pages of `origin` read the response. A response that caches may store has `Vary`.
pub(crate) fn share(response: &mut Response, origin: HeaderValue) {
    let headers = response.headers_mut();
    headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
    headers.insert(
        header::ACCESS_CONTROL_EXPOSE_HEADERS,
        HeaderValue::from_static("*"),
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_origin_is_read_as_people_type_it_and_is_never_a_pattern() {
        assert_eq!(
            origin(" HTTPS://App.example:443/").unwrap(),
            "https://app.example"
        );
        assert_eq!(origin("http://[::1]:5173").unwrap(), "http://[::1]:5173");
        for text in [
            "*",
            "null",
            "",
            "app.example",
            "https://*.example",
            "http://a/ui",
            "http://a?b",
        ] {
            assert!(origin(text).is_err(), "{text}");
        }
    }
}
