//! The URLs of the members' servers, among which a page fails over.
//!
//! A server that has pages publishes its URL as a tag in the catalog. A page sends its token to
//! these URLs, so only the tags of the group's members count.

use std::{
    collections::VecDeque,
    net::SocketAddr,
    sync::{Arc, Mutex},
};

use quorate::{Address, mesh::PeerInfo};
use quorate_env::unstable::Locked as _;
use tokio::time::sleep;

use crate::{
    base::limits::{MEMBER_ORIGINS, MEMBER_POLL, MEMBER_URLS, URLS_PER_MEMBER},
    peer::local_peer::LocalPeer,
};

/// The origins of the pages that the members on this machine serve or have served.
///
/// A server without a token cannot admit every origin. A page outlives its peer, so the origins
/// stay after their members have stopped.
#[derive(Debug, Default)]
pub struct MemberOrigins(Mutex<VecDeque<String>>);

fn tag(peer: &LocalPeer) -> String {
    format!("quorate.url.{}", peer.group.label())
}

/// Tells the other members the URL of this server, whose host may be `0.0.0.0` or `[::]`.
pub(crate) fn publish(peer: &LocalPeer, url: &str) {
    let mesh = peer.net.joined_mesh();
    if let Some(Err(error)) = mesh.map(|mesh| mesh.catalog().set_tag(tag(peer), url)) {
        tracing::warn!(target: "quorate::http", "pages cannot fail over to this peer: {error}");
    }
}

/// Returns the URLs of the running members, with the voters first.
pub(crate) fn of_members(peer: &LocalPeer) -> Vec<String> {
    let Some(mesh) = peer.net.joined_mesh() else {
        return Vec::new();
    };
    let (catalog, tag) = (mesh.catalog().snapshot(), tag(peer));
    let configuration = peer.group.status().configuration;
    let voters = configuration.all_voters().into_iter();
    let mut urls = Vec::new();
    for member in voters.chain(configuration.learners.iter().copied()) {
        let info = catalog.get(member.peer);
        let published = info.and_then(|info| Some(expand(info.tag(&tag)?, info)));
        for url in published.unwrap_or_default() {
            if urls.len() < MEMBER_URLS && !urls.contains(&url) {
                urls.push(url);
            }
        }
    }
    urls
}

/// Replaces a host that stands for every interface with the member's addresses.
fn expand(url: &str, member: &PeerInfo) -> Vec<String> {
    let (scheme, host) = url.split_once("://").unwrap_or_default();
    let bound = host.parse::<SocketAddr>().ok();
    let Some(bound) = bound.filter(|bound| bound.ip().is_unspecified()) else {
        return vec![url.to_owned()];
    };
    let mut addresses = Vec::from_iter(member.addresses().iter().filter_map(|it| match it {
        Address::Ip(address) if address.is_ipv4() || bound.is_ipv6() => Some(address.ip()),
        _ => None,
    }));
    addresses.sort_by_key(|address| (address.is_loopback(), address.is_ipv6()));
    let addresses = addresses.into_iter().take(URLS_PER_MEMBER);
    let url = |address| format!("{scheme}://{}", SocketAddr::new(address, bound.port()));
    addresses.map(url).collect()
}

impl MemberOrigins {
    /// Starts a task that records the origins until the server stops.
    pub(crate) fn follow(peer: &Arc<LocalPeer>) -> Option<Arc<Self>> {
        let mut catalog = peer.net.joined_mesh()?.catalog().watch();
        let origins = Arc::new(Self::default());
        let (peer, recorded) = (Arc::clone(peer), Arc::clone(&origins));
        let mut stopping = peer.stopping.clone();
        tokio::spawn(async move {
            loop {
                of_members(&peer)
                    .into_iter()
                    .for_each(|url| recorded.add(url));
                tokio::select! {
                    biased;
                    _ = stopping.changed() => return,
                    Ok(()) = catalog.changed() => {}
                    // A peer is in the catalog before it is a member.
                    () = sleep(MEMBER_POLL) => {}
                }
            }
        });
        Some(origins)
    }

    fn add(&self, url: String) {
        let origin = url.replace("://localhost:", "://127.0.0.1:");
        let address = origin
            .split_once("://")
            .map(|(_, host)| host.parse::<SocketAddr>());
        let is_local = matches!(address, Some(Ok(address)) if address.ip().is_loopback());
        if is_local && !self.contains(&origin) {
            let mut origins = self.0.locked();
            origins.push_front(origin);
            origins.truncate(MEMBER_ORIGINS);
        }
    }

    pub(crate) fn contains(&self, origin: &str) -> bool {
        let origins = self.0.locked();
        origins.contains(&origin.replace("://localhost:", "://127.0.0.1:"))
    }
}
