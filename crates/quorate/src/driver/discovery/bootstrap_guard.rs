//! The writer of this peer's bootstrap guards, which tell other peers on this machine that its data
//! directory holds a group.
//!
//! Only a history with commands needs a guard, because an empty history yields to any other. The
//! guard is written before the first command. A peer that crashes in between leaves a guard for an
//! empty history, and removes it at its next start. Each guard is one small file, which the driver
//! writes synchronously.

use quorate_core::{Body, Cursor, DiskOp, DiskWrite, Entry, GenesisId, GroupId};

use crate::driver::Driver;

impl Driver {
    /// Looks whether a write brings the first commands of a history to the data directory, or drops
    /// a history from it.
    pub(in crate::driver) fn note_history(&mut self, op: &DiskOp) {
        // For peers in memory this would be looked at with each write.
        if self.shared.data_dir().is_none() {
            return;
        }
        let known = self.reminded.get(&op.group);
        let history = match &op.write {
            DiskWrite::Append { entries, .. }
                if known.is_none() && entries.iter().any(is_command) =>
            {
                self.history_of(op.group)
            }
            DiskWrite::Base { base, genesis, .. } if *base != Cursor::ZERO => Some(*genesis),
            // It has no user commands: should a crash bring it back, it dissolves once more.
            DiskWrite::Refuse(genesis) | DiskWrite::Dissolve { genesis, .. }
                if known == Some(genesis) =>
            {
                None
            }
            _ => return,
        };
        if history.as_ref() != known {
            self.remind(op.group, history);
        }
    }

    /// Reminds of the history that the data directory had of a group when that was opened, or
    /// forgets it if it had none with commands.
    pub(in crate::driver) fn note_found(&mut self, group: GroupId) {
        let view = self.peer.view(group);
        let used = view.is_some_and(|view| {
            view.base != Cursor::ZERO || view.entries.iter_from(0).any(is_command)
        });
        let history = self.history_of(group).filter(|_| used);
        if history.is_some() || !self.reminded.contains_key(&group) {
            self.remind(group, history);
        }
    }

    /// Reminds of a history here; nothing if there is none, or this peer has left it.
    pub(in crate::driver) fn remind(&mut self, group: GroupId, history: Option<GenesisId>) {
        let place = self.discovery.as_ref().and_then(|it| it.place.as_ref());
        let (Some(directory), Some((_, registration, _))) = (self.shared.data_dir(), place) else {
            return;
        };
        let left = self.peer.view(group).is_some_and(|view| view.has_left());
        let history = history.filter(|_| !left);
        let done = match history {
            Some(_) => registration.remind(group, directory),
            None => registration.forget(group, directory),
        };
        if let Err(error) = done {
            tracing::warn!(%error, "cannot update the bootstrap guard of this data directory");
        }
        match history {
            Some(history) => self.reminded.insert(group, history),
            None => self.reminded.remove(&group),
        };
    }

    fn history_of(&self, group: GroupId) -> Option<GenesisId> {
        self.peer.view(group).and_then(|view| view.genesis)
    }
}

fn is_command(entry: &Entry) -> bool {
    matches!(entry.body, Body::Command(_) | Body::Named(_))
}
