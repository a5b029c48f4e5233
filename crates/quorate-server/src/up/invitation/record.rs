//! The file `DIR/invitation-file`, with which a member restarts after the file of `--invite @FILE`
//! is gone.
//!
//! The first line is the invitation without its credential, which still names the network, the
//! group and the inviter. The rest is the path of FILE, which selects a default data directory.

use std::{
    fs,
    path::{self, Path, PathBuf},
};

use quorate::{access::Invitation, data_dir};

use crate::{
    base::{outcome::Failure, secret_file},
    platform::directories::user_data,
};

const FILE: &str = "invitation-file";

/// Records that the member in `directory` has started with `invitation`, read from `source`.
pub(super) fn write(
    directory: &Path,
    invitation: &Invitation,
    source: &Path,
) -> Result<(), Failure> {
    let mut invitation = invitation.clone();
    invitation.credential.clear();
    let record = (invitation, absolute(source));
    if read(directory).as_ref() == Some(&record) {
        return Ok(());
    }
    let text = format!("{}\n{}", record.0, record.1);
    secret_file::replace(&directory.join(FILE), &text)
}

/// Returns the invitation that `directory` has recorded.
pub(super) fn of(directory: &Path) -> Option<Invitation> {
    Some(read(directory)?.0)
}

/// Returns the invitation of an idle default data directory that was started with `source`.
pub(super) fn find(source: &Path) -> Option<Invitation> {
    let source = absolute(source);
    let groups = entries(user_data()?.join("quorate")).flat_map(entries);
    groups.flat_map(entries).find_map(|directory| {
        let (invitation, recorded) = read(&directory)?;
        (recorded == source && !data_dir::is_in_use(&directory)).then_some(invitation)
    })
}

fn read(directory: &Path) -> Option<(Invitation, String)> {
    let text = fs::read_to_string(directory.join(FILE)).ok()?;
    let (invitation, source) = text.trim_end().split_once('\n')?;
    Some((super::decode(invitation).ok()?, source.to_owned()))
}

fn absolute(source: &Path) -> String {
    let path = path::absolute(source).unwrap_or_else(|_| source.to_owned());
    path.to_string_lossy().into_owned()
}

fn entries(directory: PathBuf) -> impl Iterator<Item = PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.map(|entry| entry.path())
}
