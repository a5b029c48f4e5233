//! Recovery from history: from a backup, from peers, across crashes, and into the live feed.

mod application;
mod from_backup;
mod from_peers;
mod saves;
mod simulated_time;
mod stored_log;
