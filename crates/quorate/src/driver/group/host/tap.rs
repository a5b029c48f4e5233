//! The driver's side of a backup: bounded reads of the log, and O(1) forks of the state.
//!
//! Batches of entries end anywhere, so the host splits a batch that crosses a multiple of the
//! snapshot interval, and forks the state between the two halves. The core sees one reply.

use std::{ops::Range, sync::Arc};

use quorate_core::{
    Body, Cursor, Entry, GenesisId, GroupView, HistoryStatus, Index, Role, StateDone, StateOp,
    unstable::readable_base, wire::entry_size,
};
use quorate_state::{Fork, HostStep, Replica, replica::salt, space};
use tokio::{sync::oneshot, task::spawn_blocking};

use super::Host;
use crate::{
    limits::{BACKUP_READ_BYTES, BACKUP_READ_ENTRIES},
    mailbox::tap::{Forked, GroupState, Hold, LogRange, Polled, Scanned, TapRequest},
    model::log_segment::ReadLimit,
};

/// The host's state for a running backup.
#[derive(Debug)]
pub(super) struct Tap {
    interval: u64,
    /// Whether multiples are skipped until the log has grown by half of the state's size. Scattered
    /// writes make each snapshot upload the whole state, so a fixed interval would cost more per
    /// write as the state grows.
    is_default: bool,
    /// The bytes of entries since the last fork. The first multiple is never skipped, so that
    /// restarts cannot postpone snapshots for ever.
    logged: u64,
    /// The newest fork at a multiple of `interval` and its machine version, until a poll takes it.
    boundary: Option<(Fork, u32)>,
}

impl Host {
    /// Answers a request, and returns the hold that the core must apply, if it has changed.
    pub(in crate::driver) fn tap(
        &mut self,
        request: TapRequest,
        view: &GroupView<'_>,
    ) -> Option<Hold> {
        let usable = self.readiness.is_ready()
            && !self.state.is_loading()
            && self.state.read_refusal().is_none()
            && view.divergence().is_none()
            && !view.has_left();
        // A caller that has gone needs no reply.
        match (request, view.genesis.filter(|_| usable)) {
            (TapRequest::Attach { reply, .. }, _) if self.tap.is_some() => drop(reply.send(false)),
            (
                TapRequest::Attach {
                    interval,
                    is_default,
                    hold,
                    reply,
                },
                _,
            ) => {
                reply.send(true).ok()?;
                self.tap = Some(Tap::new(interval, is_default));
                return Some(hold);
            }
            (TapRequest::Detach, _) => {
                free(self.tap.take().and_then(|tap| tap.boundary));
            }
            (TapRequest::EndHold, _) => return self.tap.is_none().then(Hold::default),
            (TapRequest::Poll { hold, reply }, genesis) => {
                let tap = self.tap.as_mut()?;
                if let Some(genesis) = genesis {
                    let boundary = tap.boundary.take().and_then(|it| of_history(genesis, it));
                    let group = group_state(genesis, view, self.state.replica());
                    let leader = view
                        .members()
                        .into_iter()
                        .find(|it| Some(it.member) == view.leader);
                    drop(reply.send(Polled {
                        group,
                        boundary,
                        leader_heard: leader.and_then(|it| it.heard),
                    }));
                } else if view.divergence().is_some() {
                    free(tap.boundary.take());
                }
                return Some(hold);
            }
            (TapRequest::Machine(reply), _) => {
                drop(reply.send(Arc::clone(self.state.replica().machine())));
            }
            (TapRequest::Log { after, upto, reply }, Some(genesis)) => {
                self.read_log(view, after..upto, move |entries| {
                    drop(reply.send(LogRange { genesis, entries }));
                });
            }
            (TapRequest::Scan { after, reply }, Some(genesis)) => {
                self.scan(genesis, view, after, reply);
            }
            (TapRequest::Fork(reply), Some(genesis)) => {
                drop(reply.send(of_history(genesis, fork(self.state.replica_mut())?)?));
            }
            (_, None) => {}
        }
        None
    }

    /// Passes the first applied entries after the range's start, up to its end, to `answer`. There
    /// are none if the log no longer has the first. Evicted entries are read in a task.
    fn read_log(
        &self,
        view: &GroupView<'_>,
        Range {
            start: after,
            end: upto,
        }: Range<Index>,
        answer: impl FnOnce(Vec<Entry>) + Send + 'static,
    ) {
        if !(readable_base(view).index..view.base.index).contains(&after) {
            return answer(copy_applied(view, after, upto));
        }
        let mut log = self.log_after(view, after);
        let limit = ReadLimit {
            entries: upto.since(after),
            bytes: BACKUP_READ_BYTES,
        };
        tokio::spawn(async move {
            let slice = log.read(after, limit).await;
            answer(slice.map_or_else(Vec::new, |slice| slice.entries));
        });
    }

    fn scan(
        &mut self,
        genesis: GenesisId,
        view: &GroupView<'_>,
        after: Index,
        reply: oneshot::Sender<Scanned>,
    ) {
        if let Some(entries) = applied(view, after, view.applied.index) {
            drop(reply.send(scanned(genesis, after, entries)));
        } else if after >= readable_base(view).index {
            self.read_log(view, after..view.applied.index, move |entries| {
                drop(reply.send(scanned(genesis, after, &entries)));
            });
        } else {
            let replica = self.state.replica_mut();
            let mut current = scanned(genesis, after, []);
            if let Some(configuration) = space::configuration(replica.tree()) {
                current.upto = replica.applied().index;
                current.current = Some((configuration, replica.version()));
            }
            drop(reply.send(current));
        }
    }

