//! The state that routes share, and the one path by which they write.

pub(crate) mod backlog;
pub(crate) mod cursors;
pub(crate) mod data_state;
pub(crate) mod event_cache;
pub(crate) mod fingerprint;
pub(crate) mod idle_watches;
pub(crate) mod key_reads;
pub(crate) mod local_peer;
pub(crate) mod page_snapshots;
pub(crate) mod registrations;
pub(crate) mod shared_read;
pub(crate) mod slots;
pub(crate) mod status_text;
pub(crate) mod urls;
pub(crate) mod write_limit;
pub(crate) mod writer;
