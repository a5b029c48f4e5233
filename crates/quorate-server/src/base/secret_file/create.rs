//! Atomic creation of a file that holds a secret.
//!
//! Peers that start at the same time must all read the same complete key. Each writes a temporary
//! file and then gives the file its final name, unless another peer was faster. A hard link does
//! that atomically. On a file system without hard links (FAT, many SMB and FUSE mounts), the peers
//! lock the directory and rename.

use std::{
    fs::{self, TryLockError},
    io,
    path::Path,
    thread::park_timeout,
    time::Instant,
};

use crate::{
    base::limits::{TURN, TURN_LOOK},
    platform::directories,
};

use super::{make_directory, sync_directory, write_new};

/// Creates `path` and its directory, durably. Returns false if the file already exists.
pub fn create(path: &Path, text: &str) -> io::Result<bool> {
    create_with(path, text, |from, to| fs::hard_link(from, to))
}

fn create_with(
    path: &Path,
    text: &str,
    link: fn(&Path, &Path) -> io::Result<()>,
) -> io::Result<bool> {
    let directory = path.parent().filter(|it| !it.as_os_str().is_empty());
    let directory = directory.unwrap_or(Path::new("."));
    make_directory(directory)?;
    // A process id would not be unique among containers that share a volume.
    let suffix = quorate_env::unstable::random();
    let temporary = path.with_extension(format!("new-{suffix:x}"));
    let created = write_new(&temporary, text).and_then(|()| match link(&temporary, path) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(false),
        // File systems report missing hard links as EPERM, EOPNOTSUPP, ENOSYS or EINVAL.
        Err(_) => rename_if_absent(directory, &temporary, path),
    });
    // A leftover file does no harm, and the first error is the one to report.
    fs::remove_file(&temporary).unwrap_or_default();
    created.inspect(|_| sync_directory(directory))
}

fn rename_if_absent(directory: &Path, from: &Path, to: &Path) -> io::Result<bool> {
    let lock = directories::open_directory_lock(directory)?;
    let deadline = Instant::now() + TURN;
    loop {
        match lock.try_lock() {
            Ok(()) => break,
            Err(TryLockError::WouldBlock) if Instant::now() < deadline => park_timeout(TURN_LOOK),
            Err(error) => {
                return Err(io::Error::other(format!(
                    "the file system has no hard links, and the directory cannot be locked: {error}"
                )));
            }
        }
    }
    match to.symlink_metadata() {
        Ok(_) => Ok(false),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            fs::rename(from, to).map(|()| true)
        }
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use super::*;

    #[test]
    fn without_hard_links_exactly_one_of_several_peers_creates_the_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("key");
        let start = Barrier::new(8);
        let race = |number: usize| {
            let no_links = |_: &Path, _: &Path| Err(io::ErrorKind::PermissionDenied.into());
            start.wait();
            let created = create_with(&path, &number.to_string(), no_links).unwrap();
            (created, fs::read_to_string(&path).unwrap())
        };
        let results: Vec<_> = std::thread::scope(|scope| {
            let threads: Vec<_> = (0..8).map(|n| scope.spawn(move || race(n))).collect();
            threads.into_iter().map(|it| it.join().unwrap()).collect()
        });
        let winner = results.iter().position(|(created, _)| *created).unwrap();
        for (number, result) in results.into_iter().enumerate() {
            assert_eq!(result, (number == winner, winner.to_string()));
        }
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
    }
}
