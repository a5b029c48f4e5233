//! Access control in the library. This file starts the peers, and the submodules hold the tests.

mod joiners;
mod large_group;
mod revocation;
mod rotation;
mod tokens;

use std::{path::PathBuf, time::Duration};

use futures::future::join_all;
use quorate::{
    Bootstrap, CloseCode, Group, GroupKey, MemoryNetwork, Network, NetworkBuilder, PeerId, Read,
    access::{Access, AccessStatus, Invitation},
};
use tempfile::TempDir;

use crate::common::{
    PATIENCE,
    bank::{Ask, Bank, deposit_to},
    rendezvous_dir, short_log, soon,
};

const SECRET: [u8; 32] = [9; 32];
const HOUR: Duration = Duration::from_secs(3_600);

/// The data directories and the transport of one test's peers.
struct Site {
    root: TempDir,
    /// `None` for QUIC on loopback.
    memory: Option<MemoryNetwork>,
}

/// A peer that runs the bank, and answers joiners.
struct Member {
    net: Network,
    group: Group<Bank>,
    access: Access,
}

impl Site {
    fn quic() -> Self {
        let (root, memory) = (rendezvous_dir(), None);
        Self { root, memory }
    }

    fn in_process() -> Self {
        let (root, memory) = (rendezvous_dir(), Some(MemoryNetwork::new()));
        Self { root, memory }
    }

    fn dir(&self, name: &str) -> PathBuf {
        self.root.path().join(name)
    }

    /// Configures a peer without a data directory.
    fn builder(&self) -> NetworkBuilder {
        let builder = Network::builder("access").timeout(PATIENCE);
        match &self.memory {
            Some(memory) => builder.in_process(memory),
            None => builder.rendezvous(self.dir("rendezvous")),
        }
    }

    async fn network(&self, name: &str) -> Network {
        let builder = self.builder().data_dir(self.dir(name));
        soon(builder.build()).await.unwrap()
    }

    /// Starts a peer that knows the network's secret, or restarts it.
    async fn start(&self, name: &str) -> Member {
        Member::open(self.network(name).await, Bootstrap::Join).await
    }

    /// Bootstraps a group, and waits until its members are linked.
    async fn group<const N: usize>(&self, names: [&str; N]) -> [Member; N] {
        let start = async |name| Member::open(self.network(name).await, Bootstrap::Expect(N)).await;
        let members = join_all(names.map(start)).await;
        for member in &members {
            soon(member.access.sync()).await.unwrap();
            member.links(N - 1).await;
        }
        members.try_into().ok().unwrap()
    }

    /// Bootstraps a group, and closes its admission.
    async fn closed_group<const N: usize>(&self, names: [&str; N]) -> [Member; N] {
        let members = self.group(names).await;
        assert!(soon(members[0].access.close()).await.unwrap().closed);
        members[0].confirmed().await;
        members
    }

    /// Starts a peer that `inviter` admits, and waits until it is a member.
    async fn invited(&self, name: &str, inviter: &Member) -> Member {
        let (net, invitation) = (self.network(name).await, inviter.invite(false).await);
        assert_eq!(soon(net.redeem(&invitation)).await.unwrap().secret, SECRET);
        let member = Member::open(net, Bootstrap::Join).await;
        soon(member.access.sync()).await.unwrap();
        member
    }
}

impl Member {
    async fn open(net: Network, bootstrap: Bootstrap) -> Self {
        let group = net.group(GroupKey::secret("bank", SECRET)).machine(Bank);
        let group = group.bootstrap(bootstrap).profile(short_log());
        let group = soon(group.open()).await.unwrap();
        let access = group.access();
        access.admit(SECRET, |_, _| async { false });
        Self { net, group, access }
    }

    fn peer(&self) -> PeerId {
        self.net.peer()
    }

    async fn stop(self) {
        soon(self.net.close()).await;
    }

    async fn invite(&self, reusable: bool) -> Invitation {
        let invited = soon(self.access.invite(&self.net, HOUR, reusable)).await;
        invited.unwrap().0.to_string().parse().unwrap()
    }

    async fn deposit(&self) {
        let deposited = soon(self.group.execute(deposit_to("alice", 1))).await;
        deposited.unwrap().outcome.unwrap();
    }

    async fn total(&self) -> u64 {
        let total = self.group.query(Ask::Total, Read::Linearizable);
        soon(total).await.unwrap()
    }

    /// Waits until this peer has exactly `count` links.
    async fn links(&self, count: usize) {
        let linked = self.group.when().holds(move |status| {
            let is_up = |it: &&quorate::PeerStatus| it.link == quorate::LinkState::Up;
            status.peers.iter().filter(is_up).count() == count
        });
        soon(linked).await.unwrap();
    }

    /// Waits until a link of this peer is closed because one side is not admitted.
    async fn refused(&self) {
        let when = self.group.when();
        let refused = when.holds(|it| matches!(it.refused, Some((_, CloseCode::NotAdmitted))));
        soon(refused).await.unwrap();
    }

    /// Waits until every member has reported that it stores this peer's policy and secret.
    async fn confirmed(&self) -> AccessStatus {
        loop {
            let (changed, status) = (self.access.changed(), self.access.status());
            if status.peers.iter().all(|it| it.up_to_date != Some(false)) {
                return status;
            }
            if tokio::time::timeout(PATIENCE, changed).await.is_err() {
                let (now, group) = (self.access.status(), self.group.status());
                panic!("no change since {status:#?}\nnow: {now:#?}\n{group:#?}");
            }
        }
    }
}

/// Waits for the first change after which `pick` returns a value.
async fn until<T>(access: &Access, pick: impl Fn(&Access) -> Option<T>) -> T {
    loop {
        let changed = access.changed();
        if let Some(found) = pick(access) {
            return found;
        }
        soon(changed).await;
    }
}

/// Returns the admission that the peer `name` has stored.
fn stored(site: &Site, name: &str) -> quorate_core::access::Admission {
    let bytes = std::fs::read(site.dir(name).join("access")).unwrap();
    let mut admissions = quorate_core::access::decode_file(&bytes).unwrap();
    admissions.pop_first().unwrap().1
}
