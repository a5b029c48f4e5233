//! A group's name on the LAN, for `quorate-server`.

use std::net::SocketAddr;

use super::group::Group;

/// Answers for `name` with the address of the server at `http`, and never returns. Without the
/// feature `mdns`, returns at once.
#[cfg_attr(not(feature = "mdns"), expect(unused_variables))]
pub async fn answer_for_name(group: Group<()>, name: String, http: SocketAddr) {
    #[cfg(feature = "mdns")]
    {
        use quorate_net::unstable::{LanName, NameState};

        // The name belongs to the HTTP server, whose events every server logs.
        const LOG: &str = "quorate::http";

        // A link has one port, so a member with another port must not answer beside the others.
        let owner = format!("{} {}", group.id(), http.port());
        let mut responder = LanName::new(name.clone(), owner.as_bytes(), http.ip());
        let is_healthy = || group.status().stall().is_none();
        loop {
            match responder.next(is_healthy).await {
                NameState::Held => tracing::info!(target: LOG, "answering for {name}"),
                NameState::Taken => tracing::warn!(
                    target: LOG,
                    "{name} belongs to another group or host, or to members with another port \
                     than {}: this peer waits for the name; choose another with --lan-name",
                    http.port()
                ),
                NameState::NoInterface => tracing::warn!(
                    target: LOG,
                    "cannot answer for {name}: connect this machine to the LAN of {http}"
                ),
            }
        }
    }
}
