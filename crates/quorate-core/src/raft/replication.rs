//! Log replication (Raft, sections 5.3 and 7): AppendEntries, commit and InstallSnapshot.

pub(crate) mod append_entries;
pub(crate) mod commit;
pub(crate) mod delegate;
pub(crate) mod follower;
pub(crate) mod heartbeat;
pub(crate) mod inflights;
pub(crate) mod install_snapshot;
pub(crate) mod leader;
pub(crate) mod progress;
