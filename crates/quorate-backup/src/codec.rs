//! The envelope of every object: compression, then encryption or a checksum.
//!
//! ```text
//! encrypted:  "QBK" 1 | nonce (24) | XChaCha20-Poly1305(body), with the name as associated data
//! plaintext:  "QBK" 1 | body       | keyed BLAKE3 of the name and the body (32)
//! body:       length before compression (u32, little-endian) | zstd frame
//! ```
//!
//! All keys are derived from the store's id, so an object is valid only under its own name in its
//! own store. The body is authenticated before it is decompressed.

use std::fmt;

use bytes::Bytes;
use chacha20poly1305::{
    XChaCha20Poly1305,
    aead::{Aead, KeyInit, Payload},
};

use crate::{
    error::{Result, StoreError},
    hash::Hash,
    key::BackupKey,
};

const MAGIC: &[u8; 4] = b"QBK\x01";
const NONCE_BYTES: usize = 24;
const ZSTD_LEVEL: i32 = 3;

/// The keys of one store.
pub(crate) struct Codec {
    cipher: Option<XChaCha20Poly1305>,
    naming_key: [u8; 32],
    checksum_key: [u8; 32],
    key_check: Option<Hash>,
}

impl Codec {
    pub(crate) fn new(store_id: Hash, key: Option<&BackupKey>) -> Self {
        let material = [store_id.0, key.map_or([0; 32], |key| key.0)].concat();
        let derive = |context| blake3::derive_key(context, &material);
        let cipher = || XChaCha20Poly1305::new(&derive("quorate backup 1 encryption").into());
        Self {
            cipher: key.map(|_| cipher()),
            naming_key: derive("quorate backup 1 names"),
            checksum_key: derive("quorate backup 1 checksums"),
            key_check: key.map(|_| Hash(derive("quorate backup 1 key check"))),
        }
    }

    /// Returns the value by which the header recognizes the key, or `None` without a key.
    pub(crate) fn key_check(&self) -> Option<Hash> {
        self.key_check
    }

    /// Returns the hash that names `content`. Without the key it reveals nothing about the content.
    pub(crate) fn hash(&self, content: &[u8]) -> Hash {
        Hash(*blake3::keyed_hash(&self.naming_key, content).as_bytes())
    }

    /// Returns the largest stored size of `limit` bytes of content.
    pub(crate) fn stored_limit(limit: usize) -> u64 {
        (zstd::zstd_safe::compress_bound(limit) + 64) as u64
    }

    pub(crate) fn seal(&self, name: &str, content: &[u8], limit: usize) -> Result<Bytes> {
        let invalid =
            |reason: String| StoreError::Invalid(format!("cannot store {name}: {reason}"));
        let length = u32::try_from(content.len()).ok();
        let length = length.filter(|_| content.len() <= limit).ok_or_else(|| {
            invalid(format!(
                "{} bytes exceed the limit of {limit}",
                content.len()
            ))
        })?;
        let frame = zstd::bulk::compress(content, ZSTD_LEVEL);
        let frame = frame.map_err(|error| invalid(error.to_string()))?;
        let body = [&length.to_le_bytes()[..], &frame].concat();
        let Some(cipher) = &self.cipher else {
            let checksum = self.checksum(name, &body);
            return Ok([&MAGIC[..], &body, checksum.as_bytes()].concat().into());
        };
        let mut nonce = [0; NONCE_BYTES];
        nonce.copy_from_slice(&Hash::random()?.0[..NONCE_BYTES]);
        let payload = Payload {
            msg: &body,
            aad: name.as_bytes(),
        };
        let sealed = cipher.encrypt(&nonce.into(), payload);
        let sealed = sealed.map_err(|error| invalid(error.to_string()))?;
        Ok([&MAGIC[..], &nonce, &sealed].concat().into())
    }

    /// Returns the content of a stored object, or the reason why the object is damaged.
    pub(crate) fn open(
        &self,
        name: &str,
        stored: &[u8],
        limit: usize,
    ) -> Result<Bytes, &'static str> {
        const SHORT: &str = "it is truncated";
        const ALTERED: &str = "its checksum does not match; it is truncated or altered";
        let (magic, rest) = stored.split_first_chunk().ok_or(SHORT)?;
        if magic != MAGIC {
            return Err("it does not start like a backup object");
        }
        let decrypted;
        let body = if let Some(cipher) = &self.cipher {
            let (nonce, msg) = rest.split_first_chunk::<NONCE_BYTES>().ok_or(SHORT)?;
            let aad = name.as_bytes();
            let opened = cipher.decrypt(&(*nonce).into(), Payload { msg, aad });
            decrypted = opened.map_err(|_| ALTERED)?;
            &decrypted[..]
        } else {
            let (body, checksum) = rest.split_last_chunk::<32>().ok_or(SHORT)?;
            if self.checksum(name, body) != *checksum {
                return Err(ALTERED);
            }
            body
        };
        let (length, frame) = body.split_first_chunk().ok_or(SHORT)?;
        let length = u32::from_le_bytes(*length) as usize;
        if length > limit {
            return Err("its content exceeds the size limit");
        }
        let content = zstd::bulk::decompress(frame, length).ok();
        let content = content.filter(|content| content.len() == length);
        content.map(Bytes::from).ok_or("it does not decompress")
    }

    fn checksum(&self, name: &str, body: &[u8]) -> blake3::Hash {
        let mut hasher = blake3::Hasher::new_keyed(&self.checksum_key);
        hasher.update(name.as_bytes()).update(&[0]).update(body);
        hasher.finalize()
    }
}

impl fmt::Debug for Codec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Codec(encrypted: {})", self.cipher.is_some())
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    fn codec(store: u8, encrypted: bool) -> Codec {
        let key = encrypted.then(|| BackupKey::from_bytes([7; 32]));
        Codec::new(Hash([store; 32]), key.as_ref())
    }

    proptest! {
        #[test]
        fn an_object_opens_only_unchanged_under_its_name_in_its_store(
            content in vec(any::<u8>(), 1..300), encrypted: bool, at: usize, bit in 0..8_u8,
        ) {
            let own = codec(1, encrypted);
            let mut stored = own.seal("a", &content, 300).unwrap().to_vec();
            prop_assert_eq!(own.open("a", &stored, 300).unwrap(), &content);
            prop_assert!(own.open("a", &stored, content.len() - 1).is_err());
            prop_assert!(own.open("b", &stored, 300).is_err());
            prop_assert!(codec(2, encrypted).open("a", &stored, 300).is_err());
            let at = at % stored.len();
            prop_assert!(own.open("a", &stored[..at], 300).is_err());
            stored[at] ^= 1_u8 << bit;
            prop_assert!(own.open("a", &stored, 300).is_err());
        }

        #[test]
        fn a_malformed_body_with_a_valid_checksum_is_refused(body in vec(any::<u8>(), 5..64)) {
            let own = codec(1, false);
            let stored = [&MAGIC[..], &body, own.checksum("a", &body).as_bytes()].concat();
            prop_assert!(own.open("a", &stored, 1 << 20).is_err());
        }
    }
}
