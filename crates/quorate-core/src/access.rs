//! Admission: which peers may use a link for a group. This module has no stable API.
//!
//! The group's state holds a [`Policy`]. Each peer keeps the newest one that it has seen in an
//! [`Admission`], which it also stores, because a restarted peer accepts links before it has
//! replayed its log.
//!
//! A closed group admits a peer that proves the group's key and is one of these:
//!
//! | Peer | Reason |
//! |---|---|
//! | A voter of the latest configuration | An outdated list must not cost the group its quorum. |
//! | Listed | |
//! | A holder of an accepted [`Secret`] | It may have been listed while this peer was offline. |
//!
//! Invariant: no revoked peer holds an accepted secret. The change that revokes a peer accepts only
//! a new secret, and a peer passes on a secret only after it has applied the change that named it.
//! The log holds only fingerprints, because a revoked peer may still receive that very entry.
//!
//! Rejected alternative: a signature of the inviting member on each key. A returning member would
//! need a chain of them back to a key that it knows, and the core would need public-key
//! cryptography.

use std::{collections::BTreeMap, fmt};

use serde::{Deserialize, Serialize};

use crate::{
    cursor::Index,
    entry::ClientSequence,
    id::{GenesisId, GroupId, GroupKey, PeerId},
    limits,
};

/// The idempotency key of a command on the runtime's own records. No registration has this client
/// id, and no client's key has an open number of 0.
pub const SYSTEM: ClientSequence = ClientSequence {
    client: Index(u64::MAX),
    sequence: 0,
    open: 0,
};

/// A secret of the listed peers. It never appears in `Debug` output.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Secret([u8; 32]);

/// The hash by which the log names a [`Secret`].
pub type Fingerprint = [u8; 32];

impl Secret {
    /// Uses 32 random bytes as a secret.
    pub fn new(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }

    /// Returns the secret's fingerprint.
    pub fn fingerprint(&self) -> Fingerprint {
        blake3::derive_key("quorate 2026 fingerprint of a members' secret", &self.0)
    }

    /// Returns the key with which a handshake proves the secret.
    pub fn key(&self) -> GroupKey {
        let derived = blake3::derive_key("quorate 2026 proof of a members' secret", &self.0);
        GroupKey::secret("", derived)
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(..)")
    }
}

/// The part of a group's access records that a peer needs before it has the state.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Policy {
    /// The revision of the records at the policy's last change, or 0 if the group has no records.
    pub revision: u64,
    /// Whether the group has ever stored a token.
    pub has_tokens: bool,
    /// Whether the group's key alone admits no peer.
    pub is_closed: bool,
    /// The admitted keys.
    pub listed: BTreeMap<PeerId, Listing>,
    /// The revoked keys, each with a log index at which it was no voter.
    pub revoked: BTreeMap<PeerId, Index>,
    /// The latest secrets, oldest first.
    pub secrets: Vec<Fingerprint>,
    /// How many of the newest secrets are accepted. The others are retired.
    pub accepted: usize,
}

/// How a key came to be listed.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Listing {
    /// The member that invited the peer.
    pub by: Option<PeerId>,
    /// The revision of the listing, if a full list may drop it. That applies to reusable
    /// invitations and callbacks, whose peers may have a new key at each start.
    pub evictable: Option<u64>,
}

impl Policy {
    /// Returns true if the policy admits `peer`, which has proven the secrets `proven`.
    pub fn admits(&self, peer: PeerId, proven: &[Fingerprint]) -> bool {
        let mut accepted = self.secrets.iter().rev().take(self.accepted);
        let has_secret = accepted.any(|it| proven.contains(it));
        let is_known = self.listed.contains_key(&peer) || has_secret;
        !self.is_closed || (is_known && !self.revoked.contains_key(&peer))
    }
}

/// One peer's knowledge of a group's policy, with the secrets that the peer holds.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Admission {
    /// The history of the policy. `None` if the value has only secrets.
    pub genesis: Option<GenesisId>,
    /// The policy.
    pub policy: Policy,
    /// The secrets, including some that only a later policy names.
    pub secrets: Vec<Secret>,
}

/// The part of an [`Admission`] that a peer has stored durably, as it tells the other peers.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Progress {
    /// The revision of the policy.
    pub revision: u64,
    /// Whether the peer holds the policy's newest secret, if there is one.
    pub has_secret: bool,
}

impl Admission {
    /// Creates an admission.
    pub fn new(genesis: Option<GenesisId>, policy: Policy, secrets: Vec<Secret>) -> Self {
        Self {
            genesis,
            policy,
            secrets,
        }
    }

    /// Returns the held secrets that the policy names. Only these are proven and passed on.
    pub fn named_secrets(&self) -> impl Iterator<Item = Secret> {
        let is_named = |it: &Secret| self.policy.secrets.contains(&it.fingerprint());
        self.secrets.iter().copied().filter(is_named)
    }

    /// Returns the progress of a peer that has stored this admission.
    pub fn progress(&self) -> Progress {
        let holds = |newest| self.secrets.iter().any(|it| it.fingerprint() == newest);
        Progress {
            revision: self.policy.revision,
            has_secret: self.policy.secrets.last().copied().is_none_or(holds),
        }
    }

    /// Returns the part of this admission that a joiner needs to reach `voters`, which fits a
    /// control frame. Its revision is one lower, so that the whole policy replaces it.
    pub fn for_joiner(&self, voters: impl Iterator<Item = PeerId>) -> Self {
        let policy = Policy {
            revision: self.policy.revision.saturating_sub(1),
            listed: voters.map(|peer| (peer, Listing::default())).collect(),
            revoked: BTreeMap::new(),
            ..self.policy.clone()
        };
        Self::new(self.genesis, policy, self.named_secrets().collect())
    }

