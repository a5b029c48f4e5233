//! The closed groups that decide who may use the mesh.
//!
//! Without a closed group, the mesh key alone admits a peer. Otherwise one closed group must admit
//! the peer, and none may have revoked it.

use std::sync::Mutex;

use quorate_core::{
    PeerId,
    access::{Admission, Fingerprint, Secret},
    limits::SECRETS,
};
use quorate_env::unstable::Locked as _;

/// The reason for refusing a peer that no closed group admits.
pub(super) const NOT_ADMITTED: &str =
    "admission is closed: run this on a member's machine, or join with an invitation";

/// The most secrets that one handshake proves.
pub(super) const PROOFS: usize = 4 * SECRETS;

/// The admissions of the closed groups.
#[derive(Debug, Default)]
pub(super) struct Admissions(Mutex<Vec<Admission>>);

impl Admissions {
    pub(super) fn set(&self, mut admissions: Vec<Admission>) {
        admissions.retain(|it| it.policy.is_closed);
        *self.0.locked() = admissions;
    }

    /// Returns the secrets that this peer proves, and that it can verify.
    pub(super) fn secrets(&self) -> Vec<Secret> {
        let admissions = self.0.locked();
        let secrets = admissions.iter().flat_map(Admission::named_secrets);
        secrets.take(PROOFS).collect()
    }

    /// Returns true if `peer`, which has proven the secrets `proven`, is admitted.
    pub(super) fn admits(&self, peer: PeerId, proven: &[Fingerprint]) -> bool {
        let admissions = self.0.locked();
        let policies = || admissions.iter().map(|it| &it.policy);
        let is_revoked = policies().any(|it| it.revoked.contains_key(&peer));
        admissions.is_empty() || (!is_revoked && policies().any(|it| it.admits(peer, proven)))
    }
}
