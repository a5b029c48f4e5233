//! What a peer serves to browsers.

use std::time::SystemTime;

use quorate_http::{Builder, Listener, Server};

use super::{
    accounts::Accounts,
    limits,
    peers::PEERS,
    rules::{MESSAGES, MUTED, ROOMS},
};

pub(super) fn builder() -> Builder {
    Server::builder()
        .expose(ROOMS)
        .expose(MESSAGES)
        .expose(MUTED)
        .expose(PEERS)
        // A page may come from a peer that joins later.
        .allow_origin("*")
        .max_token_writes(limits::WRITES_PER_MINUTE)
}

pub(super) fn with_page(listener: Listener, accounts: Accounts) -> Listener {
    let script = "text/javascript";
    listener
        .with_file("/", "text/html", include_str!("../assets/index.html"))
        .with_file("/main.css", "text/css", include_str!("../assets/main.css"))
        .with_file("/main.js", script, include_str!("../assets/main.js"))
        .with_file("/worker.js", script, include_str!("../assets/worker.js"))
        .with_public_route("/sign-in", move |visitor, address| {
            let accounts = accounts.clone();
            async move {
                let token = accounts.sign_in(&visitor, address, SystemTime::now()).await;
                token.map_err(|error| error.to_string())
            }
        })
}
