//! Reads and writes without a connection: mirrors of collections, and an outbox. Needs the feature
//! `offline`.
//!
//! ```no_run
//! # async fn run(client: quorate_client::Client) -> Result<(), Box<dyn std::error::Error>> {
//! use quorate_client::offline::Offline;
//!
//! let offline = Offline::open(&client, "phone").await?;
//! let list = client.map::<u32>("list");
//! let mirror = list.mirror(&offline).await?;
//! mirror.sync().await?; // needed once; later starts work without a connection
//!
//! let milk = client.transaction().then(list.insert("milk", &2));
//! offline.outbox().push("2 milk", &milk).await?;
//! for item in mirror.view()?.items()? {
//!     println!("{} {} (pending: {})", item.value, item.key, item.pending);
//! }
//! # Ok(())
//! # }
//! ```

mod contents;
mod follow;
mod mirror;
mod outbox;
mod overlay;
mod store;

use std::{
    collections::BTreeMap,
    fmt,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use quorate_outbox::Queue;
use tokio::{
    sync::Mutex,
    task::{AbortHandle, JoinSet},
};

use crate::client::Client;
pub use contents::{Contents, Item};
pub use mirror::Mirror;
pub use outbox::Outbox;
pub use quorate_outbox::{OutboxError, OutboxStatus, QueuedWrite, Stop, WriteState};

/// A device's directory, with its mirrors and its outbox. Clones share them.
///
/// Background tasks keep the mirrors current and send the queued writes, until [`Self::close`] or
/// until the last clone, [`Mirror`] and [`Outbox`] is dropped. The directory holds no token. Only
/// one process can open it, and a copy of it [stops](Stop::Diverged) one of the two outboxes.
#[derive(Clone)]
pub struct Offline(Arc<Shared>);

struct Shared {
    client: Client,
    directory: PathBuf,
    queue: Queue,
    pins_history: Arc<AtomicBool>,
    /// The open mirrors by their files, and all tasks. Dropping the set ends the tasks.
    running: Mutex<(Mirrors, JoinSet<()>)>,
}

type Mirrors = BTreeMap<PathBuf, (Arc<follow::Follower>, AbortHandle)>;

impl Offline {
    /// Opens or creates `directory`. Needs no connection, and reads the queued writes into memory.
    ///
    /// # Errors
    /// [`OutboxError::InUse`] and [`OutboxError::Storage`].
    pub async fn open(client: &Client, directory: impl Into<PathBuf>) -> Result<Self, OutboxError> {
        let directory = directory.into();
        let queue = Queue::open(directory.join("outbox.redb")).await?;
        let mut tasks = JoinSet::new();
        tasks.spawn(outbox::send(client.clone(), queue.clone()));
        Ok(Self(Arc::new(Shared {
            client: client.clone(),
            directory,
            queue,
            pins_history: Arc::default(),
            running: Mutex::new((BTreeMap::new(), tasks)),
        })))
    }

    /// Makes the mirrors keep their items if the group has another history, as after a restore or
    /// the loss of all its data. By default they load the new history's items.
    ///
    /// Such a mirror has the problem [`ErrorKind::OtherHistory`](crate::ErrorKind::OtherHistory)
    /// until it is [removed](Mirror::remove). Call this after each [`Self::open`], before you open
    /// a mirror.
    pub fn pin_history(&self) {
        self.0.pins_history.store(true, Relaxed);
    }

    /// Returns the outbox.
    pub fn outbox(&self) -> Outbox {
        Outbox(self.clone())
    }

    /// Stops the tasks and releases the files, for all clones. A file stays open while
    /// [`Contents`] of it exist. Queued writes stay on disk. Cancel-safe.
    pub async fn close(&self) {
        let (mirrors, tasks) = &mut *self.0.running.lock().await;
        tasks.shutdown().await;
        self.0.queue.close().await;
        for (mirror, _) in mirrors.values() {
            mirror.close().await;
        }
    }
}

impl fmt::Debug for Offline {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Offline").field(&self.0.directory).finish()
    }
}
