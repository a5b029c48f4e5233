//! The notes in a peer's rendezvous record by which commands find the network's secret, and the
//! data directory of a local member.

use std::path::{Path, PathBuf};

use quorate::{NetworkBuilder, rendezvous};

use crate::base::secret_file;

use super::stored_secret;

/// The note that names the file with the peer's secret.
pub const FILE_NOTE: &str = "secret-file";

/// The note with the hash of the peer's secret, if the peer knew the secret when it registered.
pub const HASH_NOTE: &str = "secret-hash";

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
fn note_file(builder: NetworkBuilder, file: &Path) -> NetworkBuilder {
    let file = std::path::absolute(file).unwrap_or_else(|_| file.to_owned());
    builder.note(FILE_NOTE, &file.to_string_lossy())
}

/// Returns the data directory of a local member with this secret: that of `key_file`, or that of a
/// running peer. Prefers a directory whose group uses access control.
pub fn member_directory(
    network: &str,
    secret: &[u8; 32],
    key_file: Option<&Path>,
) -> Option<PathBuf> {
    let records = rendezvous::live(network, None).unwrap_or_default();
    let noted = records.iter().filter_map(|it| it.1.notes.get(FILE_NOTE));
    let files = key_file.into_iter().chain(noted.map(Path::new));
    let directories = files.filter_map(Path::parent).filter(|it| {
        let is_data = it.join("identity-a").is_file() && stored_secret::file(it).is_file();
        is_data && matches!(stored_secret::is_of_another(it, secret), Ok(false))
    });
    let best = directories.min_by_key(|it| !uses_access_control(it));
    best.map(Path::to_owned)
}

/// Returns true if the group in a data directory has tokens, invitations or closed admission.
pub fn uses_access_control(directory: &Path) -> bool {
    directory.join("access").is_file()
}

pub fn hash(secret: &[u8; 32]) -> String {
    let hash = blake3::derive_key("quorate 2026 secret in a rendezvous record", secret);
    data_encoding::HEXLOWER.encode(&hash[..16])
}
