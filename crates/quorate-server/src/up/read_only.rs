//! Detects a read-only root, on which a peer starts without discovery on its own machine.
//!
//! Other faults of the rendezvous directory stay errors, because the user can fix them. So does a
//! read-only one with the default data directory, whose peers expect to find each other there.

use std::{env, io::ErrorKind, path::PathBuf};

use quorate::{BuildError, Network};
use quorate_env::unstable::is_simulated;

use crate::{
    base::output::log::{Level, event},
    platform::directories,
};

use super::UpArgs;

/// Returns true, after a warning, if the peer must do without a rendezvous directory.
pub(super) async fn prevents_rendezvous(args: &UpArgs) -> bool {
    if is_simulated() {
        return false;
    }
    let parent = env::var_os("XDG_RUNTIME_DIR").filter(|it| !it.is_empty());
    let created = match parent {
        Some(_) => Ok(()),
        None => directories::create_temporary(),
    };
    let parent = parent.map_or_else(env::temp_dir, PathBuf::from);
    let is_read_only = |error: std::io::Error| error.kind() == ErrorKind::ReadOnlyFilesystem;
    if !(args.data_dir.is_some() || args.memory)
        || !(created.and_then(|()| tempfile::tempfile_in(&parent))).is_err_and(is_read_only)
    {
        return false;
    }
    // A volume may be mounted below the parent. The real peer cannot be the probe, because a failed
    // start releases its port and its data directory only in the background.
    match Network::builder("rendezvous-probe").build().await {
        Err(BuildError::Rendezvous(_)) => {}
        Err(_) => return false,
        Ok(probe) => {
            probe.close().await;
            return false;
        }
    }
    let warning = format!(
        "{} is read-only, so other peers on this machine need --peer to find this one, and \
         commands need --http; to change that, set XDG_RUNTIME_DIR to a writable directory",
        parent.display()
    );
    event(Level::Warn, &warning);
    true
}
