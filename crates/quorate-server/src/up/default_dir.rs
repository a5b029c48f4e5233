//! The default data directory: the first directory of the group that no other peer uses. A new one
//! is created only if all existing ones are in use.
//!
//! ```text
//! DATA/quorate/NETWORK/GROUP/1, 2, ...     DATA is the user's directory for data
//! ```
//!
//! Three terminals therefore run three peers, and a later start resumes the same three peers.
//!
//! Networks with the same name may have different secrets, such as the user's own and a ticket's. A
//! peer that is given a secret skips the directories that were used with another secret.
//! A peer with an invitation takes a directory of that invitation, or else one that holds no group.

use std::{
    collections::BTreeSet,
    fs::{File, OpenOptions},
    io,
    path::{Path, PathBuf},
};

use quorate::{
    BuildError, Network, NetworkBuilder,
    access::Invitation,
    data_dir::{self, DataDirError},
};
use tokio::time::{Instant, sleep};

use crate::{
    base::{
        limits::{TURN, TURN_LOOK},
        outcome::{Code, Failure},
        secret_file,
    },
    peer::stored_secret,
    platform::directories::{HOME, directory_name, user_data},
};

use super::{event_log::EventLog, invitation};

/// The file that a peer locks while it chooses a directory.
const LOCK: &str = "lock";

/// The most directories of other groups that the log names.
const NAMED: usize = 5;

/// Returns the directory that holds the default data directories of a group.
pub(super) fn of_group(network: &str, group: &str) -> Result<PathBuf, Failure> {
    let data = user_data().ok_or_else(|| {
        Failure::new(
            Code::Failed,
            format!("there is no default data directory, because {HOME} is not set"),
            format!("set {HOME}, or use --data-dir DIR or --memory"),
        )
    })?;
    // The network's secret is in a file called `key`, and no group's name has a plus.
    let group = if group == "key" { "key+" } else { group };
    let [network, group] = [network, group].map(directory_name);
    Ok(data.join("quorate").join(network).join(group))
}

/// Builds a peer in the first directory below `place` that is free and, if there is a `secret`, was
/// not used with another secret. `builder` receives the directory.
pub(super) async fn build(
    place: &Path,
    secret: Option<&[u8; 32]>,
    invitation: Option<&Invitation>,
    builder: impl Fn(&Path) -> NetworkBuilder,
) -> Result<Network, BuildError> {
    let turn = turn(place).await.map_err(|source| {
        BuildError::DataDir(DataDirError::Io {
            path: place.to_owned(),
            doing: "use",
            source,
        })
    })?;
    let used = used(place);
    let unused = (1..).filter(|number| !used.contains(number));
    let path = |number: u64| place.join(number.to_string());
    let mut existing: Vec<PathBuf> = used.iter().copied().map(path).collect();
    let is_own = |it: &Path| invitation.is_some_and(|given| invitation::is_of(it, given));
    existing.sort_by_key(|it| !is_own(it));
    existing.retain(|it| invitation.is_some() || !invitation::is_pending(it));
    let fits = |it: &PathBuf| invitation.is_none() || is_own(it) || is_idle_and_empty(it);
    for directory in existing.into_iter().filter(fits).chain(unused.map(path)) {
        if let Some(secret) = secret
            && stored_secret::is_of_another(&directory, secret).map_err(BuildError::DataDir)?
        {
            continue;
        }
        if data_dir::is_held(&directory) {
            // A `quorate checkpoint` command holds it. Skipping it would start a different peer.
            let (path, holder) = (directory, None);
            return Err(BuildError::DataDir(DataDirError::Locked { path, holder }));
        }
        if data_dir::is_in_use(&directory) {
            continue;
        }
        match builder(&directory).build().await {
            // Another process has just taken this directory with --data-dir.
            Err(BuildError::DataDir(DataDirError::Locked { .. })) => {}
            built => {
                drop(turn);
                return built;
            }
        }
    }
    unreachable!("there is always another number")
}

/// Returns true if no peer uses the directory, and its log has no group. Reads the whole log.
fn is_idle_and_empty(directory: &Path) -> bool {
    !data_dir::is_in_use(directory)
        && data_dir::inspect(directory).is_ok_and(|it| it.log.groups.is_empty())
}

/// Names the idle directories beside the peer's own that have another secret. A peer that was given
/// no secret takes the first directory, which may be of an older group than the user has in mind.
pub(super) fn name_others(network: &Network, secret: &[u8; 32], log: &EventLog) {
    let Some((own, place)) = network
        .recovery()
        .and_then(|it| Some((&it.path, it.path.parent()?)))
    else {
        return;
    };
    let newest_first = used(place).into_iter().rev();
    let others: Vec<String> = newest_first
        .map(|number| place.join(number.to_string()))
        .filter(|it| stored_secret::is_of_another(it, secret).unwrap_or_default())
        .filter(|it| !data_dir::is_in_use(it))
        .take(NAMED)
        .map(|it| format!("--data-dir {}", it.display()))
        .collect();
    if !others.is_empty() {
        log.line(format!(
            "using {}, but this machine also has data of a group with the same name and another \
             secret; to resume that group instead, stop this peer and add {}",
            own.display(),
            others.join(" or ")
        ));
    }
}

/// Returns the numbers of the existing directories, which are tried before any unused number. If a
/// directory was moved away, a new peer in its place could start first and bootstrap a second
/// group.
fn used(place: &Path) -> BTreeSet<u64> {
    let entries = std::fs::read_dir(place).into_iter().flatten().flatten();
    let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
    names.filter_map(|name| name.parse().ok()).collect()
}

/// Takes the lock for choosing a directory. Two peers that start together would otherwise pick the
/// same directory, and the second would wait for it. After `TURN` the peer continues without this
/// lock, which is safe because each directory has a lock of its own.
async fn turn(place: &Path) -> io::Result<File> {
    secret_file::make_directory(place)?;
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(false);
    let file = options.open(place.join(LOCK))?;
    let until = Instant::now() + TURN;
    while file.try_lock().is_err() && Instant::now() < until {
        sleep(TURN_LOOK).await;
    }
    Ok(file)
}
