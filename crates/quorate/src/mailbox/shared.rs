//! The state that all handles of one network share with its driver.

use std::{
    path::{Path, PathBuf},
    sync::{Arc, OnceLock, atomic::AtomicBool},
    time::Duration,
};

use quorate_core::{NetworkId, PeerId};
use tokio::sync::Semaphore;

use super::queue::Mailbox;
use crate::{base::clock::Clock, model::metrics::Meters};

/// What all handles of one network share with its driver.
#[derive(Debug)]
pub(crate) struct Shared {
    /// The way to the driver.
    pub(crate) mailbox: Mailbox,
    /// The driver's clocks.
    pub(crate) clock: Clock,
    /// What is counted here.
    pub(crate) meters: Arc<Meters>,
    /// This peer.
    pub(crate) peer: PeerId,
    /// The network.
    pub(crate) network: NetworkId,
    /// Its name.
    pub(crate) name: String,
    /// Whether this peer meets others in a rendezvous directory.
    pub(crate) meets: bool,
    /// Whether it was given a ticket: then it joins groups unless it is said otherwise.
    pub(crate) invited: bool,
    /// How long an operation waits unless it is told otherwise.
    pub(crate) timeout: Duration,
    /// Where its checkpoints are, if its log is on a disk, so that it comes back as itself.
    pub(crate) disk: Option<PathBuf>,
    /// Whether an earlier life of its directory has ended, so that this one founds nothing.
    pub(crate) succeeds: bool,
    /// Whether its incarnation has ended: it was refused as a copy.
    pub(crate) over: AtomicBool,
    /// Why its endpoint has closed, if that was before its driver had stopped.
    pub(crate) endpoint_failure: OnceLock<String>,
    /// Closed once the driver has done its last.
    pub(crate) finished: Semaphore,
}

impl Shared {
    /// Returns this peer's data directory, if it has one.
    pub(crate) fn data_dir(&self) -> Option<&Path> {
        self.disk.as_deref()?.parent()
    }
}
