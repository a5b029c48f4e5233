//! Identifiers of networks, groups, histories, peers, incarnations and links.
//!
//! A peer is identified by its public key. A data directory, or the process of an in-memory peer,
//! creates an [`Incarnation`] at its first start, and a voter is always the pair [`Member`]. A peer
//! that has lost its data cannot keep the promises of its earlier incarnation. The log and the wire
//! therefore never name a bare peer where a promise is meant.

use std::{cmp::Ordering, fmt};

use serde::{Deserialize, Serialize};

/// Defines a fixed-size byte identifier with a short hexadecimal `Debug` and a full `Display`.
macro_rules! byte_id {
    ($(#[$doc:meta])* $name:ident, $len:expr) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
        #[allow(clippy::exhaustive_structs, reason = "released")]
        pub struct $name(pub [u8; $len]);

        // Compares in byte order, but 8 bytes at a time. Most of a step's work is lookups by id,
        // and the derived order would call `memcmp` for each key that a lookup passes.
        impl Ord for $name {
            #[inline]
            fn cmp(&self, other: &Self) -> Ordering {
                const { assert!($len % 8 == 0, "made of words") };
                let (mine, _) = self.0.as_chunks::<8>();
                let (theirs, _) = other.0.as_chunks::<8>();
                for (mine, theirs) in mine.iter().zip(theirs) {
                    if mine != theirs {
                        return u64::from_be_bytes(*mine).cmp(&u64::from_be_bytes(*theirs));
                    }
                }
                Ordering::Equal
            }
        }

        impl PartialOrd for $name {
            #[inline]
            fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
                Some(self.cmp(other))
            }
        }

        impl $name {
            /// Returns the first five bytes in hexadecimal, for display.
            pub fn short(&self) -> String {
                hex(&self.0[..5])
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&hex(&self.0))
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.short())
            }
        }
    };
}

byte_id!(
    /// The id of a peer: its ed25519 public key.
    PeerId,
    32
);
byte_id!(
    /// The id of a network, derived from its name.
    NetworkId,
    16
);
byte_id!(
    /// The id of a group, derived from its key and the name of its state machine.
    GroupId,
    16
);
byte_id!(
    /// The id of one history of a group: the digest of its first configuration. Two separate
    /// bootstraps of a group have different ids.
    GenesisId,
    16
);
byte_id!(
    /// The BLAKE3 root digest of a snapshot.
    Digest,
    32
);

impl NetworkId {
    /// Derives the id of the network called `name`.
    pub fn from_name(name: &str) -> Self {
        Self(derive("quorate 2026 network id", &[name.as_bytes()]))
    }
}

/// The secret that a group's members share. A peer must prove it before a link carries the group's
/// messages.
///
/// The secret is never sent to a peer and never appears in `Debug` output.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct GroupKey {
    secret: [u8; 32],
    label: String,
    public: bool,
}

impl GroupKey {
    /// Derives a key from a name. Anybody who knows the name can derive the same key.
    ///
    /// In such a group, a peer on another machine stays a learner unless the application has named
    /// it.
    pub fn named(name: &str) -> Self {
        Self {
            secret: blake3::derive_key(
                "quorate 2026 group key from a public name",
                name.as_bytes(),
            ),
            label: name.to_owned(),
            public: true,
        }
    }

    /// Derives a key from 32 secret bytes. `label` names the group in status output and errors.
    pub fn secret(label: &str, secret: [u8; 32]) -> Self {
        Self {
            secret: blake3::derive_key("quorate 2026 group key from a secret", &secret),
            label: label.to_owned(),
            public: false,
        }
    }

    /// Returns true if the key is derived from a name and not from a secret.
    pub fn is_public(&self) -> bool {
        self.public
    }

    /// Returns the group's display name.
    pub fn label(&self) -> &str {
        &self.label
    }

    /// Returns the id of the group that runs the machine called `machine` under this key.
    pub fn group_id(&self, machine: &str) -> GroupId {
        GroupId(derive(
            "quorate 2026 group id",
            &[&self.secret, machine.as_bytes()],
        ))
    }

    /// Returns the proof of this key by one side of one TLS session.
    ///
    /// The exporter binds the proof to the session, so it cannot be replayed. `dialer` binds it to
    /// one side, so it cannot be reflected.
    pub fn proof(&self, group: GroupId, exporter: &[u8; 32], dialer: bool) -> [u8; 32] {
        let key = blake3::derive_key("quorate 2026 group proof", &self.secret);
        let mut hasher = blake3::Hasher::new_keyed(&key);
        hasher
            .update(&group.0)
            .update(exporter)
            .update(&[u8::from(dialer)]);
        *hasher.finalize().as_bytes()
    }
}

impl fmt::Debug for GroupKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GroupKey")
            .field("label", &self.label)
            .finish_non_exhaustive()
    }
}

/// The id of one data directory of a peer, or of one process of an in-memory peer.
///
/// The id is chosen at random at the first start. A peer that loses its data gets a new one. Only
/// equality is meaningful: the order does not tell which incarnation is newer.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Incarnation(pub u64);

impl fmt::Debug for Incarnation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}", self.0 & 0xffff)
    }
}

/// One incarnation of one peer, as configurations and messages name it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Member {
    /// The peer's public key.
    pub peer: PeerId,
    /// The peer's incarnation.
    pub incarnation: Incarnation,
}

impl fmt::Debug for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}.{:?}", self.peer, self.incarnation)
    }
}

/// One QUIC connection to a peer, as the driver numbers them; never re-used in a process.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct LinkId(pub u64);

/// The id of one catch-up, unique within an incarnation of the lagging peer.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct SessionId(pub u64);

/// Hashes `parts`, each with its length, under `context` into a 16-byte id.
pub(crate) fn derive(context: &str, parts: &[&[u8]]) -> [u8; 16] {
    let mut hasher = blake3::Hasher::new_derive_key(context);
    for part in parts {
        hasher
            .update(&(part.len() as u64).to_le_bytes())
            .update(part);
    }
    let mut id = [0; 16];
    id.copy_from_slice(&hasher.finalize().as_bytes()[..16]);
    id
}

fn hex(bytes: &[u8]) -> String {
    let digit = |bits: u8| char::from(b"0123456789abcdef"[usize::from(bits)]);
    let digits = |byte: &u8| [digit(byte >> 4), digit(byte & 15)];
    let mut text = String::with_capacity(bytes.len() * 2);
    text.extend(bytes.iter().flat_map(digits));
    text
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn ids_are_in_the_order_of_their_bytes(
            mut left in any::<[u8; 32]>(),
            right in any::<[u8; 32]>(),
            same in 0_usize..=32,
        ) {
            left[..same].copy_from_slice(&right[..same]);
            prop_assert_eq!(PeerId(left).cmp(&PeerId(right)), left.cmp(&right));
        }
    }
}
