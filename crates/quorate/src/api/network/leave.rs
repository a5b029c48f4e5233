//! What a closing peer does for its groups: it leaves them, or transfers its leadership.

use std::{sync::atomic::Ordering, time::Duration};

use tokio::{sync::oneshot, time::timeout};

use crate::{
    base::clock::Clock,
    limits::LEAVE_TIME,
    mailbox::{request::Request, shared::Shared},
    model::voting::could_leave,
};

/// The longest wait for the removal of a peer that is to leave when it closes.
pub const LEAVE_ON_CLOSE_TIME: Duration = Duration::from_secs(60);

/// Leaves the groups that were opened with [`crate::GroupBuilder::leave_on_close`].
///
/// A stop in the middle of the change can end the quorum, and slow disks need longer than
/// [`LEAVE_TIME`]. The wait therefore goes on while the change has the voters that it needs.
pub(super) async fn as_asked(shared: &Shared) {
    let mut groups = shared.groups();
    groups.retain(|(group, _)| group.leaves_on_close.load(Ordering::Relaxed));
    if groups.is_empty() {
        return;
    }
    let mut over = send(shared, LEAVE_ON_CLOSE_TIME, true);
    let began = Clock::date(shared.clock.now());
    let may_succeed =
        || (groups.iter()).any(|(group, _)| could_leave(&group.status.borrow(), began));
    let waiting = async { while timeout(LEAVE_TIME, &mut over).await.is_err() && may_succeed() {} };
    timeout(LEAVE_ON_CLOSE_TIME, waiting)
        .await
        .unwrap_or_default();
}

/// Leaves all groups if the log is in memory, and otherwise transfers leadership. Gives up after
/// [`LEAVE_TIME`].
pub(super) async fn briefly(shared: &Shared) {
    drop(timeout(LEAVE_TIME, send(shared, LEAVE_TIME, false)).await);
}

/// The result completes when every group has replied, or when the driver has stopped.
fn send(shared: &Shared, limit: Duration, is_asked: bool) -> oneshot::Receiver<()> {
    let (done, over) = oneshot::channel();
    let request = Request::Leave {
        deadline: shared.clock.time().after(limit),
        is_asked,
        done,
    };
    shared.mailbox.enter(request).unwrap_or_default();
    over
}
