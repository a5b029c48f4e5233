//! The notes in a peer's rendezvous record by which `quorate ticket` finds the network's secret.

use std::path::Path;

use quorate::NetworkBuilder;

use crate::base::secret_file;

use super::stored_secret;

/// The note that names the file with the peer's secret.
pub(crate) const FILE_NOTE: &str = "secret-file";

/// The note with the hash of the peer's secret, if the peer knew the secret when it registered.
pub(crate) const HASH_NOTE: &str = "secret-hash";

/// Adds the notes of a peer that starts with these options.
pub(crate) fn note_secret(
    mut builder: NetworkBuilder,
    data_dir: Option<&Path>,
    key_file: Option<&Path>,
    network: &str,
    given: Option<&[u8; 32]>,
) -> NetworkBuilder {
    if let Some(secret) = given {
        builder = builder.note(HASH_NOTE, &hash(secret));
    }
    let stored = data_dir.map(stored_secret::file);
    let file = stored.or_else(|| key_file.map(Path::to_owned));
    match file.or_else(|| secret_file::default_key_path(network)) {
        Some(file) => note_file(builder, &file),
        None => builder,
    }
}

/// Notes that the peer's secret is in `file`.
pub(crate) fn note_file(builder: NetworkBuilder, file: &Path) -> NetworkBuilder {
    let file = std::path::absolute(file).unwrap_or_else(|_| file.to_owned());
    builder.note(FILE_NOTE, &file.to_string_lossy())
}

pub(crate) fn hash(secret: &[u8; 32]) -> String {
    let hash = blake3::derive_key("quorate 2026 secret in a rendezvous record", secret);
    data_encoding::HEXLOWER.encode(&hash[..16])
}
