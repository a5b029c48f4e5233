//! The startup banner: the peer's id, addresses and ticket, on stdout.

use quorate::{Network, Ticket};
use serde_json::json;

use crate::base::{
    outcome::{Code, Failure},
    output::{background, columns},
    words,
};

use super::UpArgs;

/// Prints the peer's id, addresses and ticket, as lines of text or as one JSON object.
pub(super) fn print(
    args: &UpArgs,
    network: &Network,
    ticket: &Ticket,
    http: &str,
    is_closed: bool,
) -> Result<(), Failure> {
    let peer = ticket.peer.to_string();
    let listens: Vec<String> = ticket.addresses.iter().map(ToString::to_string).collect();
    let data = network.recovery();
    let data = data.map(|found| found.path.display().to_string());
    let durability = words::durability(network);
    let text = if args.json {
        let mut object = json!({
            "peer": peer,
            "network": ticket.network,
            "group": args.group,
            "ticket": ticket.to_string(),
            "admission_closed": is_closed,
            "listen": listens,
            "http": http,
            "ui": format!("{http}/ui"),
            "durability": durability,
            "data_dir": data,
        });
        if args.no_ticket {
            object["ticket"].take();
        }
        format!("{object}\n")
    } else {
        let group = format!("{} in network {}", args.group, ticket.network);
        let mut lines = vec![
            ("peer", words::id(&peer, args.full_ids).to_owned()),
            ("group", group),
            ("durability", durability.to_owned()),
            ("listen", listens.join(" ")),
            ("ticket", ticket.to_string()),
            // Not a URL, because scripts take the one URL of these lines as the API's address.
            (
                "dashboard",
                "/ui at the address below, or `quorate ui --open`".to_owned(),
            ),
            ("http", http.to_owned()),
        ];
        if is_closed {
            lines.insert(5, ("admission", format!("closed: {}", words::NO_TICKETS)));
        }
        if let Some(data) = data {
            lines.insert(3, ("data", data));
        }
        lines.retain(|(name, _)| !(args.no_ticket && *name == "ticket"));
        let line = |(name, text): (&str, String)| vec![name.to_owned(), text];
        columns(&lines.into_iter().map(line).collect::<Vec<_>>())
    };
    background::print(text).map_err(|error| {
        Failure::new(
            Code::Failed,
            format!("cannot start a thread: {error}"),
            "raise this user's limit on processes: `ulimit -u`",
        )
    })
}
