//! The network and the secret of a restored group.
//!
//! Peers of one network find each other on a machine, and so do clients. A restore next to a
//! running group therefore gets a network of its own. The network's name is part of the group's
//! key, so the two groups cannot connect even though they have the same secret.

use std::path::Path;

use quorate::{
    GroupId, GroupKey, PeerId, Ticket,
    backup::store::{History, HistoryInfo},
};
use serde::Serialize;

use super::origin::{self, Origin, local_peers};
use crate::{
    base::{
        limits::NAME,
        names,
        outcome::{Code, Failure},
        secret_file,
    },
    peer::secret_variable,
};

/// The group that a restore creates.
#[derive(Debug)]
pub(super) struct Destination {
    pub(super) network: String,
    pub(super) group: String,
    /// Whether the network was renamed because the group runs on this machine.
    pub(super) is_drill: bool,
    pub(super) secret_source: SecretSource,
    /// `None` until a new secret is needed, so that a dry run creates no file.
    secret: Option<[u8; 32]>,
}

/// Where the network's secret comes from.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum SecretSource {
    KeyFile,
    Variable,
    Backup,
    DefaultKey,
    /// The original secret is not available.
    New,
}

impl Destination {
    /// Chooses the destination for the history `source` of the group with the id `original`.
    pub(super) fn choose(
        source: &HistoryInfo,
        original: GroupId,
        network: Option<&str>,
        key_file: Option<&Path>,
    ) -> Result<Self, Failure> {
        let group = names::name(&source.group_name).map_err(|_| unnamed(source))?;
        let is_drill = network.is_none() && !local_peers(&source.network, &group).is_empty();
        let network = match network {
            Some(network) => network.to_owned(),
            None if is_drill => drill_name(&source.network)?,
            None => source.network.clone(),
        };
        let network = names::name(&network).map_err(|_| unnamed(source))?;
        let is_original = |secret: &[u8; 32]| {
            group_key(&source.network, &group, *secret).group_id(&source.machine) == original
        };
        let stored = source.secret.as_ref();
        let stored = stored.and_then(|secret| secret.0.as_slice().try_into().ok());
        let default = || {
            let path = secret_file::default_key_path(&names::name(&source.network).ok()?)?;
            read_key(&path).ok().filter(is_original)
        };
        let (secret_source, secret) = if let Some(path) = key_file {
            (SecretSource::KeyFile, Some(read_key(path)?))
        } else if let Some(secret) = secret_variable::read()? {
            (SecretSource::Variable, Some(secret))
        } else if let Some(secret) = stored.filter(is_original) {
            (SecretSource::Backup, Some(secret))
        } else if let Some(secret) = default() {
            (SecretSource::DefaultKey, Some(secret))
        } else {
            (SecretSource::New, None)
        };
        Ok(Self {
            network,
            group,
            is_drill,
            secret_source,
            secret,
        })
    }

    /// Returns the secret and the group's key. A new secret is the user's default key, so that a
    /// plain `quorate up` joins the restored peer.
    pub(super) fn keys(&self) -> Result<([u8; 32], GroupKey), Failure> {
        let secret = match self.secret {
            Some(secret) => secret,
            None => {
                secret_file::default_key(&self.network)?.map_or_else(secret_file::random_key, Ok)?
            }
        };
        Ok((secret, group_key(&self.network, &self.group, secret)))
    }

    pub(super) fn origin(&self, source: &History) -> Origin {
        let latest = source.configurations.last();
        let members = latest.map(|record| record.configuration.without_holds().members());
        let peers = members.into_iter().flatten();
        Origin {
            version: origin::VERSION,
            network: self.network.clone(),
            group: self.group.clone(),
            store_group: source.info.group.to_string(),
            source_peers: peers.map(|member| member.peer.to_string()).collect(),
        }
    }
}

fn group_key(network: &str, group: &str, secret: [u8; 32]) -> GroupKey {
    let ticket = Ticket {
        network: network.to_owned(),
        secret,
        peer: PeerId([0; 32]),
        addresses: Vec::new(),
    };
    ticket.group_key(group)
}

fn drill_name(network: &str) -> Result<String, Failure> {
    let [a, b, c, ..] = secret_file::random_key()?;
    let suffix = format!("-drill-{a:02x}{b:02x}{c:02x}");
    let stem: String = network.chars().take(NAME - suffix.len()).collect();
    Ok(stem + &suffix)
}

/// Reads a key file, and never creates one.
fn read_key(path: &Path) -> Result<[u8; 32], Failure> {
    if !path.exists() {
        return Err(Failure::new(
            Code::NotFound,
            format!("the key file {} does not exist", path.display()),
            "correct --key-file, or omit it",
        ));
    }
    Ok(secret_file::key(path, None)?.secret)
}

fn unnamed(source: &HistoryInfo) -> Failure {
    Failure::new(
        Code::Failed,
        format!(
            "the command cannot run group {:?} in network {:?}",
            source.group_name, source.network
        ),
        "restore this backup with the library: see quorate::backup::Restore",
    )
}
