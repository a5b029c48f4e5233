//! The mesh: a catalog of peers, streams and functions, for peers that need no common group.
//!
//! A peer joins with [`Network::mesh`](crate::Network::mesh). The mesh shares the network's
//! endpoint and discovery sources, but has its own connections and tasks, so it cannot delay a
//! group. A peer that does not join spends nothing on it.

pub use quorate_mesh::*;

pub use crate::api::network::MeshBuilder;
