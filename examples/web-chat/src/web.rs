//! The chat's server, and what it serves to browsers.

use std::time::Duration;

use quorate_server::App;
use schemars::schema_for;

use super::{
    accounts, limits,
    rules::{self, MESSAGES, MUTED, POST, Post, ROOMS},
};

pub(super) fn app(moderator_secret: &str) -> App {
    App::new("web-chat")
        .default_option("max-state-bytes", limits::STATE_BYTES)
        .network(|network| network.timeout(Duration::from_secs(15)))
        .on_open(rules::offer)
        .describe(POST, schema_for!(Post), schema_for!(()))
        .expose(ROOMS)
        .expose(MESSAGES)
        .expose(MUTED)
        .sign_in(accounts::sign_in(blake3::hash(moderator_secret.as_bytes())))
        .http(|http| http.max_token_writes(limits::WRITES_PER_MINUTE))
        .site_file("index.html", include_str!("../assets/index.html"))
        .site_file("main.css", include_str!("../assets/main.css"))
        .site_file("main.js", include_str!("../assets/main.js"))
        .site_file("worker.js", include_str!("../assets/worker.js"))
        // A bookmark of a closed laptop then opens from the browser's cache.
        .site_header("Cache-Control", "max-age=2592000")
}
