//! `GET /ui`: the dashboard's page and assets, which `ui/` builds and this crate embeds.
//!
//! The bundles are committed, so that `cargo install` needs no Node. The dashboard polls the public
//! HTTP API: a push feed would add state to the peer for each viewer, and polling also detects a
//! dead peer.

use axum::{
    Router,
    http::header,
    response::{IntoResponse as _, Redirect, Response},
    routing::get,
};

use crate::base::response::method;

const PAGE: &str = include_str!("../../assets/index.html");
const SCRIPT: &str = include_str!("../../assets/app.js");
const STYLE: &str = include_str!("../../assets/app.css");

const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; \
    img-src data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

/// What the page must know before its first request.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum Mode {
    /// The server has no token.
    Open,
    /// The page must ask for the token.
    Token,
    /// The page controls the peers of `quorate demo --ui`.
    Playground,
}

/// Returns true for the paths that hold no data, and so need no token.
pub(crate) fn is_page(path: &str) -> bool {
    matches!(path, "/ui" | "/ui/" | "/ui/app.js" | "/ui/app.css")
}

/// Returns the routes of the page and its assets.
pub fn routes<S: Clone + Send + Sync + 'static>(mode: Mode) -> Router<S> {
    routes_with(move || mode)
}

/// As [`routes`], but asks for the mode at each request, because the first token changes it.
pub(crate) fn routes_with<S: Clone + Send + Sync + 'static>(
    mode: impl Fn() -> Mode + Clone + Send + Sync + 'static,
) -> Router<S> {
    let page = move || async move {
        let mode = match mode() {
            Mode::Open => "open",
            Mode::Token => "token",
            Mode::Playground => "playground",
        };
        asset("text/html", PAGE.replace("{{mode}}", mode))
    };
    let script = || async { asset("text/javascript", SCRIPT) };
    let style = || async { asset("text/css", STYLE) };
    // The page's URLs are relative, so that it works under a proxy's prefix.
    let redirect = || async { Redirect::permanent("../ui") };
    Router::new()
        .route("/ui", get(page).fallback(method("GET")))
        .route("/ui/", get(redirect).fallback(method("GET")))
        .route("/ui/app.js", get(script).fallback(method("GET")))
        .route("/ui/app.css", get(style).fallback(method("GET")))
}

fn asset(kind: &str, body: impl Into<axum::body::Body>) -> Response {
    let kind = format!("{kind}; charset=utf-8");
    let headers = [
        (header::CONTENT_TYPE, kind.as_str()),
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::REFERRER_POLICY, "no-referrer"),
    ];
    (headers, body.into()).into_response()
}
