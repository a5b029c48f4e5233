//! Finds the running peers on this machine. Each peer's record in the rendezvous directory names
//! its group, its HTTP address and the fingerprint of its certificate.

use std::{fs, net::SocketAddr, path::PathBuf};

use quorate::{
    PeerId,
    platform::{live_record, rendezvous_root},
    rendezvous::{self, PeerRecord},
};
use quorate_client::unstable::{endpoint::Endpoint, tls::Trust};
use quorate_http::unstable::{CERTIFICATE_NOTE, GROUP_NOTE, HTTP_NOTE};

use crate::{
    base::{
        names,
        outcome::{Code, Failure},
        secret_file,
    },
    peer::local_token,
};

/// A peer on this machine that serves HTTP.
#[derive(Debug)]
pub(super) struct LocalPeer {
    pub(super) id: PeerId,
    pub(super) pid: u32,
    pub(super) endpoint: Endpoint,
    group: String,
}

/// Returns the running peers of `network`, sorted by id.
pub(super) fn in_network(network: &str) -> Result<Vec<LocalPeer>, Failure> {
    let records = rendezvous::live(network, None).map_err(|error| {
        Failure::new(
            Code::Failed,
            format!("cannot discover local peers: {error}"),
            "fix the directory, set XDG_RUNTIME_DIR to a private directory, or use --http ADDRESS",
        )
    })?;
    let peers = records.into_iter().filter_map(|(id, mut record)| {
        let mut endpoint = Endpoint::parse(record.notes.get(HTTP_NOTE)?).ok()?;
        if let Some(fingerprint) = record.notes.remove(CERTIFICATE_NOTE) {
            endpoint.trust = Some(Trust::pinned(fingerprint));
        }
        Some(LocalPeer {
            id,
            pid: record.pid,
            endpoint,
            group: record.notes.remove(GROUP_NOTE)?,
        })
    });
    Ok(peers.collect())
}

/// Returns the running peers of a group, sorted by id. Fails if there is none.
pub(super) fn in_group(network: &str, group: &str) -> Result<Vec<LocalPeer>, Failure> {
    let in_group = |peer: &LocalPeer| peer.group == group;
    let (peers, others): (Vec<_>, Vec<_>) = in_network(network)?.into_iter().partition(in_group);
    if !peers.is_empty() {
        return Ok(peers);
    }
    // A program can put any text into its record.
    let other = others.iter().find_map(|it| names::name(&it.group).ok());
    let other = other.map(|it| format!("use --group {it} for a group that is running, "));
    Err(Failure::new(
        Code::Failed,
        format!("no peer of group {group} in network {network} is running on this machine"),
        format!(
            "{}start a peer with `{}`, or use --http ADDRESS; discovery finds only peers with the \
             same user and XDG_RUNTIME_DIR",
            other.unwrap_or_default(),
            names::up(network, group)
        ),
    ))
}

/// Returns the record of the running peer that serves HTTP at exactly `address`.
///
/// An address names no network, and [`rendezvous::live`] needs a name, so this function reads the
/// records of all networks itself.
pub(super) fn serving(address: SocketAddr) -> Option<PeerRecord> {
    let root = rendezvous_root();
    // Another user's record could name any file of this user as the token.
    if !secret_file::is_trusted(&root) {
        return None;
    }
    let list = |path: PathBuf| fs::read_dir(path).into_iter().flatten().flatten();
    let entries = list(root).flat_map(|network| list(network.path()));
    let is_record = |it: &fs::DirEntry| {
        it.file_name().len() == 64 && it.file_type().is_ok_and(|it| it.is_file())
    };
    let mut records = (entries.filter(is_record)).filter_map(|it| live_record(&it.path()));
    records.find(|record| local_token::serves(record, address))
}
