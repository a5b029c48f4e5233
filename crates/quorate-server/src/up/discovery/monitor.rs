//! Records a history that has members on other machines, while the peer runs.

use std::time::Duration;

use quorate::{
    Group, GroupStatus, Network,
    discovery::{DiscoveryStatus, Source},
    rendezvous,
};
use tokio::{task::spawn_blocking, time::sleep};

use super::JoinPolicy;

/// The interval between two polls of the discovery status.
const INTERVAL: Duration = Duration::from_millis(500);

/// Runs until the network is closed.
pub(in crate::up) async fn monitor(network: Network, group: Group<()>, policy: JoinPolicy) {
    let mut recorded = None;
    while let Some(status) = network.discovery().await {
        let group = group.status();
        if let Some(genesis) = group.genesis.filter(|it| recorded != Some(*it))
            && network.recovery().is_some()
            && has_remote_member(&network, &group, &status).await
        {
            recorded = Some(genesis);
            // Services and containers often have no writable home. The members' probes remain.
            let policy = policy.clone();
            if let Ok(Err(error)) = spawn_blocking(move || policy.record(genesis)).await {
                tracing::debug!(%error, "cannot record the group's history in the user's data");
            }
        }
        sleep(INTERVAL).await;
    }
}

async fn has_remote_member(
    network: &Network,
    group: &GroupStatus,
    status: &DiscoveryStatus,
) -> bool {
    let announced = status.peers.iter().filter(|known| {
        let is_announced = known.addresses.iter().any(|it| it.1 == Source::Announced);
        is_announced && known.path.is_some() && group.configuration.life_of(known.peer).is_some()
    });
    let announced = Vec::from_iter(announced.map(|known| known.peer));
    if announced.is_empty() {
        return false;
    }
    // A local peer also announces itself if it connects before it has read this peer's record.
    let name = network.name().to_owned();
    let Ok(Ok(local)) = spawn_blocking(move || rendezvous::live(&name, None)).await else {
        return false;
    };
    announced
        .iter()
        .any(|member| local.iter().all(|(peer, _)| peer != member))
}
