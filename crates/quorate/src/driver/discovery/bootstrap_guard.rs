//! The writer of this peer's bootstrap guards, which tell other peers on this machine that its data
//! directory holds a group.
//!
//! Only a history with commands needs a guard, because an empty history yields to any other. The
//! guard is written before the first command. A peer that crashes in between leaves a guard for an
//! empty history, and removes it at its next start. Each guard is one small file, which the driver
//! writes synchronously.

use quorate_core::{Body, Cursor, DiskOp, DiskWrite, Entry, GenesisId, GroupId, GroupView};

use super::Discovery;

impl Discovery {
    /// Updates the guard if `op` stores the first commands of a history, or drops a history.
    pub(in crate::driver) fn on_disk_op(&mut self, op: &DiskOp, view: Option<&GroupView<'_>>) {
        // A peer in memory would otherwise search the entries of every write.
        if self.data_dir.is_none() {
            return;
        }
        let known = self.guarded.get(&op.group);
        let history = match &op.write {
            DiskWrite::Append { entries, .. }
                if known.is_none() && entries.iter().any(is_command) =>
            {
                view.and_then(|view| view.genesis)
            }
            DiskWrite::Base { base, genesis, .. } if *base != Cursor::ZERO => Some(*genesis),
            // The history has no commands, so it dissolves again if a crash brings it back.
            DiskWrite::Refuse(genesis) | DiskWrite::Dissolve { genesis, .. }
                if known == Some(genesis) =>
            {
                None
            }
            _ => return,
        };
        if history.as_ref() != known {
            let has_left = view.is_some_and(GroupView::has_left);
            self.set_guard(op.group, history.filter(|_| !has_left));
        }
    }

    /// Writes the guard of a group that was just opened, or removes it if the data directory has no
    /// history with commands.
    pub(in crate::driver) fn on_opened(&mut self, group: GroupId, view: Option<&GroupView<'_>>) {
        let is_used = |view: &&GroupView<'_>| {
            view.base != Cursor::ZERO || view.entries.iter_from(0).any(is_command)
        };
        let history = view.filter(is_used).and_then(|view| view.genesis);
        if history.is_some() || !self.guarded.contains_key(&group) {
            let has_left = view.is_some_and(GroupView::has_left);
            self.set_guard(group, history.filter(|_| !has_left));
        }
    }

    /// Writes the guard for `history`, or removes the guard.
    pub(in crate::driver) fn set_guard(&mut self, group: GroupId, history: Option<GenesisId>) {
        let place = self.local.as_ref().and_then(|it| it.place.as_ref());
        let (Some(directory), Some((_, registration, _))) = (&self.data_dir, place) else {
            return;
        };
        let done = match history {
            Some(_) => registration.remind(group, directory),
            None => registration.forget(group, directory),
        };
        if let Err(error) = done {
            tracing::warn!(%error, "cannot update the bootstrap guard of this data directory");
        }
        match history {
            Some(history) => self.guarded.insert(group, history),
            None => self.guarded.remove(&group),
        };
    }
}

fn is_command(entry: &Entry) -> bool {
    matches!(entry.body, Body::Command(_) | Body::Named(_))
}
