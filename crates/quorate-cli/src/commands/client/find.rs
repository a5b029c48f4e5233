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
            "{}{}, or use --http ADDRESS; discovery finds only peers with the same user and \
             XDG_RUNTIME_DIR",
            other.unwrap_or_default(),
            start_or_select(network, group)
        ),
    ))
}

/// Returns the next step if no peer of a group runs. Each application has a network of its own.
pub(crate) fn start_or_select(network: &str, group: &str) -> String {
    let name = |record: PeerRecord| names::name(record.notes.get(names::NETWORK_NOTE)?).ok();
    let running = all_records().into_iter().filter_map(name);
    match running.filter(|other| other != network).min() {
        Some(other) => format!("use --network {other} for a server that is running"),
        None => format!("start a peer with {}", names::up(network, group)),
    }
}

/// Returns the record of the running peer that serves HTTP at exactly `address`.
pub(super) fn serving(address: SocketAddr) -> Option<PeerRecord> {
    let mut records = all_records().into_iter();
    records.find(|record| local_token::serves(record, address))
}

/// Returns the records of all networks. [`rendezvous::live`] needs a network's name.
fn all_records() -> Vec<PeerRecord> {
    let root = rendezvous_root();
    // Another user's record could name any file of this user as the token.
    if !secret_file::is_trusted(&root) {
        return Vec::new();
    }
    let list = |path: PathBuf| fs::read_dir(path).into_iter().flatten().flatten();
    let entries = list(root).flat_map(|network| list(network.path()));
    let is_record = |it: &fs::DirEntry| {
        it.file_name().len() == 64 && it.file_type().is_ok_and(|it| it.is_file())
    };
    let records = (entries.filter(is_record)).filter_map(|it| live_record(&it.path()));
    records.collect()
}
