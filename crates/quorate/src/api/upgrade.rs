//! The wait of a write for the state machine version that its command needs.
//!
//! Every history begins at version 1, and the leader upgrades it within a heartbeat once all
//! members support a later one. A write therefore waits, and fails early only if a member is known
//! to be too old. In a new group, a version 1 command waits too, briefly, so that
//! the first keys get revisions.
//!
//! A waiting write is sent by a task of its own. A caller that awaits pipelined writes in order
//! polls only the oldest, and would otherwise send one write per round trip from then on.
//!
//! Waiting writes pass through a fair queue, which keeps pipelined writes in order. A command that
//! the group's version would refuse is never proposed, so it does not use up its idempotency key.

#[cfg(test)]
mod tests;

use std::{
    pin::pin,
    sync::atomic::Ordering::Relaxed,
    task::{Context, Poll, ready},
    time::Duration,
};

use futures::{FutureExt, future::maybe_done};
use quorate_core::{MemberStatus, Membership, PeerId, Reply};
use tokio::{
    task::{JoinHandle, unconstrained},
    time::{Instant, sleep, timeout},
};

use super::{
    collection::handle::Handle,
    members,
    write::{Blockers, Rejected, WriteCall, WriteError},
};
use crate::{
    base::stored_tree::tree_2_version,
    limits::FIRST_WRITE_DELAY,
    mailbox::call::{Call, CallError},
    model::status::GroupStatus,
};

/// The machine version of the operations that release 0.1.1 added.
pub(crate) const VERSION: u32 = 2;

/// The pause between two questions to the leader about the members.
const ASK_AGAIN: Duration = Duration::from_millis(250);

/// How long a write waits for an earlier one to be sent, before the order is given up. The earlier
/// write may be waiting for an upgrade that does not come.
const TURN: Duration = Duration::from_secs(1);

/// A group with fewer applied entries counts as new: it has only formed and registered clients.
const NEW_GROUP: u64 = 256;

/// The machine version on which a command depends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Need {
    Required(u32),
    /// Version 1 applies the command too, but only [`VERSION`] records revisions.
    Preferred,
}

/// A write's wait for the version that it needs.
pub(crate) struct UpgradeWait {
    handle: Handle,
    need: Need,
    /// Present between the first poll of an attempt and its end.
    waiting: Option<JoinHandle<(Upgrade, Call<WriteCall>)>>,
}

impl Drop for UpgradeWait {
    fn drop(&mut self) {
        if let Some(task) = &self.waiting {
            task.abort();
        }
    }
}

/// How an [`UpgradeWait`] ended.
pub(crate) enum Upgrade {
    /// The command is sent. Holds the answer if there already is one.
    Done(Option<Result<Reply, CallError>>),
    /// This peer could not find out.
    Unanswered(Reply),
    Blocked(Box<Blockers>),
}

impl Need {
    fn is_met(self, status: &GroupStatus) -> bool {
        let is_new = status.applied.index.0 < NEW_GROUP && status.session.is_none();
        let takes_part = !status.left && status.poisoned.is_none();
        match self {
            Self::Required(version) => status.version >= version,
            Self::Preferred => status.version >= VERSION || !(is_new && takes_part),
        }
    }
}

impl UpgradeWait {
    /// Returns `None` if there is nothing to wait for.
    pub(crate) fn new(handle: &Handle, need: Need) -> Option<Box<Self>> {
        let is_met = need.is_met(&handle.group_shared.status.borrow())
            || (need == Need::Preferred && handle.group_shared.upgrade_is_late.load(Relaxed));
        // A write must not overtake those that have waited and are being sent now.
        let turn = &handle.group_shared.upgrade_turn;
        let is_next = turn.available_permits() > 0 || turn.is_closed();
        (!is_met || !is_next).then(|| {
            Box::new(Self {
                handle: handle.clone(),
                need,
                waiting: None,
            })
        })
    }

    /// Sends `call` after a wait of at most its timeout. A poll after a failure starts a new wait,
    /// for a client's retry.
    pub(crate) fn poll(
        &mut self,
        cx: &mut Context<'_>,
        call: &mut Call<WriteCall>,
    ) -> Poll<Upgrade> {
        let (handle, need) = (&self.handle, self.need);
        let task = self.waiting.get_or_insert_with(|| {
            let (handle, mut call) = (handle.clone(), call.take());
            let mut sending = Box::pin(maybe_done(async move {
                let limit = call.timeout();
                let send = |remaining| {
                    call.set_timeout(remaining);
                    (&mut call).now_or_never().map(|it| it.and_then(|it| it))
                };
                (wait(&handle, need, limit, send).await, call)
            }));
            // The write takes its place in the queue now, because tasks start in any order.
            unconstrained(sending.as_mut()).now_or_never();
            tokio::spawn(async move {
                sending.as_mut().await;
                sending.as_mut().take_output().expect("the future is done")
            })
        });
        let joined = ready!(task.poll_unpin(cx));
        self.waiting = None;
        Poll::Ready(match joined {
            Ok((upgrade, returned)) => {
                *call = returned;
                upgrade
            }
            // The runtime is shutting down, and the command may have been sent.
            Err(_) => Upgrade::Done(Some(Err(CallError::Gone))),
        })
    }
}

