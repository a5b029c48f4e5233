//! Files that hold a secret: the network's key, and the token of an HTTP interface.
//!
//! A key file holds 64 hexadecimal digits, once or, as in a data directory, twice. White space,
//! quotes around the digits and a byte order mark are ignored. The first peer that needs the file
//! creates it.
//!
//! A file that other users can read is refused, and the error gives the command that fixes its
//! mode.

pub mod create;

use std::{
    fs::{self, File, Metadata},
    io::{self, ErrorKind, Read as _, Write as _},
    path::{Path, PathBuf},
    sync::Once,
};

use data_encoding::{HEXLOWER, HEXLOWER_PERMISSIVE};
use quorate::{
    Ticket,
    platform::{self as disk, private, private_directory},
};
use quorate_api::encoding::without_bom;

use crate::{
    base::{
        limits::SECRET_FILE,
        outcome::{Code, Failure, looks_like_secret},
        output,
    },
    platform::{
        directories::{directory_name, user_data},
        permissions::{self, Access, WHY_UNKNOWN, inherit_owner},
    },
};

/// The number of hexadecimal digits in a key.
const DIGITS: usize = 64;

/// The content of a key file.
#[derive(Clone, Copy)]
pub(crate) struct Key {
    pub(crate) secret: [u8; 32],
    /// True if this process created the file.
    pub(crate) is_new: bool,
}

/// Returns the path of the default key of `network`, if the user has a directory for data.
pub(crate) fn default_key_path(network: &str) -> Option<PathBuf> {
    let network = directory_name(network);
    user_data().map(|data| data.join("quorate").join(network).join("key"))
}

/// Reads the key in `path`. If there is no such file, creates it with `secret` or a random key.
pub(crate) fn key(path: &Path, secret: Option<[u8; 32]>) -> Result<Key, Failure> {
    read_or_create(path, secret)?.map_err(|error| not_created(path, &error))
}

/// Reads the key in `path`, and never creates the file.
pub fn existing_key(path: &Path) -> Result<[u8; 32], Failure> {
    match read(path) {
        Ok(text) => parse_key(path, &text),
        Err(ReadingError::Refused(failure)) => Err(failure),
        Err(ReadingError::Io(error)) => Err(unreadable(path, &error)),
    }
}

/// Reads or creates the user's default key of `network`.
///
/// Returns `None` if the key does not exist and the user has no writable directory for it, as is
/// usual for system services and in containers.
pub fn default_key(network: &str) -> Result<Option<[u8; 32]>, Failure> {
    let Some(path) = default_key_path(network) else {
        return Ok(None);
    };
    match read_or_create(&path, None)? {
        Ok(key) => Ok(Some(key.secret)),
        Err(error) => match error.kind() {
            ErrorKind::PermissionDenied
            | ErrorKind::ReadOnlyFilesystem
            | ErrorKind::NotADirectory => Ok(None),
            _ => Err(not_created(&path, &error)),
        },
    }
}

/// Returns a new random key.
pub(crate) fn random_key() -> Result<[u8; 32], Failure> {
    quorate_env::unstable::random_bytes().map_err(|error| {
        Failure::new(
            Code::Failed,
            format!("the system provides no random bytes for a key: {error}"),
            "create a key on another machine, and name it with --key-file FILE",
        )
    })
}

/// The inner error says why a missing file cannot be created.
fn read_or_create(path: &Path, secret: Option<[u8; 32]>) -> Result<io::Result<Key>, Failure> {
    let is_missing = |kind| matches!(kind, ErrorKind::NotFound | ErrorKind::NotADirectory);
    let mut is_new = false;
    let mut text = read(path);
    if matches!(&text, Err(ReadingError::Io(error)) if is_missing(error.kind())) {
        refuse_secret_as_path(path)?;
        let secret = secret.map_or_else(random_key, Ok)?;
        match create::create(path, &format!("{}\n", HEXLOWER.encode(&secret))) {
            Ok(created) => is_new = created,
            Err(error) => return Ok(Err(error)),
        }
        text = read(path);
    }
    let secret = match text {
        Ok(text) => parse_key(path, &text)?,
        Err(ReadingError::Refused(failure)) => return Err(failure),
        Err(ReadingError::Io(error)) => return Err(unreadable(path, &error)),
    };
    Ok(Ok(Key { secret, is_new }))
}

/// Without this check, `--key-file KEY` would start a new network in a file named by the secret.
fn refuse_secret_as_path(path: &Path) -> Result<(), Failure> {
    if path.components().count() > 1 || !looks_like_secret(&path.to_string_lossy()) {
        return Ok(());
    }
    Err(Failure::usage(
        "--key-file takes the path of a file, but the value looks like a key or a ticket",
        "write a key into a file with mode 600 and name that file, or pass a ticket with --peer",
    ))
}

