//! The state that all handles of one network share with its driver.

use std::{
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, OnceLock, PoisonError, Weak,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use quorate_core::{GroupId, NetworkId, PeerId, Time};
use quorate_env::unstable::Locked as _;
use quorate_state::Machine;
use tokio::sync::{Semaphore, oneshot};

use super::{
    discovery::DiscoveryRequest, group_shared::GroupShared, members::MemberOp, queue::Mailbox,
    request::Request,
};
use crate::{
    base::{clock::Clock, memory::Memory},
    limits::TOKEN_CONTACT,
    model::{discovery::DiscoveryStatus, metrics::Meters},
};

type WeakGroup = (Weak<GroupShared>, Weak<dyn Machine>);

/// The state that all handles of one network share with its driver.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) mailbox: Mailbox,
    pub(crate) clock: Clock,
    pub(crate) memory: Arc<Memory>,
    /// This peer's metrics.
    pub(crate) meters: Arc<Meters>,
    pub(crate) peer: PeerId,
    pub(crate) network: NetworkId,
    /// The network's name.
    pub(crate) name: String,
    /// Whether this peer discovers others through a rendezvous directory.
    pub(crate) meets: bool,
    /// Whether this peer was given a ticket or has redeemed an invitation. Such a peer joins groups
    /// by default.
    pub(crate) invited: AtomicBool,
    /// The default timeout of an operation.
    pub(crate) timeout: Duration,
    /// The checkpoint directory. Present if the log is on disk, so that the peer keeps its identity
    /// across restarts.
    pub(crate) disk: Option<PathBuf>,
    /// Whether an earlier incarnation in this data directory has ended. If so, this peer never
    /// bootstraps a group.
    pub(crate) succeeds: bool,
    /// Whether this incarnation has ended, because other peers refused it as a copy.
    pub(crate) over: AtomicBool,
    /// The start of the driver's last turn, in nanoseconds of [`Self::uptime`].
    pub(crate) last_turn: AtomicU64,
    pub(crate) started: crate::base::clock::BootInstant,
    /// The reason why the endpoint closed, if it closed before the driver stopped.
    pub(crate) endpoint_failure: OnceLock<String>,
    /// Closed once the driver has finished shutting down.
    pub(crate) finished: Semaphore,
    /// The open groups. A group's files must be freed when its host and its handles are gone.
    pub(crate) groups: Mutex<Vec<WeakGroup>>,
    /// The last result of [`Self::discovery`].
    pub(crate) last_discovery: Mutex<Option<Arc<DiscoveryStatus>>>,
}

impl Shared {
    pub(crate) fn add_group(&self, group: &Arc<GroupShared>, machine: Weak<dyn Machine>) {
        let mut groups = self.groups.locked();
        groups.push((Arc::downgrade(group), machine));
    }

    /// Returns the open groups with their state machines, the oldest first.
    pub(crate) fn groups(&self) -> Vec<(Arc<GroupShared>, Arc<dyn Machine>)> {
        let groups = self.groups.locked();
        let groups = groups.iter();
        let open = groups.filter_map(|(group, machine)| group.upgrade().zip(machine.upgrade()));
        open.collect()
    }

    /// Sends a membership request that has no reply. A driver that has ended needs none.
    pub(crate) fn tell(&self, group: GroupId, op: MemberOp) {
        drop(self.mailbox.enter(Request::Members(group, Box::new(op))));
    }

    /// Asks the driver for the status of discovery. Returns `None` if the network is closed.
    pub(crate) async fn discovery(&self) -> Option<Arc<DiscoveryStatus>> {
        let (reply, answer) = oneshot::channel();
        let request = Request::Discovery(Box::new(DiscoveryRequest::Status(reply)));
        self.mailbox.enter(request).ok()?;
        let status = Arc::new(answer.await.ok()?);
        let last = self.last_discovery.lock();
        *last.unwrap_or_else(PoisonError::into_inner) = Some(Arc::clone(&status));
        Some(status)
    }

    pub(crate) fn last_discovery(&self) -> Option<Arc<DiscoveryStatus>> {
        let last = self.last_discovery.lock();
        last.unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Returns true if the driver has not run for [`TOKEN_CONTACT`], as in a paused process or a
    /// suspended machine. A peer with links wakes far more often.
    pub(crate) fn was_paused(&self) -> bool {
        self.was_paused_at(self.uptime())
    }

    pub(crate) fn was_paused_at(&self, uptime: Time) -> bool {
        uptime.since(Time(self.last_turn.load(Ordering::Acquire))) >= TOKEN_CONTACT
    }

    /// Returns the time since the start, including suspends.
    pub(crate) fn uptime(&self) -> Time {
        Time(0).after(self.started.elapsed())
    }

    /// Returns this peer's data directory, if it has one.
    pub(crate) fn data_dir(&self) -> Option<&Path> {
        self.disk.as_deref()?.parent()
    }
}
