//! The names that a peer, its server and the commands create in a data directory.
//!
//! A running peer writes some of its files again after they were deleted. They must not make its
//! next start take the directory for somebody else's.

use std::{fs, path::Path};

use super::io::DRAFT;

/// The file in which `quorate up` stores the network's secret.
pub(super) const KEY: &str = "key";

/// A final `*` stands for any text. The tests compare this list with the book's, and with the
/// directory of a real server.
const NAMES: [&str; 27] = [
    "access",
    "admin-token",
    "admin-token.tmp",
    "applied-a",
    "applied-b",
    "backup-cache",
    "ballast",
    "checkpoints",
    "discovery",
    "identity-a",
    "identity-b",
    "invitation",
    "invitation-file",
    KEY,
    "lock",
    "log",
    "outbox-*",
    "peers",
    "rescued-*",
    "restored",
    "retired",
    "role",
    "roster",
    "site-cache",
    "staging",
    "unfinished",
    "upgrade-hold*",
];

/// Returns true if a peer creates files of this name, or drafts them under it.
pub(super) fn is_own_name(name: &str) -> bool {
    let name = name.strip_suffix(DRAFT).unwrap_or(name);
    NAMES.iter().any(|own| match own.strip_suffix('*') {
        Some(prefix) => name.starts_with(prefix),
        None => name == *own,
    })
}

/// Returns true if a peer has left the file `name` in `directory`. Blocks.
pub(super) fn is_own(directory: &Path, name: &str) -> bool {
    if name != KEY {
        return is_own_name(name);
    }
    // A new peer overwrites this file, which may be a user's only copy of some other key.
    let text = fs::read_to_string(directory.join(KEY)).unwrap_or_default();
    matches!(Vec::from_iter(text.lines())[..], [first, second] if first == second)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_list_has_every_file_that_the_book_names() {
        let page = concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../../book/src/data-directory.md"
        );
        let page = fs::read_to_string(page).unwrap();
        let paths = page.lines().filter_map(|line| line.strip_prefix("DIR/"));
        let names = Vec::from_iter(paths.filter_map(|path| path.split([' ', '/', ',']).next()));
        assert!(names.len() > 20, "{names:?}");
        for name in names {
            assert!(is_own_name(name), "{name}");
        }
    }

    #[test]
    fn a_key_file_counts_only_in_the_form_that_a_peer_writes() {
        let directory = tempfile::tempdir().unwrap();
        for (text, expected) in [("0a\n0a\n", true), ("0a\n", false)] {
            fs::write(directory.path().join(KEY), text).unwrap();
            assert_eq!(is_own(directory.path(), KEY), expected);
        }
    }
}