/// Writes a secret to `path`, and replaces an existing file atomically.
pub fn replace(path: &Path, text: &str) -> Result<(), Failure> {
    let new = path.with_extension("new");
    let written = write_new(&new, text).and_then(|()| fs::rename(&new, path));
    if let (Ok(()), Some(directory)) = (&written, path.parent()) {
        sync_directory(directory);
    }
    written.map_err(|error| {
        Failure::new(
            Code::Failed,
            format!("cannot store the secret in {}: {error}", path.display()),
            "make its directory writable, or free some disk space",
        )
    })
}

/// Reads the token in `path`: its first line that is not blank, without the white space around it.
pub fn token(path: &Path) -> Result<String, Failure> {
    let text = match read(path) {
        Ok(text) => text,
        Err(ReadingError::Refused(failure)) => return Err(failure),
        Err(ReadingError::Io(error)) => {
            // A token has no fixed shape. A value that leads into no directory may be the token
            // itself, so the message does not repeat it.
            let in_directory = path.parent().is_some_and(Path::is_dir);
            let file = if in_directory || path.symlink_metadata().is_ok() {
                path.display().to_string()
            } else {
                "named by --http-token-file".to_owned()
            };
            return Err(Failure::new(
                Code::Failed,
                format!("cannot read the token file {file}: {error}"),
                "give the path of a file, not the token; to create one, run `openssl rand -hex 32 \
                 > FILE; chmod 600 FILE`",
            ));
        }
    };
    let token = text.trim_start().lines().next().unwrap_or_default().trim();
    if token.is_empty() || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(Failure::new(
            Code::Damaged,
            format!("the token file {} holds no token", path.display()),
            "put the token on the first line: printable ASCII without spaces",
        ));
    }
    Ok(token.to_owned())
}

enum ReadingError {
    Io(io::Error),
    Refused(Failure),
}

impl From<io::Error> for ReadingError {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

/// Reads a file that only its owner may read.
fn read(path: &Path) -> Result<String, ReadingError> {
    let file = File::open(path)?;
    if file.metadata()?.is_dir() {
        return Err(io::Error::from(ErrorKind::IsADirectory).into());
    }
    check_private(path, &file)?;
    let mut text = Vec::new();
    file.take(SECRET_FILE as u64).read_to_end(&mut text)?;
    Ok(String::from_utf8_lossy(&without_bom(text)).into_owned())
}

fn check_private(path: &Path, file: &File) -> Result<(), ReadingError> {
    let Access::Others(mode) = access(path, &file.metadata()?) else {
        return Ok(());
    };
    Err(ReadingError::Refused(Failure::new(
        Code::Failed,
        format!("{} can be read by others (mode {mode:03o})", path.display()),
        format!(
            "run `chmod 600 {}`; a file system without modes, such as FAT, needs the mount option \
             umask=077",
            path.display()
        ),
    )))
}

/// Returns who may use a file that holds a secret, and warns once if that is unknown.
pub fn access(path: &Path, metadata: &Metadata) -> Access {
    static WARNED: Once = Once::new();
    let access = permissions::access(path, metadata);
    if access == Access::Unknown {
        WARNED.call_once(|| {
            output::say(format_args!(
                "warning: {} {WHY_UNKNOWN}; make sure that no other user can read it",
                path.display()
            ));
        });
    }
    access
}

/// Returns true if `path` is no link, and no other user can have written it. Warns if that is
/// unknown.
pub fn is_trusted(path: &Path) -> bool {
    let Ok(found) = path.symlink_metadata() else {
        return false;
    };
    let access = permissions::access(path, &found);
    if access == Access::Unknown {
        let path = path.display();
        output::say(format_args!("warning: ignoring {path}: it {WHY_UNKNOWN}"));
    }
    access == Access::Nobody && permissions::is_own(&found) && !found.is_symlink()
}

fn parse_key(path: &Path, text: &str) -> Result<[u8; 32], Failure> {
    let (problem, hint) = match decode_key(text) {
        Ok(key) => return Ok(key),
        Err(_) if text.parse::<Ticket>().is_ok() => (
            "holds a ticket, not a key".to_owned(),
            "pass the ticket with --peer @FILE instead",
        ),
        Err(problem) => (
            problem,
            "copy it again from another peer; deleting the file starts a new, separate network",
        ),
    };
    let message = format!("the key file {} {problem}", path.display());
    Err(Failure::new(Code::Damaged, message, hint))
}

/// Decodes a key. The error is the predicate of a sentence, and does not repeat the text.
pub(crate) fn decode_key(text: &str) -> Result<[u8; 32], String> {
    let text = text.trim().trim_matches(['"', '\'']);
    let lines: Vec<&str> = text.split_whitespace().collect();
    let is_twice = matches!(lines[..], [one, two] if one.len() == DIGITS && two.len() == DIGITS);
    let digits = if is_twice && lines[0].eq_ignore_ascii_case(lines[1]) {
        lines[0].to_owned()
    } else {
        // `xxd -p` wraps a key after 60 digits.
        lines.concat()
    };
    let key = HEXLOWER_PERMISSIVE.decode(digits.as_bytes()).ok();
    key.and_then(|key| key.try_into().ok()).ok_or_else(|| {
        let count = digits.len();
        if is_twice {
            "holds two lines that differ".to_owned()
        } else if !digits.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            format!("is not a key: a key is {DIGITS} hexadecimal digits")
        } else if count < DIGITS {
            format!("is truncated: {count} of {DIGITS} hexadecimal digits")
        } else {
            format!("is not a key: it has {count} hexadecimal digits, and a key has {DIGITS}")
        }
    })
}

