//! Peers wired to each other in one thread, and what is on the wire between them.
//!
//! All in one program: linked once, they are built in a fraction of the time.

mod common;

mod clients;
mod closed_groups;
mod elections;
mod entry_points;
mod late_messages;
mod leading;
mod links;
mod log_fetch;
mod long_ways;
mod members;
mod quiescence;
mod rare;
mod three_peers;
mod timeouts;
mod tree;
mod wire;
