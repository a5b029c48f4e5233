//! The writer of this peer's bootstrap guards, which tell other peers on this machine that its data
//! directory holds a group.
//!
//! Only a history with commands needs a guard, because an empty history yields to any other. The
//! guard is written before the first command. A peer that crashes in between leaves a guard for an
//! empty history, and removes it at its next start. Each guard is one small file, which the disk
//! thread writes before its next write of the log.

use quorate_core::{Body, Cursor, DiskOp, DiskWrite, Entry, GenesisId, GroupId, GroupView};

use super::{Discovery, own_record::GuardWrite};

impl Discovery {
    /// Returns a change of the guard if `op` stores a history's first commands, or drops a history.
    pub(in crate::driver) fn on_disk_op(
        &mut self,
        op: &DiskOp,
        view: Option<&GroupView<'_>>,
    ) -> Option<GuardWrite> {
        // A peer in memory would otherwise search the entries of every write.
        self.data_dir.as_ref()?;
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
            _ => return None,
        };
        if history.as_ref() == known {
            return None;
        }
        let has_left = view.is_some_and(GroupView::has_left);
        self.set_guard(op.group, history.filter(|_| !has_left))
    }

    /// Returns the guard of a group that was just opened, or its removal if the data directory has
    /// no history with commands.
    pub(in crate::driver) fn on_opened(
        &mut self,
        group: GroupId,
        view: Option<&GroupView<'_>>,
    ) -> Option<GuardWrite> {
        let is_used = |view: &&GroupView<'_>| {
            view.base != Cursor::ZERO || view.entries.iter_from(0).any(is_command)
        };
        let history = view.filter(is_used).and_then(|view| view.genesis);
        if history.is_none() && self.guarded.contains_key(&group) {
            return None;
        }
        let has_left = view.is_some_and(GroupView::has_left);
        self.set_guard(group, history.filter(|_| !has_left))
    }

    /// Returns the guard for `history`, or the guard's removal.
    pub(in crate::driver) fn set_guard(
        &mut self,
        group: GroupId,
        history: Option<GenesisId>,
    ) -> Option<GuardWrite> {
        let record = self.own_record()?;
        let write = record.guard(group, self.data_dir.clone()?, history.is_some());
        match history {
            Some(history) => self.guarded.insert(group, history),
            None => self.guarded.remove(&group),
        };
        Some(write)
    }
}

fn is_command(entry: &Entry) -> bool {
    matches!(entry.body, Body::Command(_) | Body::Named(_))
}
