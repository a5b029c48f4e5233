//! `DIR/retired/`, which keeps the files of histories that were replaced or given up.
//!
//! Each subdirectory is a complete data directory as of that moment. The log is copied, because
//! the peer keeps writing to its files. Checkpoint files never change, so they are hard-linked
//! where the file system allows it.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use quorate_core::GenesisId;

use super::{
    CHECKPOINTS, DataDirError, LOCK, LOG, access, identity,
    io::{DRAFT, make_directory},
    own_files::KEY,
    vaults,
};
use crate::platform::{sync_all, sync_directory};

const RETIRED: &str = "retired";

/// Durably copies a locked data directory to `retired/GENESIS`, and returns that path. The name
/// gets a number if it is taken.
pub(super) fn retire(path: &Path, genesis: GenesisId) -> Result<PathBuf, DataDirError> {
    let root = path.join(RETIRED);
    let draft = root.join(format!("{genesis}{DRAFT}"));
    let (mut target, mut number) = (root.join(genesis.to_string()), 1);
    while target.exists() {
        number += 1;
        target = root.join(format!("{genesis}-{number}"));
    }
    let copy = || {
        if draft.exists() {
            fs::remove_dir_all(&draft)?;
        }
        make_directory(&draft)?;
        for name in identity::NAMES
            .into_iter()
            .chain([KEY, access::NAME, LOG, CHECKPOINTS])
        {
            if path.join(name).exists() {
                copy_all(&path.join(name), &draft.join(name), name == CHECKPOINTS)?;
            }
        }
        sync_directory(&draft)?;
        fs::rename(&draft, &target)?;
        sync_directory(&root)
    };
    if let Err(error) = copy() {
        discard(&draft);
        return Err(DataDirError::io(path, "copy the files of", error));
    }
    Ok(target)
}

/// Removes the vaults of all histories but `live`. [`retire`] must have copied them.
pub(super) fn remove_vaults_except(path: &Path, live: &[GenesisId]) {
    for (genesis, vault) in vaults(path).unwrap_or_default() {
        if !live.contains(&genesis) {
            discard(&vault);
        }
    }
}

/// Removes a directory that nothing refers to. A failure only wastes space.
pub(super) fn discard(path: &Path) {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            let path = path.display();
            tracing::warn!(target: "quorate::disk", %path, %error, "cannot remove unused files");
        }
        _ => {}
    }
}

fn copy_all(from: &Path, to: &Path, link: bool) -> io::Result<()> {
    if !from.is_dir() {
        if !link || fs::hard_link(from, to).is_err() {
            fs::copy(from, to)?;
            sync_all(&fs::OpenOptions::new().write(true).open(to)?)?;
        }
        return Ok(());
    }
    make_directory(to)?;
    for entry in fs::read_dir(from)? {
        let name = entry?.file_name();
        if name != LOCK && !super::stray::is_stray(&name) {
            copy_all(&from.join(&name), &to.join(&name), link)?;
        }
    }
    sync_directory(to)
}
