//! The requests that concern access control.

use quorate_core::{
    GroupId, LinkId, PeerId,
    access::{Admission, Progress},
    wire::{Capabilities, Redemption},
};
use quorate_net::Address;
use tokio::sync::{mpsc, oneshot};

/// One request.
#[derive(Debug)]
pub(crate) enum AccessRequest {
    /// Merge a new secret, or the admission that an inviter has sent.
    Merge(GroupId, Admission),
    /// The admissions are stored.
    Saved(Vec<(GroupId, Progress)>),
    /// Return, for each peer, whether it has the capability, or `None` without a link.
    Support(
        Capabilities,
        Vec<PeerId>,
        oneshot::Sender<Vec<Option<bool>>>,
    ),
    /// Pass the joiners of the group with this label to the queue.
    Admit(String, mpsc::Sender<Joiner>),
    /// Answer a joiner.
    Answer(LinkId, Redemption),
    /// Dial an inviter, send it the request, and return its answer. The sender is dropped if the
    /// link fails.
    Redeem(
        PeerId,
        Vec<Address>,
        Redemption,
        oneshot::Sender<Redemption>,
    ),
}

/// A peer that asks for admission.
pub(crate) struct Joiner {
    pub(crate) link: LinkId,
    pub(crate) peer: PeerId,
    pub(crate) credential: Vec<u8>,
}

impl std::fmt::Debug for Joiner {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Joiner").finish_non_exhaustive()
    }
}

impl super::shared::Shared {
    /// Queues a request. A driver that has stopped drops it, and with it any reply channel.
    pub(crate) fn send_access(&self, request: AccessRequest) {
        let request = super::request::Request::Access(Box::new(request));
        drop(self.mailbox.enter(request));
    }
}
