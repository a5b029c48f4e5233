//! [`Registration`], which owns a peer's record in the rendezvous directory and restores it.
//!
//! The directory can vanish while peers run. systemd removes `$XDG_RUNTIME_DIR` at the user's last
//! logout although `nohup` processes continue, and old files in `/tmp` are cleaned up. Those peers
//! could then no longer be discovered. The watcher therefore checks the peer's own record first,
//! and recreates it if it is missing. A peer's absence from a recreated directory means nothing,
//! because the other peers restore their records at about the same time.
//!
//! The peer's bootstrap guards are restored with the record, and once more when the record is
//! removed.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    path::Path,
    sync::{Arc, Mutex, MutexGuard},
};

use quorate_core::{GroupId, PeerId};
use tracing::{info, warn};

use super::{BootstrapGuard, Found, PeerRecord, Rendezvous, RendezvousError};
use crate::platform::same_file;

/// A peer's record in the directory. Dropping it removes the record.
#[derive(Debug)]
pub struct Registration {
    own: Arc<Own>,
}

/// The record, shared between its owner and the directory's watcher.
#[derive(Debug)]
pub(super) struct Own {
    rendezvous: Rendezvous,
    pub(super) peer: PeerId,
    /// `None` once the owner is dropped, so that the record is not restored.
    shown: Mutex<Option<Shown>>,
}

#[derive(Debug)]
struct Shown {
    record: PeerRecord,
    /// Holds the record's lock.
    file: File,
    /// The peer's bootstrap guards, by group.
    reminders: BTreeMap<GroupId, BootstrapGuard>,
}

/// The result of [`Own::look`].
#[derive(Debug)]
pub(super) enum Look {
    /// This peer's record was missing, so the absence of others means nothing.
    Restored,
    Skipped,
    Scanned(Vec<Found>),
}

impl Registration {
    pub(super) fn new(
        rendezvous: Rendezvous,
        peer: PeerId,
        record: PeerRecord,
        file: File,
    ) -> Self {
        let reminders = BTreeMap::new();
        let shown = Mutex::new(Some(Shown {
            record,
            file,
            reminders,
        }));
        let own = Own {
            rendezvous,
            peer,
            shown,
        };
        Self { own: Arc::new(own) }
    }

    /// Replaces the record atomically.
    ///
    /// # Errors
    /// The record is too large or cannot be written, and the old one stays. If the old one vanishes
    /// later, the new one is restored in its place.
    pub fn update(&mut self, record: &PeerRecord) -> Result<(), RendezvousError> {
        match &mut *self.own.lock() {
            Some(shown) => {
                shown.record = record.clone();
                self.own.show(shown)
            }
            None => Ok(()),
        }
    }

    /// Writes a [`BootstrapGuard`], which tells the peers of this machine that `directory` holds a
    /// history of `group`. The guard outlives this peer. `directory` must be an absolute path.
    ///
    /// # Errors
    /// The guard cannot be written. The write is retried when the record is restored or removed.
    pub fn remind(&self, group: GroupId, directory: &Path) -> Result<(), RendezvousError> {
        let own = &self.own;
        let mut shown = own.lock();
        let Some(shown) = &mut *shown else {
            return Ok(());
        };
        let guard = own.guard(directory);
        let guarded = own.rendezvous.remind(group, &guard);
        shown.reminders.insert(group, guard);
        guarded
    }

    /// Removes this peer's guard for `group` in `directory`, even if an earlier run wrote it.
    ///
    /// # Errors
    /// The guard cannot be removed.
    pub fn forget(&self, group: GroupId, directory: &Path) -> Result<(), RendezvousError> {
        let own = &self.own;
        if let Some(shown) = &mut *own.lock() {
            shown.reminders.remove(&group);
            own.rendezvous.forget(group, &own.guard(directory))?;
        }
        Ok(())
    }

    pub(super) fn own(&self) -> Arc<Own> {
        Arc::clone(&self.own)
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        let own = &self.own;
        let Some(shown) = own.lock().take() else {
            return;
        };
        own.restore_guards(&shown);
        let Ok(_sweep) = own.rendezvous.sweep_lock() else {
            return;
        };
        let path = own.rendezvous.record_path(own.peer);
        // Another process with the same peer id may have replaced the record.
        if same_file(&path, &shown.file) {
            // If this fails, the record is stale, and the next reader removes it.
            fs::remove_file(&path).unwrap_or_default();
        }
    }
}

impl Own {
    /// Checks this peer's own record, and then reads the others if `scans` is true.
    pub(super) fn look(&self, scans: bool) -> Result<Look, RendezvousError> {
        if self.put_back()? {
            let directory = self.rendezvous.dir.display();
            info!(%directory, "restored this peer's missing rendezvous record");
            return Ok(Look::Restored);
        }
        if !scans {
            return Ok(Look::Skipped);
        }
        self.rendezvous.scan().map(Look::Scanned)
    }

    /// Restores the record, and the directory if necessary. Returns true if the record was missing.
    fn put_back(&self) -> Result<bool, RendezvousError> {
        let mut shown = self.lock();
        let path = self.rendezvous.record_path(self.peer);
        match &mut *shown {
            Some(shown) if !same_file(&path, &shown.file) => {
                self.rendezvous.make()?;
                self.show(shown)?;
                self.restore_guards(shown);
                Ok(true)
            }
            _ => Ok(false),
        }
    }

    fn guard(&self, directory: &Path) -> BootstrapGuard {
        BootstrapGuard {
            peer: self.peer,
            directory: directory.to_owned(),
        }
    }

    /// Restores missing guards, because some systems clean up old files.
    fn restore_guards(&self, shown: &Shown) {
        for (group, guard) in &shown.reminders {
            if !self.rendezvous.has_guard(*group, self.peer)
                && let Err(error) = self.rendezvous.remind(*group, guard)
            {
                warn!(%error, "cannot restore a bootstrap guard");
            }
        }
    }

    fn show(&self, shown: &mut Shown) -> Result<(), RendezvousError> {
        let replaced = Some(&shown.file);
        shown.file = self.rendezvous.put(self.peer, &shown.record, replaced)?;
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, Option<Shown>> {
        self.shown
            .lock()
            .expect("nothing panics while it holds a peer record")
    }
}
