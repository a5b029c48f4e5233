//! The state of one group that its handles share with the driver.

use crate::limits::{OWN_PRECEDENCE_REQUESTS, SUBMITTED_COMMANDS};
use crate::model::{
    access::AccessView, application::Application, checkpoints::CheckpointHandle,
    group_time::AgreedClock, leader_clock::LeaderClock, precedence::Precedence,
    snapshot::Published, status::GroupStatus,
};
use quorate_core::{Cursor, GroupId};
use quorate_env::unstable::Locked as _;
use std::{
    any::Any,
    panic::AssertUnwindSafe,
    sync::{
        Arc, MutexGuard, OnceLock, Weak,
        atomic::{AtomicBool, AtomicU32},
    },
};
use tokio::sync::{Mutex, Semaphore, watch};

/// The state of a group that the driver publishes to the group's handles.
#[derive(Debug)]
pub(crate) struct GroupShared {
    pub(crate) group: GroupId,
    pub(crate) label: String,
    /// The group's name in metrics and log lines, which no other group of this peer has.
    pub(crate) log_label: String,
    /// The group's `Procedures`, whose type belongs to a higher layer.
    pub(crate) procedures: std::sync::Mutex<Option<Weak<dyn Any + Send + Sync>>>,
    application: std::sync::Mutex<Application>,
    pub(crate) status: watch::Receiver<GroupStatus>,
    pub(crate) access: watch::Receiver<AccessView>,
    /// Held during an edit of the access records. The released handles are unwind-safe, and a
    /// panic leaves no partial state in this lock or in the cell of the outbox.
    pub(crate) access_turn: AssertUnwindSafe<Mutex<()>>,
    /// Whether the program answers the joiners that dial this peer.
    pub(crate) admits_joiners: AtomicBool,
    pub(crate) precedence: watch::Sender<Precedence>,
    /// One permit for each request for precedence that this peer may have.
    pub(crate) reservations: Arc<Semaphore>,
    pub(crate) clock: AssertUnwindSafe<AgreedClock>,
    pub(crate) leader_clock: LeaderClock,
    pub(crate) problem_sources: super::problems::ProblemSources,
    pub(crate) published: Published,
    /// Present if the peer has a data directory.
    pub(crate) checkpoints: Option<CheckpointHandle>,
    /// One permit for each submitted command whose result may be outstanding.
    pub(crate) feeding: Arc<Semaphore>,
    /// One permit, which orders the writes that wait for an upgrade of the state machine.
    pub(crate) upgrade_turn: Semaphore,
    /// Whether a write has timed out waiting for that upgrade, so that later writes need not wait.
    pub(crate) upgrade_is_late: AtomicBool,
    /// Whether this peer leaves the group when its network closes, although it has a disk.
    pub(crate) leaves_on_close: AtomicBool,
    /// How often the timeout of a registration is doubled, because the group commits slowly.
    pub(crate) slow_registrations: AtomicU32,
    /// Set by the request that opens the group.
    pub(crate) safeguards: OnceLock<Safeguards>,
    /// The queue of the group's outbox, once it is open.
    #[cfg(feature = "outbox")]
    pub(crate) outbox: AssertUnwindSafe<tokio::sync::OnceCell<quorate_outbox::Queue>>,
}

/// This peer's own settings. The status has them only once the peer is a member.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Safeguards {
    /// The machine version of the upgrade hold.
    pub(crate) held_version: Option<u32>,
    /// Whether the peer has a limit on the state's size.
    pub(crate) has_quota: bool,
    /// Whether the machine is the built-in one, whose versions also govern the client table.
    pub(crate) is_built_in: bool,
}

impl GroupShared {
    pub(crate) fn new(
        group: GroupId,
        label: &str,
        log_label: &str,
        status: watch::Receiver<GroupStatus>,
        access: watch::Receiver<AccessView>,
        checkpoints: Option<CheckpointHandle>,
    ) -> Self {
        Self {
            access,
            access_turn: Default::default(),
            admits_joiners: false.into(),
            precedence: Default::default(),
            reservations: Arc::new(Semaphore::new(OWN_PRECEDENCE_REQUESTS)),
            clock: Default::default(),
            leader_clock: Default::default(),
            problem_sources: Default::default(),
            group,
            label: label.to_owned(),
            log_label: log_label.to_owned(),
            procedures: Default::default(),
            application: Default::default(),
            status,
            published: Published::default(),
            checkpoints,
            feeding: Arc::new(Semaphore::new(SUBMITTED_COMMANDS)),
            upgrade_turn: Semaphore::new(1),
            upgrade_is_late: false.into(),
            leaves_on_close: false.into(),
            slow_registrations: 0.into(),
            safeguards: Default::default(),
            #[cfg(feature = "outbox")]
            outbox: Default::default(),
        }
    }

    pub(crate) fn application(&self) -> MutexGuard<'_, Application> {
        self.application.locked()
    }

    pub(crate) fn safeguards(&self) -> Safeguards {
        self.safeguards.get().copied().unwrap_or_default()
    }

    /// Waits until the network has closed.
    pub(crate) async fn closed(&self) {
        // The status changes with every write, and this channel rarely does.
        let mut access = self.access.clone();
        while access.changed().await.is_ok() {}
    }

    /// Waits until the status shows a state that has applied `cursor`, or the group is closed.
    ///
    /// The driver answers a read before it publishes the status of the same turn.
    pub(crate) async fn status_at(&self, cursor: Cursor) {
        let mut status = self.status.clone();
        let shown = status.wait_for(|status| status.applied.index >= cursor.index || status.closed);
        drop(shown.await);
    }
}
