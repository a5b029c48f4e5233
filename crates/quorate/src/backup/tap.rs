//! Requests to the driver for a group's log and state.
//!
//! Each function returns `None` if the network is closed, or if the group has no usable state on
//! this peer: it has not caught up with a leader, has diverged, or has left.

use quorate_core::{GroupId, Index};
use tokio::sync::oneshot;

use crate::{
    api::group::request,
    mailbox::{
        request::Request,
        shared::Shared,
        tap::{Forked, LogRange, TapRequest},
    },
};

pub(crate) async fn ask<R>(
    shared: &Shared,
    group: GroupId,
    make: impl FnOnce(oneshot::Sender<R>) -> TapRequest,
) -> Option<R> {
    request(shared, |reply| Request::Tap(group, Box::new(make(reply)))).await
}

/// Returns the first applied entries in `(after, upto]`, within the limits `BACKUP_READ_*`.
pub(crate) async fn read_log(
    shared: &Shared,
    group: GroupId,
    after: Index,
    upto: Index,
) -> Option<LogRange> {
    let make = |reply| TapRequest::Log { after, upto, reply };
    ask(shared, group, make).await
}

/// Forks the current state in O(1).
pub(crate) async fn fork(shared: &Shared, group: GroupId) -> Option<Forked> {
    ask(shared, group, TapRequest::Fork).await
}
