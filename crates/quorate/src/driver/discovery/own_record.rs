//! This peer's files in the rendezvous directory, which the driver changes without waiting.
//!
//! The directory may be on the disk that hangs, and the driver must then still answer requests.

use std::{
    path::PathBuf,
    sync::{Arc, Mutex, Weak},
    time::Duration,
};

use quorate_core::GroupId;
use quorate_env::unstable::Locked as _;
use quorate_net::{
    Address,
    rendezvous::{PeerRecord, Registration, Rendezvous},
};
use tokio::{sync::watch, task::JoinHandle, time::timeout};

use crate::platform::unstable::unblock;

/// The first and the longest delay before a failed write of the record is repeated.
const FIRST_RETRY: Duration = Duration::from_secs(1);
const LONGEST_RETRY: Duration = Duration::from_secs(300);

/// This peer's record. Dropping it removes the record, which blocks.
#[derive(Debug)]
pub(crate) struct OwnRecord {
    pub(super) rendezvous: Rendezvous,
    registration: Arc<Mutex<Registration>>,
    wanted: watch::Sender<PeerRecord>,
    writer: JoinHandle<()>,
}

/// A pending change of a bootstrap guard.
#[derive(Debug)]
pub(in crate::driver) struct GuardWrite {
    registration: Arc<Mutex<Registration>>,
    group: GroupId,
    directory: PathBuf,
    is_needed: bool,
}

impl OwnRecord {
    pub(crate) fn new(
        rendezvous: Rendezvous,
        registration: Registration,
        record: PeerRecord,
    ) -> Self {
        let registration = Arc::new(Mutex::new(registration));
        let (wanted, changes) = watch::channel(record);
        let writer = tokio::spawn(write_changes(Arc::downgrade(&registration), changes));
        Self {
            rendezvous,
            registration,
            wanted,
            writer,
        }
    }

    /// Publishes `addresses` in the background, unless they are the same as before, or none.
    pub(super) fn publish(&self, addresses: Vec<Address>) {
        self.wanted.send_if_modified(|record| {
            let is_same = addresses.len() == record.addresses.len()
                && addresses
                    .iter()
                    .all(|address| record.addresses.contains(address));
            let is_new = !is_same && !addresses.is_empty();
            if is_new {
                record.addresses = addresses;
            }
            is_new
        });
    }

    pub(super) fn guard(&self, group: GroupId, directory: PathBuf, is_needed: bool) -> GuardWrite {
        let registration = Arc::clone(&self.registration);
        GuardWrite {
            registration,
            group,
            directory,
            is_needed,
        }
    }

    /// Removes the record. If a [`GuardWrite`] is pending, the removal follows that write.
    pub(super) async fn withdraw(self) {
        drop(self.wanted);
        // A task that has panicked has ended too.
        self.writer.await.unwrap_or_default();
        let registration = self.registration;
        unblock(move || drop(registration)).await;
    }
}

impl GuardWrite {
    /// Writes or removes the guard. Blocks.
    pub(in crate::driver) fn execute(self) {
        let registration = self.registration.locked();
        let done = if self.is_needed {
            registration.remind(self.group, &self.directory)
        } else {
            registration.forget(self.group, &self.directory)
        };
        if let Err(error) = done {
            tracing::warn!(%error, "cannot update the bootstrap guard of this data directory");
        }
    }
}

async fn write_changes(
    registration: Weak<Mutex<Registration>>,
    mut changes: watch::Receiver<PeerRecord>,
) {
    while changes.changed().await.is_ok() {
        let mut delay = FIRST_RETRY;
        while let Some(registration) = registration.upgrade() {
            let record = changes.borrow_and_update().clone();
            let Err(error) = unblock(move || registration.locked().update(&record)).await else {
                break;
            };
            tracing::warn!(target: "quorate::net", %error, "cannot publish the new address");
            if let Ok(Err(_)) = timeout(delay, changes.changed()).await {
                return;
            }
            delay = (delay * 2).min(LONGEST_RETRY);
        }
    }
}
