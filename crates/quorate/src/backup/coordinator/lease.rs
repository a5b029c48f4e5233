//! The task that opens the store and decides whether this member writes.
//!
//! The store's lease makes one member the writer and fences the others. This module only decides
//! when a member asks for the lease:
//!
//! | Member | Behaviour |
//! |---|---|
//! | has no usable state | Releases the lease, and does not ask. |
//! | has no writes, while the store has another history | Does not ask. |
//! | lacks the next entry of the backup | Asks late, so that a member with the entry wins. |
//! | leads | Offers the lease to the others once per term and group size. |
//! | has a log that the stored one is no prefix of | Does not ask, and reports a failure. |
//! | has no quorum | Neither takes the store from another history nor defends it against one. |

use std::{sync::Arc, time::Duration};

use quorate_backup::{HistoryInfo, Reader, Role, StoreError, Writer};
use quorate_core::{Index, Term};
use tokio::time::{Instant, sleep, timeout};

use super::{
    log_match::{self, LogMatch},
    session::{Backoff, Session, State, StepError, Task, resume},
};
use crate::{
    backup::{attributes, status::BackupRole},
    mailbox::tap::GroupState,
};

/// The lease is polled this many times per timeout.
const POLLS: u32 = 10;

/// An idle member skips all but one in this many polls. That still answers another history's
/// challenge within the timeout.
const IDLE_POLLS: u32 = 6;

/// The polls for which all members stay active after an election or a change of the membership, so
/// that they see the leader's offer.
const ACTIVE_POLLS: u32 = 4;

/// The timeouts for which a member of a restored group waits for the store to know its group.
const SUCCESSOR_TIMEOUTS: u32 = 3;

/// The polls for which a leader leaves the lease to the other members.
const OFFER_POLLS: u32 = 2;

/// The reasons for which this member delays its request.
#[derive(Debug, Default)]
struct Delays {
    /// Since when the local log has lacked the next entry of the backup.
    cut_off_since: Option<Instant>,
    /// The term and the group size at the last poll, if this peer led.
    led: Option<(Term, usize)>,
    /// The term and the group size of the last offer.
    offered: Option<(Term, usize)>,
    /// The polls that remain of that offer.
    offer_polls: u32,
}

pub(super) async fn run(session: Arc<Session>) {
    let period = (session.context.options.lease_timeout / POLLS).max(Duration::from_millis(1));
    let (mut backoff, began) = (Backoff::default(), Instant::now());
    let patience = period.saturating_mul(POLLS * SUCCESSOR_TIMEOUTS);
    let writer = loop {
        match open(&session).await {
            Ok(writer) => break session.writer.get_or_init(|| writer),
            // Only the restored peer knows that its group may take over the store.
            Err(StoreError::OtherGroup { .. })
                if session.group().epoch > 0 && began.elapsed() < patience => {}
            Err(error) => session.failed(Task::Lease, &error.into()),
        }
        sleep(backoff.next()).await;
    };
    let (mut delays, mut changes) = (Delays::default(), session.state.subscribe());
    let (mut active_polls, mut is_idle) = (ACTIVE_POLLS, false);
    loop {
        let polled = session.group();
        match Box::pin(poll(&session, writer, &mut delays, is_idle)).await {
            Ok(role) => {
                session.succeeded(Task::Lease);
                set_role(&session, role);
            }
            // No backoff: a writer that answers late loses the lease.
            Err(error) => session.failed(Task::Lease, &error.into()),
        }
        active_polls = active_polls.saturating_sub(1);
        is_idle = active_polls == 0 && delays.offer_polls == 0 && !is_active(&session, writer);
        if is_idle {
            let has_news = |state: &State| state.group != polled;
            let waiting = async { drop(changes.wait_for(has_news).await) };
            is_idle = timeout(period.saturating_mul(IDLE_POLLS - 1), waiting)
                .await
                .is_err();
        }
        sleep(period).await;
        let group = session.group();
        if (group.term, group.members) != (polled.term, polled.members) {
            active_polls = ACTIVE_POLLS;
        }
    }
}

/// Returns true if this member has a reason to poll the store often.
fn is_active(session: &Session, writer: &Writer) -> bool {
    let (restorable, state) = (writer.position().restorable, session.state.borrow());
    if state.role == BackupRole::AwaitingWrites || matches!(state.log_match, LogMatch::Diverged(_))
    {
        return false;
    }
    let takes_part = matches!(state.role, BackupRole::Writer | BackupRole::Standby { .. });
    let has_work = restorable < Some(state.group.applied)
        || (state.role == BackupRole::Writer && state.boundary.is_some());
    (takes_part && has_work) || writer.is_lease_contested()
}

/// Gives the lease up, if this member has it.
pub(super) async fn release(session: &Session) {
    let writes = session.state.borrow().role == BackupRole::Writer;
    if let Some(writer) = session.writer.get().filter(|_| writes) {
        set_role(session, BackupRole::Standby { writer: None });
        // If the release fails, a standby takes over after the timeout.
        drop(writer.release().await);
    }
}

fn set_role(session: &Session, role: BackupRole) {
    let is_new = |old: &mut BackupRole| std::mem::replace(old, role.clone()) != role;
    if session.state.send_if_modified(|it| is_new(&mut it.role)) {
        session.context.show_role(&role);
    }
}

