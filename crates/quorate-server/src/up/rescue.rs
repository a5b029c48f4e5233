//! Saves the state of a peer whose data directory has lost its files.
//!
//! The state becomes a new history in a new data directory, as after a restore. Nothing uses that
//! directory until an operator starts a peer on it.
//!
//! The peer does not wait for a request. A supervisor may restart it first, and the administrator's
//! token may have gone with the directory.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use quorate::{
    Group, GroupStatus, ReadError,
    data_dir::NewHistory,
    platform::unstable::unblock,
    unstable::{FILES_LOST, LostFiles, RESCUED, find_lost_files},
    with_causes,
};
use quorate_env::unstable::is_simulated;
use tokio::{
    sync::watch,
    task::JoinHandle,
    time::{sleep, timeout},
};

use super::{problems::OwnProblems, start::Peer};
use crate::{
    base::{
        limits::STOP_TIME,
        output::log::{Level, event},
        secret_file,
    },
    peer::stored_secret,
};

/// The delay before the first attempt, in which the deletion or the copy can end. It doubles with
/// each failure, up to the longest.
const FIRST_DELAY: Duration = Duration::from_secs(1);
const LONGEST_DELAY: Duration = Duration::from_secs(16);

/// The time between two checks that the saved files still exist.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The task that waits for a loss, and then saves the state.
pub(super) struct Rescue {
    group: Group<()>,
    /// Set at a stop that has found a loss.
    stop: watch::Sender<bool>,
    task: Option<JoinHandle<()>>,
}

struct Saver {
    problems: Arc<OwnProblems>,
    machine: String,
    group: Group<()>,
    network: String,
    secret: [u8; 32],
    data_dir: PathBuf,
}

impl Rescue {
    pub(super) fn start(peer: &Peer, group: &Group<()>, problems: &Arc<OwnProblems>) -> Self {
        let network = &peer.network;
        // No simulated fault deletes files.
        let directory = network.recovery().filter(|_| !is_simulated());
        let saver = directory.map(|found| Saver {
            problems: Arc::clone(problems),
            machine: peer.args.program.machine.clone(),
            group: group.clone(),
            network: network.name().to_owned(),
            secret: peer.secret,
            data_dir: found.path.clone(),
        });
        let (stop, stopping) = watch::channel(false);
        Self {
            group: group.clone(),
            stop,
            task: saver.map(|saver| tokio::spawn(saver.run(stopping))),
        }
    }

    /// Waits until the process can end without losing the state.
    pub(super) async fn finish(self) {
        let Some(task) = self.task else { return };
        let lost = if has_lost_files(&self.group.status()) {
            Some(LostFiles::Log)
        } else {
            // A hung disk must not prevent the stop.
            let found = timeout(STOP_TIME, find_lost_files(&self.group)).await;
            found.unwrap_or_default()
        };
        let Some(lost) = lost else { return };
        event(
            Level::Warn,
            "waiting until the state is saved; another signal discards it",
        );
        if lost == LostFiles::Checkpoint
            && let Err(error) = self.group.checkpoint().timeout(Duration::MAX).await
        {
            let text = format!("cannot replace the lost checkpoint: {error}");
            event(Level::Warn, &text);
        }
        // A deletion that began with the checkpoints may have reached the log meanwhile.
        if lost == LostFiles::Log || find_lost_files(&self.group).await.is_some() {
            self.stop.send_replace(true);
            // A task that has panicked has ended too.
            task.await.unwrap_or_default();
        }
    }
}

impl Saver {
    async fn run(self, mut stopping: watch::Receiver<bool>) {
        let data_dir = self.data_dir.clone();
        for path in unblock(move || earlier_rescues(&data_dir)).await {
            let text = format!(
                "{} holds a state that was saved when this data directory lost its files; delete \
                 it once you know that the group has that data",
                path.display()
            );
            event(Level::Warn, &text);
        }
        let is_lost = tokio::select! {
            poisoned = self.group.when().holds(has_lost_files) => poisoned.is_ok(),
            stop = stopping.wait_for(|is_stopping| *is_stopping) => stop.is_ok(),
        };
        if !is_lost {
            return;
        }
        // The cleanup that has deleted the directory may delete the saved state too.
        while let Some(files) = self.save_with_retries().await {
            let files = Arc::new(files);
            loop {
                let stop = stopping.wait_for(|is_stopping| *is_stopping);
                let is_stopping = timeout(CHECK_INTERVAL, stop).await.is_ok();
                let files = Arc::clone(&files);
                if !unblock(move || files.iter().all(|file| file.exists())).await {
                    break;
                }
                if is_stopping {
                    return;
                }
            }
        }
    }

