//! Relocation of idle groups' logs, so that old segments can be freed; see [`Input::Cold`].
//!
//! A log that is too long to rewrite is compacted instead: the group writes a checkpoint, and drops
//! the entries before the older of its two checkpoints. A group that is not open also has a log. If
//! that log is too long, it stays in place until the group is opened again.
//!
//! [`Input::Cold`]: crate::Input::Cold

use super::Peer;
use crate::{
    disk_op::{LogBase, RecoveredGroup},
    effect::Effects,
    group::Group,
    id::GroupId,
    limits,
    outbox::Outbox,
    time::Now,
    wire::entry_size,
};

impl Peer {
    /// Handles [`crate::PeerInput::RestoreBlocked`].
    pub(super) fn on_restore_blocked(
        &mut self,
        now: Now,
        id: GroupId,
        is_blocked: bool,
        effects: &mut Effects,
    ) {
        self.with_group(now, id, effects, |group, _| {
            if let Some(raft) = &mut group.raft {
                raft.set_restore_blocked(is_blocked);
            }
        });
    }

    /// Handles [`crate::PeerInput::FreeSpace`].
    pub(super) fn on_free_space(&mut self, now: Now, bytes: u64, effects: &mut Effects) {
        self.free_space = Some(bytes);
        for id in self.groups.keys().copied().collect::<Vec<_>>() {
            self.with_group(now, id, effects, |group, out| {
                group.free_space = Some(bytes);
                group.compact_log(out);
            });
        }
    }

    pub(super) fn copy_forward(&mut self, now: Now, id: GroupId, effects: &mut Effects) {
        // A copy that does not fit would block every later record, so it may take only a part of
        // the free space. The store asks for several copies at once, which share that space.
        let room = self.free_space.map_or(u64::MAX, |free| free / 4);
        let closed = self.recovered.get(&id);
        let open = self.groups.get(&id).map(Group::log_bytes);
        let bytes = closed.map(log_bytes).or(open).unwrap_or(0);
        let fits = bytes <= room.min(limits::COPIED_LOG);
        if fits {
            self.free_space = self.free_space.map(|free| free - bytes);
        }
        if let Some(closed) = closed {
            if fits {
                copy(closed, &mut self.out);
            }
            self.flush(id, None, effects);
            return;
        }
        self.with_group(now, id, effects, |group, out| {
            let copied = group
                .raft
                .as_mut()
                .map(|raft| fits && raft.copy_forward(out));
            if copied == Some(false) {
                group.want_checkpoint(out);
            }
        });
    }
}

fn log_bytes(closed: &RecoveredGroup) -> u64 {
    let bytes = closed.entries.iter().map(|entry| entry_size(entry) as u64);
    bytes.sum()
}

fn copy(closed: &RecoveredGroup, out: &mut Outbox) {
    let Some(genesis) = closed.genesis.filter(|_| closed.founding.is_none()) else {
        return;
    };
    let base = LogBase {
        cursor: closed.base,
        configuration: closed.configuration.clone(),
        genesis,
    };
    out.mark("disk.closed_log_copied");
    out.copy_forward(base, closed.entries.clone().into());
}
