//! The default data directory: the first directory of the group that no other peer uses. A new one
//! is created only if all existing ones are in use.
//!
//! ```text
//! DATA/quorate/NETWORK/GROUP/1, 2, ...     DATA is the user's directory for data
//! ```
//!
//! So three terminals are three peers, and three terminals tomorrow are the same three again.
//!
//! Networks of one name may have different secrets: one's own, and that of a ticket. A peer that is
//! given a secret passes over the directories that were used with another one.

use std::{
    collections::BTreeSet,
    fs::{File, OpenOptions},
    io,
    path::{Path, PathBuf},
};

use quorate::{
    BuildError, Network, NetworkBuilder,
    data_dir::{self, DataDirError},
};
use tokio::time::{Instant, sleep};

use crate::{
    base::{
        limits::{TURN, TURN_LOOK},
        outcome::{Code, Failure},
        secret_file::{self, user_data},
    },
    peer::{secret_notes, stored_secret},
};

use super::event_log::EventLog;

/// The file that is locked by the peer whose turn it is to choose.
const LOCK: &str = "lock";

/// How many directories of other groups are named.
const NAMED: usize = 5;

/// Returns where the directories of a group's peers are.
pub(super) fn of_group(network: &str, group: &str) -> Result<PathBuf, Failure> {
    let data = user_data().ok_or_else(|| {
        Failure::new(
            Code::Failed,
            "there is no default data directory, because HOME is not set",
            "set HOME, or use --data-dir DIR or --memory",
        )
    })?;
    // The network's secret is in a file called `key`, and no group's name has a plus.
    let group = if group == "key" { "key+" } else { group };
    Ok(data.join("quorate").join(network).join(group))
}

/// Makes a peer in the first directory below `place` that is free and, if there is a `secret`, was
/// not used with another one.
pub(super) async fn build(
    place: &Path,
    secret: Option<&[u8; 32]>,
    builder: impl Fn() -> NetworkBuilder,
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
    for number in used.iter().copied().chain(unused) {
        let directory = place.join(number.to_string());
        if let Some(secret) = secret
            && stored_secret::is_of_another(&directory, secret).map_err(BuildError::DataDir)?
        {
            continue;
        }
        if data_dir::is_held(&directory) {
            // By a command on its checkpoints. With another directory this would be another peer.
            let (path, holder) = (directory, None);
            return Err(BuildError::DataDir(DataDirError::Locked { path, holder }));
        }
        if data_dir::is_in_use(&directory) {
            continue;
        }
        let builder = secret_notes::note_file(builder(), &stored_secret::file(&directory));
        match builder.data_dir(&directory).build().await {
            // Somebody named it by hand just now.
            Err(BuildError::DataDir(DataDirError::Locked { .. })) => {}
            built => {
                drop(turn);
                return built;
            }
        }
    }
    unreachable!("there is always another number")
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

/// Returns the numbers of the directories that are there. They come first: where one was moved
/// away, a new peer in its place would bootstrap a second group if it started first.
fn used(place: &Path) -> BTreeSet<u64> {
    let entries = std::fs::read_dir(place).into_iter().flatten().flatten();
    let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
    names.filter_map(|name| name.parse().ok()).collect()
}

/// Waits until no other peer chooses: two that start at once would want the same directory, and who
/// comes second would wait for it. Whoever takes too long is not waited for: the directories have
/// locks of their own.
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
