//! The chat's server, and what it serves to browsers.

use std::time::{Duration, SystemTime};

use quorate_server::App;

use super::{
    accounts::Accounts,
    limits,
    peers::{self, PEERS},
    rules::{self, MESSAGES, MUTED, ROOMS},
};

pub(super) fn app(moderator_secret: &str) -> App {
    let moderator_hash = blake3::hash(moderator_secret.as_bytes());
    let script = "text/javascript";
    App::new("web-chat")
        .default_option("max-state-bytes", limits::STATE_BYTES)
        .network(|network| network.timeout(Duration::from_secs(15)))
        .on_open(rules::offer)
        .task(peers::stay_listed)
        .expose(ROOMS)
        .expose(MESSAGES)
        .expose(MUTED)
        .expose(PEERS)
        // A page may come from a peer that joins later.
        .http(|http| http.allow_origin("*"))
        .http(|http| http.max_token_writes(limits::WRITES_PER_MINUTE))
        .file("/", "text/html", include_str!("../assets/index.html"))
        .file("/main.css", "text/css", include_str!("../assets/main.css"))
        .file("/main.js", script, include_str!("../assets/main.js"))
        .file("/worker.js", script, include_str!("../assets/worker.js"))
        .public_route("/sign-in", move |server, visitor, address| async move {
            let accounts = Accounts {
                group: server.group().clone(),
                moderator_hash,
            };
            let token = accounts.sign_in(&visitor, address, SystemTime::now()).await;
            token.map_err(|error| error.to_string())
        })
}
