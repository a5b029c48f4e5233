//! [`When`]: futures that wait for a condition on a group's status.

use std::{
    future::Future,
    panic::AssertUnwindSafe,
    sync::{Arc, Weak},
};

use quorate_core::{Cursor, Member, PeerId, Role, limits::VOTERS};
use tokio::sync::watch;

use crate::{
    mailbox::{members::MemberOp, shared::Shared},
    model::status::GroupStatus,
};

/// Waits for conditions on a group's status. Created by [`crate::Group::when`].
///
/// A condition is checked at the first poll and whenever the status changes. The futures are
/// cancel-safe. They have no timeout, so wrap them in one where that matters.
#[derive(Clone, Debug)]
pub struct When {
    status: watch::Receiver<GroupStatus>,
    /// The wrapper keeps the auto traits that this type was released with.
    shared: Arc<AssertUnwindSafe<Weak<Shared>>>,
}

/// The network was closed before the condition was met.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the network was closed before the condition was met")]
#[non_exhaustive]
pub struct WhenClosed;

impl When {
    pub(crate) fn new(shared: &Arc<Shared>, status: watch::Receiver<GroupStatus>) -> Self {
        let shared = Arc::new(AssertUnwindSafe(Arc::downgrade(shared)));
        Self { status, shared }
    }

    fn ask_for_voters(&self, voters: usize) {
        let group = self.status.borrow().group;
        if let Some(shared) = self.shared.upgrade() {
            shared.tell(group, MemberOp::AskForVoters(voters));
        }
    }

    /// Waits until this peer knows a leader, and returns the leader.
    ///
    /// # Errors
    /// [`WhenClosed`].
    pub fn leader_elected(
        &self,
    ) -> impl Future<Output = Result<Member, WhenClosed>> + Send + use<> {
        let known = self.meets(|status| status.leader.is_some());
        async move { known.await?.leader.ok_or(WhenClosed) }
    }

    /// Waits until this peer knows a leader other than `peer`, and returns that leader.
    ///
    /// # Errors
    /// [`WhenClosed`].
    pub fn leader_other_than(
        &self,
        peer: PeerId,
    ) -> impl Future<Output = Result<Member, WhenClosed>> + Send + use<> {
        let other = move |status: &GroupStatus| status.leader.filter(|other| other.peer != peer);
        let known = self.meets(move |status| other(status).is_some());
        async move { other(&known.await?).ok_or(WhenClosed) }
    }

    /// Waits until this peer has caught up with the leader; see [`GroupStatus::is_caught_up`].
    ///
    /// # Errors
    /// [`WhenClosed`].
    pub fn caught_up(
        &self,
    ) -> impl Future<Output = Result<GroupStatus, WhenClosed>> + Send + use<> {
        self.meets(GroupStatus::is_caught_up)
    }

    /// Waits until this peer has lost its quorum; see [`GroupStatus::lacks_quorum`].
    ///
    /// A [`crate::Changes`] stream is silent on such a peer, so a watcher waits for this beside the
    /// stream. A silent partition shows only after the links have timed out. [`Self::caught_up`]
    /// waits for the recovery.
    ///
    /// # Errors
    /// [`WhenClosed`].
    pub fn quorum_lost(
        &self,
    ) -> impl Future<Output = Result<GroupStatus, WhenClosed>> + Send + use<> {
        self.meets(GroupStatus::lacks_quorum)
    }

    /// Waits until the committed configuration has at least `n` members, learners included.
    ///
    /// # Errors
    /// [`WhenClosed`].
    pub fn members(
        &self,
        n: usize,
    ) -> impl Future<Output = Result<GroupStatus, WhenClosed>> + Send + use<> {
        self.meets(move |status| {
            status.configuration_committed && status.configuration.members().len() >= n
        })
    }

    /// Waits until the committed configuration has at least `n` voters and is not joint.
    ///
    /// The call also asks for those voters: peers in memory then get votes even if that makes a
    /// durable group depend on them, and absent voters are not removed below `n`.
    ///
    /// # Errors
    /// [`WhenClosed`].
    pub fn voters(
        &self,
        n: usize,
    ) -> impl Future<Output = Result<GroupStatus, WhenClosed>> + Send + use<> {
        self.ask_for_voters(n);
        self.meets(move |status| {
            let configuration = &status.configuration;
            status.configuration_committed
                && !configuration.is_joint()
                && configuration.voters.len() >= n
        })
    }

    /// Waits until this peer has applied all entries up to `cursor`.
    ///
    /// # Errors
    /// [`WhenClosed`].
    pub fn applied(
        &self,
        cursor: Cursor,
    ) -> impl Future<Output = Result<GroupStatus, WhenClosed>> + Send + use<> {
        self.meets(move |status| status.applied.index >= cursor.index)
    }

    /// Waits until this peer is in `role`.
    ///
    /// # Errors
    /// [`WhenClosed`].
    pub fn role(
        &self,
        role: Role,
    ) -> impl Future<Output = Result<GroupStatus, WhenClosed>> + Send + use<> {
        self.meets(move |status| status.genesis.is_some() && status.role == role)
    }

    /// Waits until this peer is a voter in the committed configuration.
    ///
    /// On a peer in memory, the call asks for as many [voters](Self::voters) as the target allows.
    ///
    /// # Errors
    /// [`WhenClosed`].
    pub fn voter(&self) -> impl Future<Output = Result<GroupStatus, WhenClosed>> + Send + use<> {
        if self
            .shared
            .upgrade()
            .is_some_and(|shared| shared.disk.is_none())
        {
            self.ask_for_voters(VOTERS);
        }
        self.meets(|status| status.configuration_committed && status.is_voter())
    }

    /// Waits until `condition` returns true, and returns the status that satisfied it.
    ///
    /// # Errors
    /// [`WhenClosed`].
    pub fn holds<C>(
        &self,
        mut condition: C,
    ) -> impl Future<Output = Result<GroupStatus, WhenClosed>> + Send + use<C>
    where
        C: FnMut(&GroupStatus) -> bool + Send,
    {
        let mut watched = self.status.clone();
        async move {
            loop {
                // The condition gets a copy, because it may read the group's status itself. If the
                // lock were still held, that read could deadlock with the driver's next update.
                let status = watched.borrow_and_update().clone();
                if condition(&status) {
                    return Ok(status);
                }
                if status.closed || watched.changed().await.is_err() {
                    return Err(WhenClosed);
                }
            }
        }
    }

    /// As [`Self::holds`], for a condition that reads only its argument. The status is then not
    /// copied for each check.
    fn meets<C>(
        &self,
        mut condition: C,
    ) -> impl Future<Output = Result<GroupStatus, WhenClosed>> + Send + use<C>
    where
        C: FnMut(&GroupStatus) -> bool + Send,
    {
        let mut watched = self.status.clone();
        async move {
            let found = watched
                .wait_for(|status| status.closed || condition(status))
                .await
                .map_err(|_| WhenClosed)?
                .clone();
            if found.closed && !condition(&found) {
                return Err(WhenClosed);
            }
            Ok(found)
        }
    }
}