    /// Runs the next operation, and forks the state if it passes a multiple of the interval.
    pub(super) fn step_tapped(&mut self) -> Option<HostStep> {
        let Some(tap) = &mut self.tap else {
            return self.state.step();
        };
        let least = if tap.is_default { self.bytes / 2 } else { 0 };
        self.state
            .step_with(|replica, op| tap.execute(replica, op, least))
    }
}

impl Tap {
    fn new(interval: u64, is_default: bool) -> Self {
        Self {
            interval,
            is_default,
            logged: u64::MAX,
            boundary: None,
        }
    }

    /// Runs `op`, and forks at a multiple if at least `least` bytes were logged since the last
    /// fork.
    fn execute(&mut self, replica: &mut Replica, op: StateOp, least: u64) -> Option<StateDone> {
        let StateOp::Apply {
            first,
            entries,
            outcomes,
        } = &op
        else {
            return replica.execute(op);
        };
        let last = first.index.0 + entries.len() as u64 - 1;
        let boundary = last - last % self.interval;
        self.logged = self.logged.saturating_add(entries.bytes() as u64);
        let Some(offset) = boundary
            .checked_sub(first.index.0)
            .filter(|_| self.logged >= least)
        else {
            return replica.execute(op);
        };
        self.logged = 0;
        let count = offset as usize + 1;
        let part = |start: usize, end: usize| StateOp::Apply {
            first: Cursor::new(entries[start].term, Index(first.index.0 + start as u64)),
            entries: entries.slice(start..end),
            outcomes: *outcomes,
        };
        let mut head = replica.execute(part(0, count))?;
        let StateDone::Applied {
            outcomes: earlier, ..
        } = &mut head
        else {
            return Some(head);
        };
        free(std::mem::replace(&mut self.boundary, fork(replica)));
        if count == entries.len() {
            return Some(head);
        }
        let mut tail = replica.execute(part(count, entries.len()))?;
        if let StateDone::Applied { outcomes, .. } = &mut tail {
            earlier.append(outcomes);
            std::mem::swap(earlier, outcomes);
        }
        Some(tail)
    }
}

fn fork(replica: &mut Replica) -> Option<(Fork, u32)> {
    let anchor = replica.applied();
    replica.execute(StateOp::Checkpoint { anchor });
    Some((replica.take_fork()?, replica.version()))
}

/// Returns `None` if the fork belongs to an earlier history of the group.
fn of_history(genesis: GenesisId, (fork, version): (Fork, u32)) -> Option<Forked> {
    (fork.tree.salt() == salt(genesis)).then_some(Forked {
        genesis,
        fork,
        version,
    })
}

/// Drops a fork off the driver task, because it may be the last owner of many nodes.
fn free(fork: Option<(Fork, u32)>) {
    if let Some(fork) = fork {
        drop(spawn_blocking(move || drop(fork)));
    }
}

fn group_state(genesis: GenesisId, view: &GroupView<'_>, replica: &Replica) -> GroupState {
    GroupState {
        genesis,
        epoch: replica.view().epoch(),
        base: readable_base(view).index,
        base_term: readable_base(view).term,
        applied: view.applied.index,
        has_writes: view.history_status() == HistoryStatus::Used,
        term: view.ballot.term,
        leads: view.role == Role::Leader,
        members: view.configuration.members().len(),
    }
}

/// Returns the applied entries in `(after, upto]`, or `None` if the first is not in memory.
fn applied<'a>(
    view: &GroupView<'a>,
    after: Index,
    upto: Index,
) -> Option<impl Iterator<Item = &'a Entry> + use<'a>> {
    let offset = usize::try_from(after.0.checked_sub(view.base.index.0)?).ok()?;
    let count = upto.min(view.applied.index).since(after);
    let count = count.min(BACKUP_READ_ENTRIES as u64) as usize;
    Some(view.entries.iter_from(offset).take(count))
}

fn copy_applied(view: &GroupView<'_>, after: Index, upto: Index) -> Vec<Entry> {
    let mut bytes = 0;
    let entries = applied(view, after, upto).into_iter().flatten();
    let entries = entries.take_while(|entry| {
        let has_room = bytes < BACKUP_READ_BYTES;
        bytes += entry_size(entry);
        has_room
    });
    entries.cloned().collect()
}

fn scanned<'a>(
    genesis: GenesisId,
    after: Index,
    entries: impl IntoIterator<Item = &'a Entry>,
) -> Scanned {
    let mut scanned = Scanned {
        genesis,
        upto: after,
        changes: Vec::new(),
        current: None,
    };
    for entry in entries {
        scanned.upto = scanned.upto.next();
        if matches!(entry.body, Body::Configuration(_) | Body::Upgrade { .. }) {
            scanned.changes.push((scanned.upto, entry.body.clone()));
        }
    }
    scanned
}

#[cfg(test)]
mod tests {
    use quorate_core::Term;
    use quorate_state::Collections;

    use super::*;

    #[test]
    fn multiples_after_the_first_are_skipped_until_enough_is_logged() {
        let mut replica = Replica::new(Arc::new(Collections));
        let mut tap = Tap::new(2, true);
        let mut forks = Vec::new();
        for index in 1..=15 {
            let (term, body) = (Term(1), Body::Command(vec![0; 1_000].into()));
            let op = StateOp::Apply {
                first: Cursor::new(term, Index(index)),
                entries: vec![Entry { term, body }].into(),
                outcomes: false,
            };
            tap.execute(&mut replica, op, 5_000);
            forks.extend(tap.boundary.take().map(|(fork, _)| fork.anchor.index.0));
        }
        assert_eq!(forks, [2, 8, 14]);
    }
}
