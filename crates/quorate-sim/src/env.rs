//! A peer's simulated environment: the network, the disk and the checkpoint store.

pub(crate) mod bandwidth;
pub(crate) mod disk;
pub(crate) mod gate;
pub(crate) mod network;
pub(crate) mod rot;
pub(crate) mod staging;
pub(crate) mod vault;
