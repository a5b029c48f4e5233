//! The file `DIR/restored`, which tells `quorate up` what a restored directory holds.

use std::{fs, io::ErrorKind, path::Path};

use quorate::{GroupId, PeerId, rendezvous};
use quorate_api::encoding::without_bom;
use quorate_http::unstable::GROUP_NOTE;
use serde::{Deserialize, Serialize};

use crate::base::{
    names,
    outcome::{Code, Failure},
    output, secret_file,
};

pub(super) const FILE: &str = "restored";
pub(super) const VERSION: u32 = 1;

/// The contents of the file, as one line of JSON.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Origin {
    pub(super) version: u32,
    pub(crate) network: String,
    pub(crate) group: String,
    /// The id of the group that owns the source store.
    pub(super) store_group: String,
    /// The last members of the source history, until the directory's first start.
    pub(super) source_peers: Vec<String>,
}

impl Origin {
    /// Reads the file in `dir`, if there is one.
    pub(crate) fn read(dir: &Path) -> Result<Option<Self>, Failure> {
        let path = dir.join(FILE);
        let unusable = |why: String| {
            Failure::new(
                Code::Damaged,
                format!("cannot use {}: {why}", path.display()),
                "delete the file, and pass the directory's --network and --group",
            )
        };
        let bytes = match fs::read(&path) {
            Ok(bytes) => without_bom(bytes),
            Err(error) if error.kind() == ErrorKind::NotFound || !path.is_file() => {
                return Ok(None);
            }
            Err(error) => return Err(unusable(error.to_string())),
        };
        let origin: Self = serde_json::from_slice(&bytes).map_err(|it| unusable(it.to_string()))?;
        if origin.version != VERSION {
            let version = origin.version;
            return Err(unusable(format!("it has version {version}, not {VERSION}")));
        }
        for name in [&origin.network, &origin.group] {
            names::name(name).map_err(unusable)?;
        }
        Ok(Some(origin))
    }

    pub(crate) fn store_group(&self) -> Option<GroupId> {
        let id = u128::from_str_radix(&self.store_group, 16).ok()?;
        Some(GroupId(id.to_be_bytes()))
    }

    /// Refuses the first start while a member of the source history runs on this machine, because
    /// clients and new peers could not tell the two histories apart.
    pub(crate) fn admit(&self, dir: &Path) -> Result<(), Failure> {
        if self.source_peers.is_empty() {
            return Ok(());
        }
        let running = local_peers(&self.network, &self.group);
        let is_source = |peer: &&PeerId| self.source_peers.contains(&peer.to_string());
        if let Some(peer) = running.iter().find(is_source) {
            return Err(Failure::new(
                Code::Locked,
                format!(
                    "{} was restored to replace group {}, whose peer {} is running on this machine",
                    dir.display(),
                    self.group,
                    peer.short()
                ),
                "stop the old peers first; for a drill, restore again with --network drill",
            ));
        }
        // The old peers may later step aside and join this history.
        let started = Self {
            source_peers: Vec::new(),
            ..self.clone()
        };
        secret_file::replace(&dir.join(FILE), &output::line(&started))
    }
}

/// Returns the peers of a group that run on this machine.
pub(super) fn local_peers(network: &str, group: &str) -> Vec<PeerId> {
    // A peer cannot meet others through a directory that cannot be read.
    let running = rendezvous::live(network, None).unwrap_or_default();
    let of_group = running.into_iter().filter(|(_, record)| {
        let label = record.notes.get(GROUP_NOTE);
        !record.is_mesh_only() && label.is_none_or(|label| label == group)
    });
    of_group.map(|(peer, _)| peer).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_1_opens_and_a_newer_version_is_refused() {
        let fixture = include_str!("../../../tests/fixtures/restored-1.json");
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(Origin::read(dir.path()), Ok(None));
        fs::write(dir.path().join(FILE), fixture).unwrap();
        let origin = Origin::read(dir.path()).unwrap().unwrap();
        assert_eq!((&*origin.network, &*origin.group), ("shop", "orders"));
        assert!(origin.store_group().is_some());
        assert_eq!(output::line(&origin), fixture);

        let newer = fixture.replace("\"version\":1", "\"version\":2");
        fs::write(dir.path().join(FILE), newer).unwrap();
        let refused = Origin::read(dir.path()).unwrap_err();
        assert!(refused.message.contains("version 2"), "{refused:?}");
    }
}
