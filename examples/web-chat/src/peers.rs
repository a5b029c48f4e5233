//! The list of running peers, from which a page learns where it can fail over to.

use std::time::Duration;

use quorate::prelude::*;
use quorate_server::Context;

/// The keys are the peers' URLs.
pub(super) const PEERS: Named<Map<String, ()>> = Named::new("peers");

/// Keeps this peer listed while it is in contact with the group. Never returns.
pub(super) async fn stay_listed(server: Context) -> Result<(), quorate::Error> {
    let (group, url) = (server.group(), server.url());
    loop {
        // These writes fail without a quorum, which the peer's own log reports.
        if let Ok(lease) = group.lease(Duration::from_secs(5)).await {
            let peers = group.collection(PEERS);
            let listing = peers.insert_with_lease(url.to_owned(), (), lease.id());
            if listing.await.is_ok() {
                lease.lost().await;
            }
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}
