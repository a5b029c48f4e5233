//! [`Access`], the handle to a group's access control, and the loop that edits its records.

mod caller;
pub(crate) mod error;
mod joiners;
mod members;
mod names;
pub(crate) mod sign_outs;
mod support;
mod time;
pub(crate) mod tokens;
pub(crate) mod unstable;
pub mod users;

use std::{collections::BTreeSet, fmt, future::Future, sync::Arc};

use quorate_core::{
    ClientOp, Index, PeerId, Reply,
    access::{Admission, Policy, Secret},
};
use quorate_state::access::{APPLIED, Change, Context, Records, Refusal, plan};
use tokio::{sync::watch, time::timeout};

use self::{caller::Caller, error::AccessError, time::AccessTime};
use super::{
    admin::AdminCall,
    group::Group,
    read::{Read, Reading},
};
use crate::{
    limits::ACCESS_RETRY,
    mailbox::{access::AccessRequest, call::Call, group_shared::GroupShared, shared::Shared},
    model::{
        access::{AccessStatus, AccessView, Contact},
        query::ReadError,
        snapshot::Snapshot,
    },
};

/// A handle to the tokens and the admission of one group. Clones refer to the same group.
///
/// A change can be made on any member, and costs a linearizable read and a write, within the
/// network's timeout. Dropping its future may or may not leave the change in effect.
///
/// The group's first change needs every member to be reachable, to support access control, and to
/// have no [upgrade hold](crate::GroupBuilder::hold_upgrade) that rules it out. The group then
/// refuses peers of release 0.1.1 and earlier.
#[derive(Clone)]
pub struct Access {
    shared: Arc<Shared>,
    group: Arc<GroupShared>,
    /// The name of the state machine, which gives a held version its meaning.
    machine: Arc<str>,
    caller: Caller,
}

impl<M> Group<M> {
    /// Returns the handle to the group's tokens and admission. Does no I/O.
    pub fn access(&self) -> Access {
        Access {
            shared: Arc::clone(&self.shared),
            group: Arc::clone(&self.group_shared),
            machine: self.runs.name().into(),
            caller: Caller::Member,
        }
    }
}

impl Access {
    /// Returns the admission as this peer knows it; O(listed peers and invitations).
    pub fn status(&self) -> AccessStatus {
        let members = self.members();
        self.view().status(self.shared.peer, &members)
    }

    /// Returns false until this peer has caught up once since it started. Until then,
    /// [`Self::requires_tokens`] may be wrongly false.
    pub fn is_known(&self) -> bool {
        self.view().is_known
    }

    /// Completes at the first change after this call, or when the network closes. The expiry of a
    /// token is no change. Cancel-safe.
    pub fn changed(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut view = self.group.access.clone();
        view.mark_unchanged();
        async move { view.changed().await.unwrap_or_default() }
    }

    /// Waits until this peer has applied every change that was acknowledged before the call. Costs
    /// a linearizable read. In a group with tokens, the first call also reads the voters' clocks.
    /// Cancel-safe.
    ///
    /// # Errors
    /// [`AccessError::Unavailable`] without a quorum, and [`AccessError::Closed`].
    pub async fn sync(&self) -> Result<(), AccessError> {
        self.read(Read::Linearizable).await?;
        // The driver answers a read before it notes that this peer has caught up. A peer that is
        // short of space stays out of contact, so the wait is bounded.
        let mut view = self.group.access.clone();
        let noted = view.wait_for(|it| it.is_known && it.contact == Contact::Now);
        drop(timeout(ACCESS_RETRY, noted).await);
        if self.requires_tokens() {
            self.learn_time().await;
        }
        Ok(())
    }