    /// Returns [`Self::for_joiner`], unless `joiner` is revoked. A revocation can commit between
    /// the listing of a key and the reply to it, which would then contain the new secret.
    pub fn unless_revoked(
        &self,
        joiner: PeerId,
        voters: impl Iterator<Item = PeerId>,
    ) -> Option<Self> {
        (!self.policy.revoked.contains_key(&joiner)).then(|| self.for_joiner(voters))
    }

    /// Adopts the secrets of `other`, and its policy if that is newer. Revisions of two histories
    /// cannot be compared, so another history's policy must be `is_current`. Returns true if
    /// anything has changed.
    pub(crate) fn merge(&mut self, mut other: Self, is_current: bool) -> bool {
        let is_newer = match (self.genesis, other.genesis) {
            (_, None) => false,
            (own, genesis) if own == genesis => other.policy.revision > self.policy.revision,
            (own, _) => is_current || own.is_none(),
        };
        if is_newer {
            // Within a history, only the policy for a joiner loses all revoked keys.
            if self.genesis == other.genesis && other.policy.revoked.is_empty() {
                other.policy.revoked = std::mem::take(&mut self.policy.revoked);
            }
            (self.genesis, self.policy) = (other.genesis, other.policy);
        }
        let before = self.secrets.clone();
        for secret in other.secrets {
            if !self.secrets.contains(&secret) {
                self.secrets.push(secret);
            }
        }
        let mut excess = self.secrets.len().saturating_sub(2 * limits::SECRETS);
        self.secrets.retain(|it| {
            let goes = excess > 0 && !self.policy.secrets.contains(&it.fingerprint());
            excess -= usize::from(goes);
            !goes
        });
        is_newer || self.secrets != before
    }
}

/// The first line of the file that holds a peer's admissions, with its format version.
const HEADER: &[u8] = b"quorate access 1\n";

/// Returns the contents of the file for `admissions`: the header, their postcard encoding, and the
/// BLAKE3 hash of both.
pub fn encode_file(admissions: &BTreeMap<GroupId, Admission>) -> Vec<u8> {
    let bytes = postcard::to_extend(admissions, HEADER.to_vec());
    let mut bytes = bytes.expect("encoding to a growing buffer cannot fail");
    bytes.extend_from_slice(blake3::hash(&bytes).as_bytes());
    bytes
}

/// Reads the result of [`encode_file`]. Returns `None` if it is damaged or of another version.
pub fn decode_file(bytes: &[u8]) -> Option<BTreeMap<GroupId, Admission>> {
    let (checked, hash) = bytes.split_last_chunk::<32>()?;
    let body = checked.strip_prefix(HEADER)?;
    (blake3::hash(checked) == *hash).then(|| postcard::from_bytes(body).ok())?
}

#[cfg(test)]
mod tests {
    use super::*;

    fn admission(genesis: u8, revision: u64, secrets: &[u8]) -> Admission {
        let secrets = Vec::from_iter(secrets.iter().map(|it| Secret([*it; 32])));
        let policy = Policy {
            revision,
            secrets: secrets.iter().map(Secret::fingerprint).collect(),
            ..Policy::default()
        };
        Admission::new(Some(GenesisId([genesis; 16])), policy, secrets)
    }

    #[test]
    fn a_policy_goes_back_only_for_the_current_state_of_another_history() {
        let mut own = admission(1, 5, &[]);
        assert!(!own.merge(admission(1, 4, &[]), true));
        assert!(!own.merge(admission(2, 9, &[]), false));
        assert!(own.merge(admission(1, 6, &[]), false));
        assert!(own.merge(admission(2, 1, &[]), true));
        assert_eq!(own, admission(2, 1, &[]));
    }

    #[test]
    fn a_peer_that_joins_again_still_knows_the_revoked_keys() {
        let revoked = BTreeMap::from([(PeerId([9; 32]), Index(7))]);
        let (mut own, mut inviter) = (admission(1, 5, &[]), admission(1, 8, &[]));
        (own.policy.revoked, inviter.policy.revoked) = (revoked.clone(), revoked.clone());
        assert!(own.merge(inviter.for_joiner(std::iter::empty()), true));
        assert_eq!((own.policy.revision, &own.policy.revoked), (7, &revoked));
        assert!(own.merge(admission(2, 1, &[]), true));
        assert!(own.policy.revoked.is_empty());
    }

    #[test]
    fn unnamed_secrets_are_not_passed_on_and_never_displace_named_ones() {
        let mut own = admission(1, 5, &[0]);
        own.merge(admission(1, 1, &Vec::from_iter(1..=40)), false);
        assert_eq!(own.secrets.len(), 2 * limits::SECRETS);
        assert_eq!(Vec::from_iter(own.named_secrets()), [Secret([0; 32])]);
    }

    #[test]
    fn a_file_with_any_bit_changed_or_cut_short_is_refused() {
        let admissions = BTreeMap::from([(GroupId([3; 16]), admission(1, 5, &[7]))]);
        let bytes = encode_file(&admissions);
        assert_eq!(decode_file(&bytes), Some(admissions));
        for at in 0..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[at] ^= 1;
            assert_eq!(
                (decode_file(&damaged), decode_file(&bytes[..at])),
                (None, None)
            );
        }
    }
}