async fn open(session: &Session) -> Result<Writer, StoreError> {
    let (context, options) = (&session.context, &session.context.options);
    let group = context.group.group;
    let owner = match Reader::open(&options.store).await {
        Ok(reader) => {
            let catalog = reader.catalog();
            // A new store belongs to this group, whichever store the group was restored from.
            let original = options
                .store_group
                .filter(|_| !catalog.histories().is_empty());
            attributes::owner(&catalog, group).or(original)
        }
        Err(StoreError::NoBackup(_)) => None,
        Err(error) => return Err(error),
    };
    let mut info = HistoryInfo::new(session.genesis, owner.unwrap_or(group));
    info.network.clone_from(&context.shared.name);
    info.group_name.clone_from(&context.group.label);
    info.machine.clone_from(&context.machine);
    info.starts_empty = session.group().base == Index(0);
    info.secret.clone_from(&options.secret);
    info.attributes.clone_from(&options.attributes);
    info.attributes.extend([
        (attributes::GROUP.to_owned(), group.to_string()),
        (
            attributes::EPOCH.to_owned(),
            session.group().epoch.to_string(),
        ),
    ]);
    let holder = context.shared.peer.to_string();
    Writer::open(&options.store, info, &holder, options.lease_timeout).await
}

async fn poll(
    session: &Session,
    writer: &Writer,
    delays: &mut Delays,
    is_idle: bool,
) -> Result<BackupRole, StoreError> {
    writer.refresh(is_idle).await?;
    if session.state.borrow().log_match == LogMatch::Unknown {
        compare_logs(session, writer).await?;
    }
    if let Some(role) = abstention(session, writer, delays) {
        release(session).await;
        return Ok(role);
    }
    let mut step = writer.lease_step(session.group().applied);
    if let Some((acquires, needs_quorum)) = step.as_ref().map(|it| (it.acquires, it.needs_quorum)) {
        let is_allowed = (!needs_quorum || session.read_index().await.is_some())
            && (!acquires || compare_logs(session, writer).await?);
        step = step.filter(|_| is_allowed);
    }
    Ok(match writer.advance(step).await? {
        Role::Writer => BackupRole::Writer,
        Role::Standby { holder, .. } => BackupRole::Standby {
            writer: Some(holder),
        },
        Role::OtherHistory {
            history, holder, ..
        } => BackupRole::OtherHistory {
            history,
            writer: holder,
        },
        _ => BackupRole::Standby { writer: None },
    })
}

/// Returns true if the stored log is a prefix of this member's, and reports a mismatch.
async fn compare_logs(session: &Session, writer: &Writer) -> Result<bool, StoreError> {
    let found = log_match::compare(session, writer).await?;
    if found != LogMatch::Unknown {
        session.state.send_modify(|state| state.log_match = found);
    }
    if let LogMatch::Diverged(index) = found {
        session.failed(Task::LogMatch, &StepError::Diverged(index));
    }
    Ok(found == LogMatch::Same)
}

/// Returns this member's role if it should not have the lease now.
fn abstention(session: &Session, writer: &Writer, delays: &mut Delays) -> Option<BackupRole> {
    let (catalog, position) = (writer.reader().catalog(), writer.position());
    let state = session.state.borrow();
    let (group, writes) = (state.group, state.role == BackupRole::Writer);
    if !state.usable {
        return Some(BackupRole::Starting);
    }
    if matches!(state.log_match, LogMatch::Diverged(_)) {
        return Some(BackupRole::Standby { writer: None });
    }
    let mut histories = catalog.histories().iter();
    let has_other = histories.any(|it| it.info.id != session.genesis);
    if has_other && !group.has_writes && position.restorable.is_none() {
        return Some(BackupRole::AwaitingWrites);
    }
    let is_cut_off = position.restorable.is_some() && resume(&position, state.base()).is_none();
    let since = delays.cut_off_since.unwrap_or_else(Instant::now);
    delays.cut_off_since = (is_cut_off && !writes && group.members > 1).then_some(since);
    let patience = session.context.options.lease_timeout.saturating_mul(2);
    let defers = delays.cut_off_since.is_some() && since.elapsed() < patience;
    // An offer must not interrupt a snapshot, which the next writer would start again.
    let is_settled = writes && position.restorable.is_some() && state.boundary.is_none();
    (delays.offers(group, is_settled) || defers).then(|| BackupRole::Standby {
        writer: catalog.writer().filter(|_| !writes).map(str::to_owned),
    })
}

impl Delays {
    /// Returns true while this peer leads and leaves the lease to the other members.
    fn offers(&mut self, group: GroupState, is_settled: bool) -> bool {
        let leads = (group.leads && group.members > 1).then_some((group.term, group.members));
        // Waiting for one poll gives a new member the time to open the store.
        let is_stable = std::mem::replace(&mut self.led, leads) == leads;
        self.offer_polls = self.offer_polls.saturating_sub(1);
        if leads.is_some() && is_stable && is_settled && self.offered != leads {
            (self.offered, self.offer_polls) = (leads, OFFER_POLLS);
        }
        self.offer_polls > 0
    }
}
