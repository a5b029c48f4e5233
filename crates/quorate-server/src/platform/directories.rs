//! The user's default directories, and the system's temporary directory.

use std::{
    env,
    fs::File,
    io,
    path::{Path, PathBuf},
};

use quorate_env::unstable::is_simulated;

/// The variable from which the default directories are derived.
pub const HOME: &str = if cfg!(windows) {
    "LOCALAPPDATA"
} else {
    "HOME"
};

/// The variable that names the temporary directory.
pub const TMPDIR: &str = if cfg!(windows) { "TMP" } else { "TMPDIR" };

/// Returns the user's data directory: `XDG_DATA_HOME`, or else the system's default.
pub(crate) fn user_data() -> Option<PathBuf> {
    variable("XDG_DATA_HOME").or_else(|| {
        let home = variable(HOME)?;
        Some(match env::consts::OS {
            "windows" => home,
            "macos" => home.join("Library").join("Application Support"),
            _ => home.join(".local").join("share"),
        })
    })
}

/// Returns the name of the directory of a network or a group.
pub(crate) fn directory_name(name: &str) -> String {
    match cfg!(windows) {
        true => windows_name(name),
        false => name.to_owned(),
    }
}

/// Windows ignores case and a last dot, and reserves the names of devices. Such a name gets a hash
/// and plus signs, which no name has.
fn windows_name(name: &str) -> String {
    let stem = name.split('.').next().unwrap_or_default();
    let stem = stem.trim_end_matches(|c: char| c.is_ascii_digit());
    let is_device = ["con", "prn", "aux", "nul", "com", "lpt"].contains(&stem);
    if is_device || name.ends_with('.') || name.contains(char::is_uppercase) {
        return format!("+{name}+{:.16}", blake3::hash(name.as_bytes()).to_hex());
    }
    name.to_owned()
}

/// Returns the directory `name` in the user's cache, if the user has one.
pub fn user_cache(name: &str) -> Option<PathBuf> {
    let absolute = |name| variable(name).filter(|it| it.is_absolute());
    if let Some(caches) = absolute("XDG_CACHE_HOME") {
        return Some(caches.join("quorate").join(name));
    }
    let cache = match env::consts::OS {
        // `quorate` holds the data there, in which any name may be that of a network.
        "windows" => "quorate-cache",
        "macos" => "Library/Caches/quorate",
        _ => ".cache/quorate",
    };
    Some(absolute(HOME)?.join(cache).join(name))
}

/// Creates the system's default temporary directory, which an empty root directory lacks. A
/// directory that the user has named is left alone, because its absence may be a typo.
pub fn create_temporary() -> io::Result<()> {
    let path = env::temp_dir();
    if env::var_os(TMPDIR).is_some() || path.exists() {
        return Ok(());
    }
    std::fs::create_dir_all(&path)?;
    #[cfg(unix)]
    std::fs::set_permissions(&path, std::os::unix::fs::PermissionsExt::from_mode(0o1777))?;
    Ok(())
}

/// Opens the file whose lock stands for a directory. Windows cannot lock the directory itself.
pub(crate) fn open_directory_lock(directory: &Path) -> io::Result<File> {
    if cfg!(windows) {
        let mut options = File::options();
        options.write(true).create(true).truncate(false);
        return options.open(directory.join(".quorate-lock"));
    }
    File::open(directory)
}

/// A simulated host must not use the directories of the user who runs the test.
fn variable(name: &str) -> Option<PathBuf> {
    let value = env::var_os(name).filter(|it| !it.is_empty());
    value.filter(|_| !is_simulated()).map(PathBuf::from)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn names_that_windows_confuses_get_different_directories() {
        let names = ["kv", "KV", "Kv", "kv.", "con", "nul.txt", "com1"];
        let as_windows = |name| windows_name(name).to_lowercase();
        let directories: BTreeSet<String> = names.into_iter().map(as_windows).collect();
        assert_eq!(directories.len(), names.len());
        assert_eq!(windows_name("kv"), "kv");
        for directory in names[1..].iter().map(|name| windows_name(name)) {
            assert!(directory.starts_with('+') && !directory.ends_with('.'));
        }
    }
}