    /// Returns the paths of the saved files, or `None` if there is no state to save.
    async fn save_with_retries(&self) -> Option<Vec<PathBuf>> {
        self.report("saving its state: do not kill this peer".to_owned());
        let name = format!("{RESCUED}{}", chrono::Utc::now().format("%Y%m%dT%H%M%SZ"));
        let mut delay = FIRST_DELAY;
        loop {
            sleep(delay).await;
            match self.save(name.clone()).await {
                Ok(files) => return files,
                Err(error) => self.report(format!(
                    "cannot save its state yet ({error}): do not kill this peer, and make {} a \
                     writable directory with free space",
                    self.data_dir.display()
                )),
            }
            delay = (delay * 2).min(LONGEST_DELAY);
        }
    }

    /// Makes one attempt, and reports its result. Another attempt can succeed after an error.
    async fn save(&self, name: String) -> Result<Option<Vec<PathBuf>>, String> {
        let state = match self.group.last_known().await {
            Ok(known) => known.snapshot,
            Err(error @ (ReadError::Busy | ReadError::Unavailable)) => {
                return Err(error.to_string());
            }
            Err(_) => {
                self.report("it has no complete state to save".to_owned());
                return Ok(None);
            }
        };
        let index = state.cursor().index.0;
        let data_dir = self.data_dir.clone();
        let path = unblock(move || destination(&data_dir, &name)).await;
        let history = NewHistory::new(&self.network, self.group.id(), &self.machine, state.into());
        history
            .create(&path)
            .await
            .map_err(|error| with_causes(&error))?;
        let (file, text) = (
            stored_secret::file(&path),
            stored_secret::text(&self.secret),
        );
        let stored = unblock(move || secret_file::replace(&file, &text)).await;
        stored.map_err(|failure| failure.message)?;
        let directory = path.clone();
        let files = unblock(move || paths_under(directory)).await;
        self.report(format!(
            "its state up to index {index} is saved. If the other members have a quorum, restart \
             this peer with an empty directory and --bootstrap join. Otherwise stop all members, \
             and start only the one with the highest index, with --data-dir {}",
            path.display()
        ));
        Ok(Some(files))
    }

    fn report(&self, text: String) {
        if self
            .problems
            .rescue
            .send_replace(Some(text.clone()))
            .as_ref()
            != Some(&text)
        {
            event(
                Level::Warn,
                &format!("this peer has lost its files; {text}"),
            );
        }
    }
}

fn has_lost_files(status: &GroupStatus) -> bool {
    status.poisoned == Some(FILES_LOST)
}

/// Prefers the data directory, which may be a container's only volume. A missing one is not
/// created, because the operator may want to move it back.
fn destination(data_dir: &Path, name: &str) -> PathBuf {
    if data_dir.is_dir() {
        return data_dir.join(name);
    }
    data_dir.with_file_name(sibling_name(data_dir, name))
}

/// Returns `path` and everything below it.
fn paths_under(path: PathBuf) -> Vec<PathBuf> {
    let entries = fs::read_dir(&path).into_iter().flatten().flatten();
    let below = entries.flat_map(|entry| paths_under(entry.path()));
    below.chain([path]).collect()
}

fn sibling_name(data_dir: &Path, name: &str) -> String {
    format!(
        "{}.{name}",
        data_dir.file_name().unwrap_or_default().display()
    )
}

/// Returns the saved states that belong to `data_dir`. Blocks.
pub(super) fn earlier_rescues(data_dir: &Path) -> Vec<PathBuf> {
    let list = |directory: &Path, prefix: &str| -> Vec<PathBuf> {
        let entries = fs::read_dir(directory).into_iter().flatten().flatten();
        let rescues =
            entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(prefix));
        rescues.map(|entry| entry.path()).collect()
    };
    let parent = data_dir.parent().unwrap_or(data_dir);
    [
        list(data_dir, RESCUED),
        list(parent, &sibling_name(data_dir, RESCUED)),
    ]
    .concat()
}
