//! Continuous backup and point-in-time restore. Needs the cargo feature `backup`.
//!
//! A [`Backup`] copies a group's committed entries and periodic snapshots to a store: a directory,
//! or with the feature `backup-cloud` a bucket. A [`Restore`] creates a data directory from any
//! restorable point. Both work for collections and for an application's own state machine.
//!
//! ```no_run
//! use quorate::backup::{Backup, BackupOptions, Restore, store::{Reader, StoreConfig, Target}};
//!
//! # async fn run(group: quorate::Group) -> Result<(), Box<dyn std::error::Error>> {
//! let store = StoreConfig::directory("/mnt/backup/shop");
//! let backup = Backup::start(&group, BackupOptions::new(store.clone())).await?;
//! group.map::<String, u64>("stock").insert("apples".to_owned(), 7).await?;
//! backup.flush().await?;
//!
//! let reader = Reader::open(&store).await?;
//! let plan = reader.plan(None, Target::Latest).await?;
//! let restored = Restore::new(&reader, plan).run("/var/lib/shop-restored").await?;
//! println!("restored the state at index {}", restored.index.0);
//! # Ok(())
//! # }
//! ```
//!
//! [`store`] lists, verifies, prunes and compacts a store.

mod attributes;
mod boundaries;
mod coordinator;
mod error;
mod handle;
mod options;
pub(crate) mod replay;
mod restore;
mod status;
pub(crate) mod tap;
#[cfg(test)]
mod tests;
mod verify;

pub use error::{BackupError, RestoreError};
pub use handle::Backup;
pub use options::BackupOptions;
pub use quorate_backup as store;
pub use restore::{Restore, RestoreProgress, RestoreStage, Restored};
pub use status::{BackupFailure, BackupRole, BackupStatus};
pub use verify::{verify_replay, verify_replay_with};
