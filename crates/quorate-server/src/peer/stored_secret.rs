//! The copy of the network's secret in a data directory.
//!
//! With this copy, a peer restarts without being given the secret again. The file holds the secret
//! twice, so that corruption is detected. A damaged secret must not pass for a different one, or
//! the peer would skip its own directory and start with a new identity. A damaged file is repaired
//! from the given secret, or from the user's default key if that key yields the log's group. An
//! unreadable file does not count as missing: only a given secret replaces it.

use std::{
    fs,
    io::ErrorKind,
    path::{Path, PathBuf},
};

use data_encoding::HEXLOWER;
use quorate::{GroupId, Network, data_dir::DataDirError};
use quorate_api::encoding::without_bom;

use crate::base::{
    data_dir,
    outcome::{Code, Failure},
    output, secret_file,
};

/// The name of the file in a data directory.
pub const FILE: &str = "key";

/// Returns the contents of the file.
pub fn text(secret: &[u8; 32]) -> String {
    format!("{0}\n{0}\n", HEXLOWER.encode(secret))
}

/// The state of a directory's key file.
#[derive(PartialEq, Eq, Debug)]
enum Stored {
    Nothing,
    Damaged,
    Secret([u8; 32]),
}

/// Returns true if a data directory was used with a secret other than `secret`.
pub(crate) fn is_of_another(directory: &Path, secret: &[u8; 32]) -> Result<bool, DataDirError> {
    let kept = read(&file(directory))?;
    Ok(matches!(kept, Stored::Secret(kept) if kept != *secret))
}

/// Returns true if the secret in a data directory is damaged.
pub fn is_damaged(directory: &Path) -> bool {
    matches!(read(&file(directory)), Ok(Stored::Damaged))
}

/// Returns the network's secret if no option gave one: the data directory's stored secret, else the
/// user's default key, else a new secret if the user has no directory for a default key.
pub fn find(
    network: &Network,
    group_id: impl Fn(&[u8; 32]) -> GroupId,
) -> Result<[u8; 32], Failure> {
    let own = || secret_file::default_key(network.name());
    let Some(found) = network.recovery() else {
        return own()?.map_or_else(|| create(network), Ok);
    };
    let path = file(&found.path);
    let problem = match read(&path).map_err(|error| data_dir::failure(&error))? {
        Stored::Secret(secret) => return Ok(secret),
        Stored::Nothing => match own()? {
            Some(secret) => return Ok(secret),
            None if found.groups.is_empty() => return create(network),
            None => "missing",
        },
        Stored::Damaged => "damaged",
    };
    let is_its =
        |secret: &[u8; 32]| found.groups.is_empty() || found.groups.contains(&group_id(secret));
    own().ok().flatten().filter(is_its).ok_or_else(|| {
        Failure::new(
            Code::Damaged,
            format!(
                "{} is {problem}, and this user's default key does not match the directory's group",
                path.display()
            ),
            "supply the network's secret with --peer TICKET or --key-file FILE",
        )
    })
}

/// Creates a secret for a user who has no default key, and says how other peers get it.
fn create(network: &Network) -> Result<[u8; 32], Failure> {
    let secret = secret_file::random_key()?;
    // This is the only copy, so it must be durable before the log holds a group that needs it.
    keep(network, &secret)?;
    let place = match network.recovery() {
        Some(found) => file(&found.path).display().to_string(),
        None => "memory".to_owned(),
    };
    output::say(format_args!(
        "note: this user has no writable home directory, so the peer created a new secret in \
         {place}; other peers join it with --peer TICKET"
    ));
    Ok(secret)
}

/// Stores the secret in the data directory, if there is one.
pub fn keep(network: &Network, secret: &[u8; 32]) -> Result<(), Failure> {
    let Some(found) = network.recovery() else {
        return Ok(());
    };
    let path = file(&found.path);
    if matches!(read(&path), Ok(Stored::Secret(kept)) if kept == *secret) {
        return Ok(());
    }
    secret_file::replace(&path, &text(secret))
}

/// Returns the path of the secret in a data directory.
pub fn file(directory: &Path) -> PathBuf {
    directory.join(FILE)
}

fn read(path: &Path) -> Result<Stored, DataDirError> {
    let bytes = match fs::read(path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Stored::Nothing),
        Err(source) => {
            return Err(DataDirError::Io {
                path: path.to_owned(),
                doing: "read",
                source,
            });
        }
    };
    let text = String::from_utf8_lossy(&without_bom(bytes)).replace("\r\n", "\n");
    let text = text.trim_end();
    // A file that was truncated after its first line still holds a complete secret.
    let (one, other) = text.split_once('\n').unwrap_or((text, text));
    let secret = HEXLOWER.decode(one.as_bytes()).ok();
    Ok(match secret.and_then(|secret| secret.try_into().ok()) {
        Some(secret) if one == other => Stored::Secret(secret),
        _ => Stored::Damaged,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_with_any_bit_changed_or_cut_short_is_damaged_and_not_another_one() {
        let directory = tempfile::tempdir().unwrap();
        let path = file(directory.path());
        let read = |path: &Path| read(path).unwrap();
        let is_of_another = |secret| is_of_another(directory.path(), secret).unwrap();
        assert_eq!(read(&path), Stored::Nothing);
        let text = HEXLOWER.encode(&[0x5a; 32]);
        let whole = format!("{text}\n{text}\n").into_bytes();
        fs::write(&path, &whole).unwrap();
        assert_eq!(read(&path), Stored::Secret([0x5a; 32]));
        assert!(is_of_another(&[1; 32]));
        fs::write(&path, format!("\u{feff}{text}\r\n{text}\r\n")).unwrap();
        assert_eq!(read(&path), Stored::Secret([0x5a; 32]));
        // But for the last byte, which says nothing.
        for at in 0..whole.len() - 1 {
            let mut rotten = whole.clone();
            rotten[at] ^= 1;
            fs::write(&path, rotten).unwrap();
            assert_eq!(read(&path), Stored::Damaged, "{at}");
            assert!(!is_of_another(&[1; 32]));
            fs::write(&path, &whole[..at]).unwrap();
            let is_cut = !(text.len()..=text.len() + 1).contains(&at);
            assert_eq!(read(&path) == Stored::Damaged, is_cut, "{at}");
        }
    }
}
