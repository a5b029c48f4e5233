//! The keys of the open groups, and the proofs of those keys in a handshake.
//!
//! Each proof has a label, which is a hash of the group's name and its machine's name. The receiver
//! verifies only proofs with a matching label. A matching label with a wrong proof means that the
//! two sides have different keys for one group, which has its own close code.
//!
//! The proofs of a closed group's secrets have a second label, and precede the proof of its key.

use std::collections::BTreeMap;

use super::{admission::AdmissionState, link::Link};
use crate::{
    access::Secret,
    boot::Lineage,
    canary::Planted,
    effect::CloseCode,
    id::{GroupId, GroupKey, Member, NetworkId, derive},
    input::OpenGroup,
    wire::{Capabilities, Proof},
};

/// The identity that this peer states in a handshake.
#[derive(Clone, Hash, Debug)]
pub(crate) struct Identity {
    pub(crate) me: Member,
    pub(crate) network: NetworkId,
    pub(crate) lineage: Lineage,
    pub(crate) planted: Planted,
}

/// The keys of the groups opened here.
#[derive(Clone, Hash, Debug, Default)]
pub(crate) struct Keys {
    groups: BTreeMap<GroupId, Labelled>,
    /// The groups that use access control, whether they are open here or not.
    pub(super) admissions: BTreeMap<GroupId, AdmissionState>,
}

/// A group's key and its label.
#[derive(Clone, Hash, Debug)]
struct Labelled {
    key: GroupKey,
    label: [u8; 8],
}

/// The TLS session of one link, as this side sees it.
#[derive(Clone, Hash, Debug)]
pub(crate) struct TlsSession {
    /// Keying material that only the two ends know.
    pub(crate) exporter: [u8; 32],
    /// Whether this side dialed.
    pub(crate) dialed: bool,
}

/// The result of checking a proof against one group. Of several results, the greatest counts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum ProofVerdict {
    /// The proof is for another group.
    Other,
    /// The other side means this group, and has another key.
    Wrong,
    /// The other side has the key.
    Proven,
}

impl Keys {
    /// Adds the key of a group that is opened.
    pub(crate) fn add(&mut self, group: GroupId, open: &OpenGroup) {
        let key = open.key.clone();
        let label = label(&key, &open.machine);
        self.groups.insert(group, Labelled { key, label });
    }

    /// Returns true if the group's key can be derived from its name.
    pub(crate) fn is_public(&self, group: GroupId) -> bool {
        let labelled = self.groups.get(&group);
        labelled.is_some_and(|labelled| labelled.key.is_public())
    }

    /// Returns the groups, in order.
    pub(crate) fn groups(&self) -> impl Iterator<Item = GroupId> + '_ {
        self.groups.keys().copied()
    }

    /// Returns this side's proof for `group`, if the group is open.
    pub(crate) fn proof(&self, group: GroupId, tls: &TlsSession) -> Option<Proof> {
        let Labelled { key, label } = self.groups.get(&group)?;
        Some(Proof {
            label: *label,
            proof: key.proof(group, &tls.exporter, tls.dialed),
        })
    }

    /// Returns this side's proofs of the secrets of `group`.
    pub(crate) fn secret_proofs(&self, group: GroupId, tls: &TlsSession) -> Vec<Proof> {
        let secrets = self.admissions.get(&group).into_iter();
        let secrets = secrets.flat_map(|it| it.admission.named_secrets());
        let proof = |it: Secret| secret_proof(group, it, tls, tls.dialed);
        secrets.map(proof).collect()
    }

    /// Decides about a link whose other side has proven the key of `group`.
    pub(crate) fn admit(&self, group: GroupId, link: &Link) -> Result<(), CloseCode> {
        let state = self.admissions.get(&group);
        let Some(state) = state.filter(|it| it.admission.genesis.is_some()) else {
            return Ok(());
        };
        // An older release would skip the changes of the records, and would admit anybody.
        let is_used = state.admission.policy != Default::default();
        if is_used && !link.capabilities.contains(Capabilities::ACCESS) {
            return Err(CloseCode::UnknownVersion);
        }
        let proven = state.admission.named_secrets().filter(|secret| {
            let expected = secret_proof(group, *secret, &link.tls, !link.tls.dialed);
            // Compared in constant time.
            let is_equal = |it: &Proof| blake3::Hash::from(it.proof) == expected.proof;
            link.proofs.iter().any(is_equal)
        });
        let proven = Vec::from_iter(proven.map(|it| it.fingerprint()));
        let is_admitted = state.admits(link.peer, &proven);
        is_admitted.then_some(()).ok_or(CloseCode::NotAdmitted)
    }

    /// Checks a proof of the other side against `group`.
    pub(crate) fn judge(&self, group: GroupId, tls: &TlsSession, proof: &Proof) -> ProofVerdict {
        let Some(Labelled { key, label }) = self.groups.get(&group) else {
            return ProofVerdict::Other;
        };
        if *label != proof.label {
            return ProofVerdict::Other;
        }
        let expected = key.proof(group, &tls.exporter, !tls.dialed);
        // Compared in constant time.
        if blake3::Hash::from(proof.proof) == blake3::Hash::from(expected) {
            ProofVerdict::Proven
        } else {
            ProofVerdict::Wrong
        }
    }
}

fn secret_proof(group: GroupId, secret: Secret, tls: &TlsSession, dialer: bool) -> Proof {
    Proof {
        label: *b"members\0",
        proof: secret.key().proof(group, &tls.exporter, dialer),
    }
}

fn label(key: &GroupKey, machine: &str) -> [u8; 8] {
    let parts = [key.label().as_bytes(), machine.as_bytes()];
    let hash = derive("quorate 2026 group label", &parts);
    let mut label = [0; 8];
    label.copy_from_slice(&hash[..8]);
    label
}