    fn view(&self) -> watch::Ref<'_, AccessView> {
        self.group.access.borrow()
    }

    fn members(&self) -> BTreeSet<PeerId> {
        let members = self.group.status.borrow().configuration.members();
        members.into_iter().map(|it| it.peer).collect()
    }

    async fn read(&self, read: Read) -> Result<Snapshot, AccessError> {
        let snapshot = Reading::items(&self.shared, &self.group, read).await;
        snapshot.map_err(|error| match error {
            ReadError::Closed => AccessError::Closed,
            _ => AccessError::Unavailable,
        })
    }

    fn context(&self, change: &Change, applied: Index) -> (AccessTime, Context) {
        let (me, time) = (self.shared.peer, self.latest_time());
        // A redemption accepts a record that has not expired. Other changes remove expired ones.
        let now = match change {
            Change::Redeem(..) => time.latest,
            _ => time.earliest,
        };
        (time, Context { me, now, applied })
    }

    /// Makes a change, and returns once this peer has applied it. Returns true if the records had
    /// no token before.
    async fn edit(&self, change: &Change) -> Result<bool, AccessError> {
        self.edit_with(change, None).await
    }

    /// As [`Self::edit`], for a change that names a new secret. The core takes the secret only if
    /// the change is proposed, so a refusal leaves no trace in the data directory.
    async fn edit_with(
        &self,
        change: &Change,
        secret: Option<Secret>,
    ) -> Result<bool, AccessError> {
        self.edit_if(change, secret, |_| true).await
    }

    /// As [`Self::edit_with`], but does nothing unless `is_wanted` holds in the state whose records
    /// the edit replaces.
    async fn edit_if(
        &self,
        change: &Change,
        mut secret: Option<Secret>,
        is_wanted: impl Fn(&Snapshot) -> bool,
    ) -> Result<bool, AccessError> {
        let editing = async {
            // Concurrent edits would only fail each other's comparison.
            let _turn = self.group.access_turn.lock().await;
            let (mut was_sent, mut had_tokens) = (false, None);
            loop {
                self.recent_time().await?;
                let state = self.read(Read::Linearizable).await?;
                if !is_wanted(&state) {
                    return Ok(false);
                }
                // The checks below take the members and the machine version from the status.
                self.group.status_at(state.cursor()).await;
                let (time, context) = self.context(change, state.cursor().index);
                let records = Records::of(state.tree().clone());
                let is_first = !*had_tokens.get_or_insert(self.requires_tokens());
                let admitted = self.caller.check(&records, time);
                let command = match plan(&records, context, change) {
                    Ok(Some(command)) => admitted.map(|()| command)?,
                    // The earlier attempt may itself have ended the caller's rights.
                    Ok(None) if was_sent => return Ok(is_first),
                    Ok(None) => return admitted.map(|()| is_first),
                    // A copy of the earlier attempt has removed the record.
                    Err(Refusal::NoSuchToken | Refusal::NoSuchInvitation)
                        if was_sent && !matches!(change, Change::Redeem(..)) =>
                    {
                        return Ok(is_first);
                    }
                    Err(Refusal::InvitationExpired) if time.start().is_err() => {
                        return Err(AccessError::NoAgreedTime);
                    }
                    Err(refusal) => return admitted.and(Err(AccessError::Refused(refusal))),
                };
                let is_first_edit = records.revision() == 0;
                drop((state, records));
                self.check_support(change, is_first_edit).await?;
                if let Some(secret) = secret.take() {
                    let admission = Admission::new(None, Policy::default(), vec![secret]);
                    let request = AccessRequest::Merge(self.group.group, admission);
                    self.shared.send_access(request);
                }
                was_sent = true;
                let write = move |deadline| ClientOp::Write { command, deadline };
                match Call::new(&self.shared, AdminCall::new(self.group.group, write)).await {
                    Ok(Reply::Committed { cursor, outcome }) if outcome == APPLIED => {
                        return self.read(Read::AtLeast(cursor)).await.map(|_| is_first);
                    }
                    Ok(Reply::Committed { .. }) => {}
                    _ => return Err(AccessError::Unavailable),
                }
            }
        };
        let edited = timeout(self.shared.timeout, editing).await;
        edited.unwrap_or(Err(AccessError::Unavailable))
    }
}

/// Returns the time that is `ttl` after `now`, in milliseconds since the Unix epoch. The result is
/// within the year 9999, so that every date format can show it.
fn expiry(now: u64, ttl: std::time::Duration) -> u64 {
    const LATEST: u64 = 253_402_300_799_000;
    let ttl = u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX);
    now.saturating_add(ttl).min(LATEST)
}

impl fmt::Debug for Access {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Access")
            .field("group", &self.group.label)
            .finish_non_exhaustive()
    }
}
