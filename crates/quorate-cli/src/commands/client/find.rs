//! Finds the running peers on this machine. Each peer's record in the rendezvous directory names
//! its group, its HTTP address and the fingerprint of its certificate.

use quorate::{PeerId, rendezvous};
use quorate_client::unstable::{endpoint::Endpoint, tls::Trust};
use quorate_http::unstable::{CERTIFICATE_NOTE, GROUP_NOTE, HTTP_NOTE};

use crate::base::{
    names,
    outcome::{Code, Failure},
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
    let mut peers = in_network(network)?;
    peers.retain(|peer| peer.group == group);
    if !peers.is_empty() {
        return Ok(peers);
    }
    Err(Failure::new(
        Code::Failed,
        format!("no peer of group {group} in network {network} is running on this machine"),
        format!(
            "start one with `{}`, or use --http ADDRESS; discovery finds only peers with the same \
             user and XDG_RUNTIME_DIR",
            names::up(network, group)
        ),
    ))
}