fn write_new(path: &Path, text: &str) -> io::Result<()> {
    let mut options = File::options();
    private(&mut options)
        .write(true)
        .create(true)
        .truncate(true);
    let mut file = options.open(path)?;
    inherit_owner(path);
    file.write_all(text.as_bytes())?;
    disk::sync_all(&file)
}

/// Makes the names in a directory durable. Not every file system can, so a failure only warns.
pub(crate) fn sync_directory(directory: &Path) {
    // The parent of a bare file name is empty.
    if let Err(error) = disk::sync_directory(&Path::new(".").join(directory)) {
        output::say(format_args!(
            "warning: cannot fsync the directory {}: {error}; a power failure may lose its newest \
             file",
            directory.display()
        ));
    }
}

/// Creates a directory and its missing parents, accessible only to this user.
pub fn make_directory(path: &Path) -> io::Result<()> {
    let mut builder = private_directory();
    builder.recursive(true);
    let missing = |it: &&Path| !it.as_os_str().is_empty() && !it.exists();
    let made: Vec<&Path> = path.ancestors().take_while(missing).collect();
    builder.create(path)?;
    made.into_iter().rev().for_each(inherit_owner);
    Ok(())
}

fn unreadable(path: &Path, error: &io::Error) -> Failure {
    let hint = if error.kind() == ErrorKind::IsADirectory {
        "name a file; the secret of a data directory is in --key-file DIR/key"
    } else {
        "make it readable by this user only, or choose another file with --key-file FILE"
    };
    let message = format!("cannot read the key file {}: {error}", path.display());
    Failure::new(Code::Failed, message, hint)
}

fn not_created(path: &Path, error: &io::Error) -> Failure {
    Failure::new(
        Code::Failed,
        format!("cannot create the key file {}: {error}", path.display()),
        "make its directory writable, or choose another file with --key-file FILE",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(path: &Path) -> Result<[u8; 32], Failure> {
        super::key(path, None).map(|key| key.secret)
    }

    #[test]
    fn every_spelling_of_a_key_gives_the_same_key() {
        let key: [u8; 32] = std::array::from_fn(|at| 0xa0 + at as u8);
        let hex = HEXLOWER.encode(&key);
        for text in [
            // Release 0.1.0 accepts these, and peers of both versions must agree on the key.
            hex.clone(),
            format!("{hex}\r\n"),
            format!("\n\t {}\u{a0}\n\n", hex.to_uppercase()),
            // It refuses these.
            format!("{hex}\n{hex}\n"),
            format!("\"{hex}\" \r\n"),
            format!("{}\n{}\n", &hex[..60], &hex[60..]),
        ] {
            assert_eq!(parse_key(Path::new("key"), &text), Ok(key), "{text}");
        }
        for (text, says) in [
            (format!("{hex}\n{}\n", "0".repeat(64)), "lines that differ"),
            (format!("{hex}{hex}"), "128 hexadecimal digits"),
            (format!("{hex}\n{}", &hex[..10]), "74 hexadecimal digits"),
        ] {
            let message = parse_key(Path::new("key"), &text).unwrap_err().message;
            assert!(message.contains(says), "{message}");
        }
    }

    #[test]
    fn concurrent_starts_get_the_same_key() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("a").join("key");
        let keys = std::thread::scope(|scope| {
            let threads: Vec<_> = (0..8)
                .map(|_| scope.spawn(|| key(&path).unwrap()))
                .collect();
            threads
                .into_iter()
                .map(|one| one.join().unwrap())
                .collect::<Vec<_>>()
        });
        assert!(keys.iter().all(|one| *one == keys[0]));
        assert_ne!(keys[0], [0; 32]);
        assert_eq!(key(&path).unwrap(), keys[0]);
        let left = fs::read_dir(path.parent().unwrap()).unwrap().count();
        assert_eq!(left, 1, "temporary files were left");
    }

    #[test]
    fn a_key_that_is_damaged_or_open_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("key");
        key(&path).unwrap();
        let whole = fs::read_to_string(&path).unwrap();
        for (text, says) in [
            (&whole[..40], "truncated"),
            ("zz", "not a key"),
            ("", "truncated"),
        ] {
            fs::write(&path, text).unwrap();
            let failure = key(&path).unwrap_err();
            assert_eq!(failure.code, Code::Damaged);
            assert!(failure.message.contains(says), "{}", failure.message);
        }
        #[cfg(unix)]
        {
            use std::os::unix::fs::PermissionsExt as _;
            fs::set_permissions(&path, fs::Permissions::from_mode(0o644)).unwrap();
            assert!(key(&path).unwrap_err().hint.contains("chmod 600"));
        }
    }
}
