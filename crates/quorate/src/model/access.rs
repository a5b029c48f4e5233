//! The access records and the admission of a group, as its handles see them.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use quorate_core::{
    PeerId, Time,
    access::{Admission, Policy, Progress},
};
use quorate_state::{
    Fork,
    access::{InvitationInfo, Records, Token},
};
use tokio::time::Instant;

use crate::base::clock::BootInstant;

/// The state of access control that the driver publishes for one group.
#[derive(Debug, Default)]
pub(crate) struct AccessView {
    pub(crate) records: Records,
    pub(crate) admission: Admission,
    /// Whether `admission` has taken the policy of a state that had caught up.
    pub(crate) is_known: bool,
    pub(crate) others: BTreeMap<PeerId, Progress>,
    pub(crate) contact: Contact,
    /// `None` while the state is current without further confirmations.
    pub(crate) confirmation: Option<Confirmation>,
    /// Whether this peer is the only voter, so that nothing is committed without it.
    pub(crate) is_sole_voter: bool,
}

/// Whether this peer follows a leader's log, and so would learn of a revocation.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum Contact {
    #[default]
    Never,
    Now,
    LostAt(Instant),
}

/// The last time at which the leader confirmed a commit index that this peer has applied.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Confirmation {
    pub(crate) at: Time,
    /// An instant, and the age at that instant.
    noted: (BootInstant, Duration),
}

impl Confirmation {
    pub(crate) fn new(at: Time, now: Time) -> Self {
        let noted = (BootInstant::now(), now.since(at));
        Self { at, noted }
    }

    /// Returns the time since the confirmation, including suspends.
    pub(crate) fn age(&self) -> Duration {
        self.noted.0.elapsed() + self.noted.1
    }
}

/// The admission of a group, as one peer knows it.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct AccessStatus {
    /// Whether only listed peers are admitted.
    pub closed: bool,
    /// Whether the group has ever stored a token, and so refuses anonymous callers.
    pub requires_tokens: bool,
    /// Whether a rotation has added a secret and has not retired the previous one.
    pub rotating: bool,
    /// Whether this peer holds the members' newest secret. True in an open group.
    pub has_secret: bool,
    /// The members, the listed peers and the revoked peers, ordered by key.
    pub peers: Vec<PeerAccess>,
    /// The invitations, including some that have expired.
    pub invitations: Vec<InvitationInfo>,
}

/// One peer of an [`AccessStatus`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct PeerAccess {
    /// The peer's key.
    pub peer: PeerId,
    /// Whether the key is revoked.
    pub revoked: bool,
    /// The member that invited the peer.
    pub admitted_by: Option<PeerId>,
    /// Whether the member has reported that it stores the latest list and secret. `None` for a peer
    /// that is no member.
    pub up_to_date: Option<bool>,
}

impl AccessView {
    /// Returns the status on the peer `me`, in a group with these members.
    pub(crate) fn status(&self, me: PeerId, members: &BTreeSet<PeerId>) -> AccessStatus {
        let (policy, own) = (&self.admission.policy, self.admission.progress());
        let is_up_to_date = |peer| {
            let progress = self.others.get(&peer).filter(|_| peer != me);
            let progress = progress.or((peer == me).then_some(&own));
            let is_current = |it: &Progress| it.revision >= policy.revision && it.has_secret;
            policy.revision == 0 || progress.is_some_and(is_current)
        };
        let mut status = status_of(policy, &self.records, members);
        status.has_secret = own.has_secret;
        for it in &mut status.peers {
            it.up_to_date = it.up_to_date.map(|_| is_up_to_date(it.peer));
        }
        status
    }
}

fn status_of(policy: &Policy, records: &Records, members: &BTreeSet<PeerId>) -> AccessStatus {
    let keys = policy.listed.keys().chain(policy.revoked.keys());
    let describe = |peer: &PeerId| {
        let revoked = policy.revoked.contains_key(peer);
        PeerAccess {
            peer: *peer,
            revoked,
            admitted_by: policy.listed.get(peer).and_then(|it| it.by),
            up_to_date: (members.contains(peer) && !revoked).then_some(false),
        }
    };
    let peers = BTreeSet::from_iter(keys.chain(members));
    AccessStatus {
        closed: policy.is_closed,
        requires_tokens: policy.has_tokens,
        rotating: policy.accepted > 1,
        has_secret: !policy.is_closed,
        peers: peers.into_iter().map(describe).collect(),
        invitations: records.invitations(),
    }
}

/// Returns the tokens and the admission that a recovered or restored state holds; O(records).
pub fn records(state: &Fork) -> (Vec<Token>, AccessStatus) {
    let records = Records::of(state.tree.clone());
    let status = status_of(&records.policy(), &records, &BTreeSet::new());
    (records.tokens(), status)
}
