//! The request for committed entries from the log of this peer or of another peer.

use std::sync::Arc;

use quorate_core::{
    PeerId,
    wire::{LogReply, LogRequest},
};
use tokio::sync::{Notify, oneshot};

/// Asks the driver to pass `request` to `peer`, which may be this peer.
#[derive(Debug)]
pub(crate) struct FetchLog {
    pub(crate) peer: PeerId,
    pub(crate) request: LogRequest,
    /// Dropped without a value if the peer has no link, or if the link goes down.
    pub(crate) reply: oneshot::Sender<Fetched>,
    /// Notified while the reply, or a bulk message before it, is arriving.
    pub(crate) arriving: Arc<Notify>,
}

/// The outcome of a [`FetchLog`].
#[derive(Debug)]
#[cfg_attr(not(feature = "backup"), allow(dead_code))]
pub(crate) enum Fetched {
    Reply(LogReply),
    /// The peer runs a release that does not serve its log.
    Unsupported,
}
