//! Files that operating systems, file servers and tools leave in any directory.

use std::ffi::OsStr;

/// Names without a leading dot, compared without regard to case.
const NAMES: [&str; 12] = [
    "lost+found",
    "Icon\r",
    "Network Trash Folder",
    "Temporary Items",
    "Thumbs.db",
    "ehthumbs.db",
    "desktop.ini",
    "$RECYCLE.BIN",
    "System Volume Information",
    "@eaDir",
    "#recycle",
    "#snapshot",
];

/// Returns true if a directory that holds only such files counts as empty: hidden files such as
/// `.gitkeep`, `.DS_Store` and `._*`, and the well-known names above.
pub(crate) fn is_stray(name: &OsStr) -> bool {
    name.as_encoded_bytes().starts_with(b".")
        || NAMES.iter().any(|stray| name.eq_ignore_ascii_case(stray))
}
