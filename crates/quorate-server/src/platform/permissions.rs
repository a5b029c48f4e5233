//! Who may read a file, and who owns it.
//!
//! Unix has modes and owners. On Windows a new file inherits the access control list of its
//! directory, which this program neither sets nor reads. It relies on the user's profile being
//! private, as it is by default, and reports any other place as [`Access::Unknown`].

/// Who besides its owner may use a file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Access {
    Nobody,
    /// The file has this mode, which lets its group or everybody use it.
    Others(u32),
    Unknown,
}

/// Says why an access is [`Access::Unknown`].
pub(crate) const WHY_UNKNOWN: &str =
    "is outside your user profile, and quorate cannot check permissions on Windows";

pub use system::{access, inherit_owner, is_own, other_owner_for_root};

#[cfg(unix)]
mod system {
    use std::{
        fs::Metadata,
        os::unix::fs::{MetadataExt as _, lchown},
        path::Path,
    };

    use rustix::process::geteuid;

    use super::Access;

    /// Returns who may use the file at a path, which has this metadata.
    pub fn access(_: &Path, metadata: &Metadata) -> Access {
        match metadata.mode() & 0o777 {
            mode if mode & 0o077 == 0 => Access::Nobody,
            mode => Access::Others(mode),
        }
    }

    /// Returns false if another user is known to own the file.
    pub fn is_own(metadata: &Metadata) -> bool {
        metadata.uid() == geteuid().as_raw()
    }

    /// Returns the id of the file's owner, if this process is root and the owner is not.
    pub fn other_owner_for_root(path: &Path) -> Option<u32> {
        let owner = path.metadata().ok()?.uid();
        (owner != 0 && geteuid().is_root()).then_some(owner)
    }

    /// Gives a file or directory that root has created to the owner of its parent, who could not
    /// open it otherwise. If root may not change owners, the owner stays root.
    pub fn inherit_owner(path: &Path) {
        let above = Path::new(".").join(path).parent().map(Path::metadata);
        if let (Some(Ok(above)), Ok(made)) = (above, path.symlink_metadata())
            && made.uid() == 0
            && above.uid() != 0
        {
            lchown(path, Some(above.uid()), Some(above.gid())).unwrap_or_default();
        }
    }
}

#[cfg(windows)]
mod system {
    use std::{fs::Metadata, path::Path};

    use super::Access;

    pub fn access(path: &Path, _: &Metadata) -> Access {
        let profile = std::env::home_dir().and_then(|it| it.canonicalize().ok());
        match (path.canonicalize(), profile) {
            (Ok(path), Some(profile)) if path.starts_with(&profile) => Access::Nobody,
            _ => Access::Unknown,
        }
    }

    pub fn is_own(_: &Metadata) -> bool {
        true
    }

    pub fn other_owner_for_root(_: &Path) -> Option<u32> {
        None
    }

    pub fn inherit_owner(_: &Path) {}
}
