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
    Group, GroupStatus, Network, ReadError,
    data_dir::NewHistory,
    platform::unstable::unblock,
    unstable::{FILES_LOST, RESCUED},
    with_causes,
};
use quorate_http::unstable::LocalPeer;
use tokio::{task::JoinHandle, time::sleep};

use crate::{
    base::{
        output::log::{Level, event},
        secret_file,
    },
    peer::stored_secret,
};

/// The delay before the first attempt, in which the deletion or the copy can end. It doubles with
/// each failure, up to the longest.
const FIRST_DELAY: Duration = Duration::from_secs(1);
const LONGEST_DELAY: Duration = Duration::from_secs(16);

/// The task that waits for a loss, and then saves the state.
pub(super) struct Rescue {
    group: Group,
    task: Option<JoinHandle<()>>,
}

struct Saver {
    app: Arc<LocalPeer>,
    group: Group,
    network: String,
    secret: [u8; 32],
    data_dir: PathBuf,
}

impl Rescue {
    pub(super) fn start(
        app: &Arc<LocalPeer>,
        network: &Network,
        group: &Group,
        secret: [u8; 32],
    ) -> Self {
        let saver = network.recovery().map(|found| Saver {
            app: Arc::clone(app),
            group: group.clone(),
            network: network.name().to_owned(),
            secret,
            data_dir: found.path.clone(),
        });
        Self {
            group: group.clone(),
            task: saver.map(|saver| tokio::spawn(saver.run())),
        }
    }

    /// Waits until the process can end without losing the state.
    pub(super) async fn finish(self) {
        if let Some(task) = self.task.filter(|task| !task.is_finished())
            && has_lost_files(&self.group.status())
        {
            event(
                Level::Warn,
                "waiting until the state is saved; another signal discards it",
            );
            // A task that has panicked has ended too.
            task.await.unwrap_or_default();
        }
    }
}

impl Saver {
    async fn run(self) {
        let data_dir = self.data_dir.clone();
        for path in unblock(move || earlier_rescues(&data_dir)).await {
            let text = format!(
                "{} holds a state that was saved when this data directory lost its files; delete \
                 it once you know that the group has that data",
                path.display()
            );
            event(Level::Warn, &text);
        }
        if self.group.when().holds(has_lost_files).await.is_err() {
            return;
        }
        self.report("saving its state: do not kill this peer".to_owned());
        let name = format!("{RESCUED}{}", chrono::Utc::now().format("%Y%m%dT%H%M%SZ"));
        let mut delay = FIRST_DELAY;
        loop {
            sleep(delay).await;
            match self.save(name.clone()).await {
                Ok(result) => return self.report(result),
                Err(error) => self.report(format!(
                    "cannot save its state yet ({error}): do not kill this peer, and make {} a \
                     writable directory with free space",
                    self.data_dir.display()
                )),
            }
            delay = (delay * 2).min(LONGEST_DELAY);
        }
    }

    /// Describes the result, or an error after which another attempt can succeed.
    async fn save(&self, name: String) -> Result<String, String> {
        let state = match self.group.last_known().await {
            Ok(known) => known.snapshot,
            Err(error @ (ReadError::Busy | ReadError::Unavailable)) => {
                return Err(error.to_string());
            }
            Err(_) => return Ok("it has no complete state to save".to_owned()),
        };
        let index = state.cursor().index.0;
        let data_dir = self.data_dir.clone();
        let path = unblock(move || destination(&data_dir, &name)).await;
        let history = NewHistory::new(
            &self.network,
            self.group.id(),
            "quorate.collections",
            state.into(),
        );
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
        Ok(format!(
            "its state up to index {index} is saved. If the other members have a quorum, restart \
             this peer with an empty directory and --bootstrap join. Otherwise stop all members, \
             and start only the one with the highest index, with --data-dir {}",
            path.display()
        ))
    }

    fn report(&self, text: String) {
        if self.app.rescue.send_replace(Some(text.clone())).as_ref() != Some(&text) {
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

fn sibling_name(data_dir: &Path, name: &str) -> String {
    format!(
        "{}.{name}",
        data_dir.file_name().unwrap_or_default().display()
    )
}

fn earlier_rescues(data_dir: &Path) -> Vec<PathBuf> {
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
