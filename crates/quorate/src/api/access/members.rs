//! Closing admission, revoking members and rotating their secret.

use std::time::Duration;

use quorate_core::{MemberChange, MemberError, PeerId, access::Secret};
use quorate_state::access::{Change, Refusal};
use tokio::time::timeout;

use super::{Access, error::AccessError};
use crate::{
    api::{members, network::entropy},
    limits::ACCESS_CONFIRMATION,
    model::access::AccessStatus,
};

impl Access {
    /// Lists the current members, and from then on admits only listed peers, to the group and to
    /// the mesh. Admission cannot be opened again. Repeating the call changes nothing.
    ///
    /// # Errors
    /// See [`AccessError`].
    pub async fn close(&self) -> Result<AccessStatus, AccessError> {
        let secret = Secret::new(entropy());
        let change = Change::Close(secret.fingerprint());
        self.edit_with(&change, Some(secret)).await?;
        // Admission is closed, so a failure must not be reported. Members try again by themselves.
        self.store_names().await.unwrap_or_default();
        Ok(self.confirmations(ACCESS_CONFIRMATION).await)
    }

    /// Removes `peer` from the group if it is a member, bars its key for good, withdraws the
    /// invitations that it has created, and replaces the members' secret. Safe to repeat.
    ///
    /// Each member cuts the peer's links and mesh connections as it applies the revocation. The
    /// call waits up to [`ACCESS_CONFIRMATION`] for the members to report that. A member that is
    /// not [up to date](crate::access::PeerAccess::up_to_date) in the result may still admit the
    /// peer.
    ///
    /// # Errors
    /// See [`AccessError`]. A removal that would cost the quorum is refused, and changes nothing.
    pub async fn revoke_member(&self, peer: PeerId) -> Result<AccessStatus, AccessError> {
        self.require_closed().await?;
        if peer == self.shared.peer {
            return Err(AccessError::Refused(Refusal::OwnKey));
        }
        self.remove(peer).await?;
        let secret = Secret::new(entropy());
        let change = Change::Revoke(peer, secret.fingerprint());
        self.edit_with(&change, Some(secret)).await?;
        // A running peer joins again as a learner between the two steps.
        self.remove(peer).await?;
        Ok(self.confirmations(ACCESS_CONFIRMATION).await)
    }

    /// Replaces the members' secret: adds a new one, waits until the members have stored it, and
    /// retires the older ones. No link between members is interrupted.
    ///
    /// A member that is not [up to date](crate::access::PeerAccess::up_to_date) in the result gets
    /// the secret when it returns. If the call fails or is dropped, another call on any member
    /// completes the rotation.
    ///
    /// # Errors
    /// See [`AccessError`].
    pub async fn rotate_secret(&self) -> Result<AccessStatus, AccessError> {
        let status = self.require_closed().await?;
        let added = self.view().admission.policy.secrets.last().copied();
        // The peer that added a secret may have failed before it passed the secret on.
        let added = added.filter(|_| status.rotating && status.has_secret);
        let new = Secret::new(entropy());
        let secret = added.unwrap_or_else(|| new.fingerprint());
        let change = Change::AddSecret(secret);
        self.edit_with(&change, Some(new)).await?;
        self.confirmations(ACCESS_CONFIRMATION).await;
        self.edit(&Change::RetireBefore(secret)).await?;
        Ok(self.confirmations(ACCESS_CONFIRMATION).await)
    }

    async fn require_closed(&self) -> Result<AccessStatus, AccessError> {
        self.sync().await?;
        let time = self.latest_time();
        self.caller.check(&self.view().records, time)?;
        let status = Some(self.status()).filter(|it| it.closed);
        status.ok_or(AccessError::Refused(Refusal::AdmissionOpen))
    }

    async fn remove(&self, peer: PeerId) -> Result<(), AccessError> {
        match members::change(&self.shared, self.group.group, MemberChange::Remove, peer).await {
            Ok(()) | Err(MemberError::NotMember) => Ok(()),
            Err(MemberError::Unavailable) => Err(AccessError::Unavailable),
            Err(error) => Err(AccessError::Member(error)),
        }
    }

    /// Returns the status once all members are up to date, or after `limit`.
    async fn confirmations(&self, limit: Duration) -> AccessStatus {
        let confirmed = async {
            loop {
                let (changed, status) = (self.changed(), self.status());
                let is_closed = self.group.access.has_changed().is_err();
                if is_closed || status.peers.iter().all(|it| it.up_to_date != Some(false)) {
                    return;
                }
                changed.await;
            }
        };
        timeout(limit, confirmed).await.unwrap_or_default();
        self.status()
    }
}