/// Waits until the group runs `version`, or fails as a write would.
pub(crate) async fn require(
    handle: &Handle,
    version: u32,
    limit: Duration,
) -> Result<(), WriteError<()>> {
    if UpgradeWait::new(handle, Need::Required(version)).is_none() {
        return Ok(());
    }
    match wait(handle, Need::Required(version), limit, |_| None).await {
        Upgrade::Done(_) => Ok(()),
        Upgrade::Unanswered(Reply::Closed) => Err(WriteError::Closed { value: () }),
        Upgrade::Unanswered(_) => Err(WriteError::Unavailable { value: () }),
        Upgrade::Blocked(blockers) => Err(Rejected::UpgradeRequired(blockers).into()),
    }
}

/// Waits until `need` is met, a member is known to be too old, or `limit` has passed.
///
/// If the command can be sent, calls `send` in its turn with the rest of `limit`.
async fn wait(
    handle: &Handle,
    need: Need,
    limit: Duration,
    send: impl FnOnce(Duration) -> Option<Result<Reply, CallError>>,
) -> Upgrade {
    let (start, mut status) = (Instant::now(), handle.group_shared.status.clone());
    // The semaphore is fair, so pipelined writes are sent in the order of their first polls.
    let mut turn = pin!(maybe_done(handle.group_shared.upgrade_turn.acquire()));
    turn.as_mut().now_or_never();
    let mut blockers = None;
    let giving_up = async {
        match need {
            Need::Required(version) => find_blockers(handle, version, &mut blockers).await,
            Need::Preferred => {
                let mut status = handle.group_shared.status.clone();
                drop(status.wait_for(|status| status.leader.is_some()).await);
                sleep(FIRST_WRITE_DELAY.min(limit / 4)).await;
                handle.group_shared.upgrade_is_late.store(true, Relaxed);
            }
        }
    };
    let waiting = async {
        tokio::select! {
            biased;
            _ = status.wait_for(|status| need.is_met(status) || status.closed) => {}
            () = giving_up => {}
        }
    };
    // A write that can do without the upgrade keeps half of its time for the commit.
    let most = limit / if need == Need::Preferred { 2 } else { 1 };
    // The status tells how the wait has ended.
    timeout(most, waiting).await.unwrap_or_default();
    if need == Need::Preferred || need.is_met(&status.borrow()) {
        let remaining = limit.saturating_sub(start.elapsed());
        if timeout(TURN, turn.as_mut()).await.is_err() {
            handle.group_shared.upgrade_turn.close();
        }
        return Upgrade::Done(send(remaining));
    }
    match blockers {
        _ if status.borrow().closed => Upgrade::Unanswered(Reply::Closed),
        Some(blockers) => Upgrade::Blocked(Box::new(blockers)),
        None => Upgrade::Unanswered(Reply::Unavailable),
    }
}

/// Returns true if a hold at `version` may stand for a release that lacks access control and the
/// comparison of digests. Only the versions of the collections identify a release.
pub(super) fn may_precede_0_1_2(machine: &str, version: u32) -> bool {
    // The second tree format came with the same release.
    tree_2_version(machine).is_none_or(|first| version < first)
}

/// Keeps `found` up to date, and completes once it names a member that is too old or has a hold.
async fn find_blockers(handle: &Handle, needed: u32, found: &mut Option<Blockers>) {
    let mut status = handle.group_shared.status.clone();
    loop {
        // A peer that has not caught up may only lack the entry of the upgrade.
        if !status.borrow().is_caught_up() {
            *found = None;
            drop(status.wait_for(GroupStatus::is_caught_up).await);
        }
        let membership = members::list(&handle.shared, handle.group_shared.group).await;
        let holds = status.borrow().upgrade_holds.clone();
        *found = membership.ok().and_then(|it| blockers(&it, needed, &holds));
        let is_final = |it: &Blockers| !it.too_old.is_empty() || !it.held.is_empty();
        if found.as_ref().is_some_and(is_final) {
            return;
        }
        sleep(ASK_AGAIN).await;
    }
}

fn blockers(membership: &Membership, needed: u32, holds: &[(PeerId, u32)]) -> Option<Blockers> {
    let held = Vec::from_iter(holds.iter().filter(|it| it.1 < needed).map(|it| it.0));
    let peers = |select: fn(&MemberStatus) -> bool| {
        let selected = membership.members.iter().filter(|status| select(status));
        let selected = selected.map(|status| status.member.peer);
        Vec::from_iter(selected.filter(|peer| !held.contains(peer)))
    };
    let too_old = peers(|status| status.outdated);
    let unreachable = peers(|status| !status.outdated && status.reachable == Some(false));
    (too_old.len() + unreachable.len() + held.len() > 0).then_some(Blockers {
        needed,
        too_old,
        unreachable,
        held,
    })
}
