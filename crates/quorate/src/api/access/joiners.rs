//! Invitations, and both sides of a joiner's admission.

use std::{
    future::Future,
    panic::AssertUnwindSafe,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use futures::{FutureExt as _, StreamExt as _, stream};
use quorate_core::{PeerId, wire::Redemption};
use quorate_state::access::{Change, InvitationInfo, Refusal, hash};
use tokio::{
    sync::{mpsc, oneshot},
    time::{sleep, timeout},
};

use super::{
    Access,
    error::{AccessError, RedeemError},
    expiry,
};
use crate::{
    api::network::{AddPeerError, Network, entropy},
    base::ticket::{Ticket, invitation::Invitation},
    limits::{ACCESS_RETRY, CREDENTIAL, JOINERS},
    mailbox::access::{AccessRequest, Joiner},
};

impl Access {
    /// Creates an invitation that names this peer of `network`, which must [admit](Self::admit)
    /// joiners. It expires after `ttl`, and lists one key unless it is `reusable`.
    ///
    /// # Errors
    /// See [`AccessError`].
    pub async fn invite(
        &self,
        network: &Network,
        ttl: Duration,
        reusable: bool,
    ) -> Result<(Invitation, InvitationInfo), AccessError> {
        let (code, expires) = (entropy(), expiry(self.recent_time().await?.start()?, ttl));
        let hash = hash(&code);
        let change = Change::Invite {
            hash,
            expires,
            reusable,
        };
        self.edit(&change).await?;
        let info = self.view().records.invitation(&hash);
        let info = info.ok_or(AccessError::Refused(Refusal::NoSuchInvitation))?;
        let (name, addresses) = (network.name(), network.ticket_addresses());
        let invitation = Invitation::new(name, &self.group.label, network.peer(), addresses, code);
        Ok((invitation, info))
    }

    /// Withdraws the invitation with this [id](InvitationInfo::id). Peers that have used it stay.
    ///
    /// # Errors
    /// See [`AccessError`].
    pub async fn revoke_invitation(&self, id: &str) -> Result<(), AccessError> {
        let change = Change::RevokeInvitation(id.to_owned());
        self.edit(&change).await.map(drop)
    }

    /// Answers the joiners that dial this peer, until the network closes or the next call. Must be
    /// called in a tokio runtime.
    ///
    /// An admitted joiner's key is listed, and the joiner receives `secret`: the network's secret,
    /// from which it derives the group's key. A listed key and a valid invitation are admitted.
    /// `callback` decides about any other credential, and sees the key that TLS has authenticated.
    /// It has [`quorate_net::limits::HANDSHAKE_TIMEOUT`], and runs for up to [`JOINERS`] at once.
    /// A panic in it refuses the joiner. A revoked key is never admitted.
    ///
    /// Meanwhile this peer stores the members' names in a closed group, so that operators can
    /// revoke a former member by its name.
    pub fn admit<F>(
        &self,
        secret: [u8; 32],
        callback: impl Fn(PeerId, Vec<u8>) -> F + Send + Sync + 'static,
    ) where
        F: Future<Output = bool> + Send,
    {
        let (queue, mut joiners) = mpsc::channel(JOINERS);
        let request = AccessRequest::Admit(self.group.label.clone(), queue);
        self.shared.send_access(request);
        self.group.admits_joiners.store(true, Relaxed);
        let this = Arc::new((self.clone(), callback));
        let answer = move |joiner: Joiner| {
            let this = Arc::clone(&this);
            async move {
                let (access, callback) = &*this;
                let Joiner { link, peer, .. } = joiner;
                let deciding = async {
                    let redeem = Change::Redeem(peer, hash(&joiner.credential));
                    // One joiner's input must not end the admission of all others.
                    let asking = async { callback(peer, joiner.credential).await };
                    let asking = AssertUnwindSafe(asking).catch_unwind();
                    match access.edit(&redeem).await {
                        Err(AccessError::Refused(Refusal::NoSuchInvitation))
                            if asking.await.unwrap_or(false) =>
                        {
                            access.edit(&Change::List(peer)).await
                        }
                        result => result,
                    }
                };
                let answer = match timeout(quorate_net::limits::HANDSHAKE_TIMEOUT, deciding).await {
                    Ok(Ok(_)) => access.admitted(peer, secret),
                    // The link times out, and the joiner asks again.
                    Err(_) | Ok(Err(AccessError::Unavailable | AccessError::Closed)) => return,
                    Ok(Err(error)) => Redemption::Refused(error.to_string()),
                };
                let request = AccessRequest::Answer(link, answer);
                access.shared.send_access(request);
            }
        };
        let joiners = stream::poll_fn(move |cx| joiners.poll_recv(cx));
        let access = self.clone();
        tokio::spawn(async move {
            tokio::select! {
                () = joiners.for_each_concurrent(JOINERS, answer) => {}
                () = access.keep_names() => {}
            }
        });
    }

    fn admitted(&self, joiner: PeerId, secret: [u8; 32]) -> Redemption {
        let configuration = self.group.status.borrow().configuration.clone();
        let voters = configuration.voters.iter().chain(&configuration.outgoing);
        let admission = &self.view().admission;
        // The status may be older than the admission, and the joiner gets no revoked keys.
        let voters = voters.filter(|it| !admission.policy.revoked.contains_key(&it.peer));
        let known = voters.map(|it| it.peer).chain([self.shared.peer]);
        match admission.unless_revoked(joiner, known) {
            Some(admission) => Redemption::Admitted {
                secret,
                group: self.group.group,
                admission,
            },
            None => Redemption::Refused(AccessError::Refused(Refusal::Revoked).to_string()),
        }
    }
}

impl Network {
    /// Presents an invitation to the member that it names, which lists this peer's key. Returns a
    /// ticket with the network's secret.
    ///
    /// Call this before the group is opened and the mesh is joined. As with a ticket, groups are
    /// then only joined by default. A peer with a data directory remembers its admission, and needs
    /// only the secret at later starts. A listed key succeeds with any credential, and uses none
    /// up.
    ///
    /// Retries until the network's timeout. Cancel-safe: the invitation may have been used, and
    /// another call with the same key succeeds.
    ///
    /// # Errors
    /// See [`RedeemError`].
    pub async fn redeem(&self, invitation: &Invitation) -> Result<Ticket, RedeemError> {
        let (shared, invitation) = (self.shared(), invitation.clone());
        let (peer, addresses, network) =
            (invitation.peer, invitation.addresses, invitation.network);
        let (group, credential) = (invitation.group, invitation.credential);
        if network != shared.name {
            let invitation = network;
            return Err(RedeemError::OtherNetwork { invitation });
        }
        if group.len() + credential.len() > CREDENTIAL {
            return Err(RedeemError::TooLarge);
        }
        let request = Redemption::Request { group, credential };
        let asking = async {
            while !shared.finished.is_closed() {
                let (reply, answer) = oneshot::channel();
                let ask = AccessRequest::Redeem(peer, addresses.clone(), request.clone(), reply);
                shared.send_access(ask);
                match answer.await {
                    Ok(answer) => return Ok(answer),
                    Err(_) => sleep(ACCESS_RETRY).await,
                }
            }
            Err(RedeemError::Closed)
        };
        let answer = timeout(shared.timeout, asking).await;
        match answer.map_err(|_| RedeemError::Unreachable)?? {
            Redemption::Admitted {
                secret,
                group,
                admission,
            } => {
                shared.invited.store(true, Relaxed);
                shared.send_access(AccessRequest::Merge(group, admission));
                // The reply also shows that the driver has taken the admission.
                if self.add_peer(peer, addresses.clone()).await == Err(AddPeerError::Closed) {
                    return Err(RedeemError::Closed);
                }
                Ok(Ticket {
                    network,
                    secret,
                    peer,
                    addresses,
                })
            }
            Redemption::Refused(reason) => {
                let escape = |it: char| match it.is_control() {
                    true => it.escape_default().to_string(),
                    false => it.to_string(),
                };
                Err(RedeemError::Refused(reason.chars().map(escape).collect()))
            }
            _ => Err(RedeemError::Unreachable),
        }
    }
}
