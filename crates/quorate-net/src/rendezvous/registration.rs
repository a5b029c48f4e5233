//! A peer's record in the rendezvous directory, and what keeps it there.
//!
//! The directory may vanish under living peers: systemd removes `$XDG_RUNTIME_DIR` at the user's
//! last logout, while what was started with `nohup` goes on, and what is old in `/tmp` is cleaned
//! out. Nobody would find them any more, nor they each other. So whoever watches the directory
//! looks for the peer's own record first and puts it back, as at a start. That such a directory
//! does not list somebody says nothing: the others put theirs back at about the same time.
//!
//! What the peer has left to remind others of its histories is put back with the record, and looked
//! after once more when the record goes.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    path::Path,
    sync::{Arc, Mutex, MutexGuard},
};

use quorate_core::{GroupId, PeerId};
use tracing::{info, warn};

use super::{BootstrapGuard, Found, PeerRecord, Rendezvous, RendezvousError, same_file};

/// A peer's record in the directory; dropping it takes the record out.
#[derive(Debug)]
pub struct Registration {
    own: Arc<Own>,
}

/// The record, as its owner shares it with the watch of the directory.
#[derive(Debug)]
pub(super) struct Own {
    rendezvous: Rendezvous,
    pub(super) peer: PeerId,
    /// Nothing once the owner has gone: then it is not put back.
    shown: Mutex<Option<Shown>>,
}

#[derive(Debug)]
struct Shown {
    record: PeerRecord,
    /// Holds the record's lock.
    file: File,
    /// Of which groups the peer has a history, and where.
    reminders: BTreeMap<GroupId, BootstrapGuard>,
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

    /// Replaces the record; whoever looks sees the old one or the new one.
    ///
    /// # Errors
    /// The record is too large, or cannot be written; the old one stays. If that is gone, the new
    /// one will be put in its place.
    pub fn update(&mut self, record: &PeerRecord) -> Result<(), RendezvousError> {
        match &mut *self.own.lock() {
            Some(shown) => {
                shown.record = record.clone();
                self.own.show(shown)
            }
            None => Ok(()),
        }
    }

    /// Reminds the peers of this machine, also once this one has gone, that it has a history of
    /// `group` in `directory`, an absolute path.
    ///
    /// # Errors
    /// The guard cannot be written. It is tried again when the record is put back, or goes.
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

    /// Takes back that this peer has a history of `group` in `directory`, whenever that was said.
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
        // Another process of the same peer may have put its record there.
        if same_file(&path, &shown.file) {
            // A record left behind is stale from now on, and swept by whoever looks.
            fs::remove_file(&path).unwrap_or_default();
        }
    }
}

impl Own {
    /// Returns the live peers; nothing if this peer's own record had to be put back.
    pub(super) fn look(&self) -> Result<Option<Vec<Found>>, RendezvousError> {
        if self.put_back()? {
            let directory = self.rendezvous.dir.display();
            info!(%directory, "restored this peer's missing rendezvous record");
            return Ok(None);
        }
        self.rendezvous.scan().map(Some)
    }

    /// Puts the record back if it is gone, and the directory with it; tells whether it was.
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

    /// Puts guards back that are gone: old files are cleaned out of some directories.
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
