//! In-process clusters for tests and demonstrations.
//!
//! Each peer has its own endpoint, driver and state, and talks real QUIC on loopback. Keys are
//! derived from a seed, and each cluster has its own rendezvous directory, so clusters can run in
//! parallel. [`Cluster::memory`] uses no sockets or files, and is faster.
//!
//! A typical test starts a cluster, passes its handles to the application, injects faults and waits
//! for conditions:
//!
//! ```
//! use quorate::{prelude::*, testing::Cluster};
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! // In a test of yours: #[tokio::test] async fn orders_survive_the_leader() { ...
//! let mut cluster = Cluster::local(3).await?;
//! let (leader, _) = cluster.leader().await?;
//! let follower = (leader + 1) % 3;
//!
//! let orders = cluster.peer(follower).group.map::<u64, String>("orders");
//! orders.insert(1, "tea".to_owned()).await?;
//!
//! // The leader is cut off from the others, who go on without it.
//! let rest: Vec<usize> = (0..3).filter(|i| *i != leader).collect();
//! cluster.partition(&[&[leader], &rest]);
//! let (next, _) = cluster.leader_among(&rest).await?;
//! assert_ne!(next, leader);
//! orders.insert(2, "coffee".to_owned()).await?;
//!
//! // Once the network is whole again, all hold the same.
//! cluster.heal();
//! cluster.converged().await?;
//! let orders = cluster.peer(leader).group.map::<u64, String>("orders");
//! assert_eq!(orders.get(&2, Read::Linearizable).await?.as_deref(), Some("coffee"));
//! cluster.close().await;
//! # Ok(())
//! # }
//! ```
//!
//! | Fault | Start | End |
//! |---|---|---|
//! | Crash | [`Cluster::kill`] | [`Cluster::restart`] |
//! | Hang | [`Cluster::pause`] | [`Cluster::resume`] |
//! | Network partition | [`Cluster::partition`] | [`Cluster::heal`] |
//!
//! Wait with [`Cluster::leader`], [`Cluster::caught_up`], [`Cluster::applied`],
//! [`Cluster::converged`] or [`crate::When`]. None of them has a timeout, so wrap them in one.

mod cluster;
mod directory;

pub use cluster::{Cluster, ClusterBuilder, ClusterError, ClusterPeer};
