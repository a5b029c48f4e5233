//! Three durable peers with their servers, and the devices. The last peer is a device too.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use quorate::{Cbor, Group, GroupProfile, Read, access::Grant, data_dir, testing::Cluster};
use quorate_http::Server;
use tempfile::TempDir;

use super::{
    device::{Device, Handle, ITEMS, ZERO, count_of, log_of},
    link::{Link, Mode, SharedNet},
};
use crate::common::{PATIENCE, eventually, short_log, soon};

const NAMES: [&str; 3] = ["phone", "laptop", "member"];

/// The number of clients, which are the first devices.
pub(crate) const CLIENTS: usize = 2;

/// The index of the member, among both the devices and the peers.
pub(crate) const MEMBER: usize = 2;

pub(crate) struct World {
    pub(crate) cluster: Cluster,
    pub(crate) devices: Vec<Device>,
    pub(crate) links: Vec<Link>,
    pub(crate) tokens: Vec<String>,
    pub(crate) net: SharedNet,
    servers: [Option<Server>; 3],
    is_isolated: bool,
    data: TempDir,
}

async fn leader(cluster: &Cluster) -> &Group {
    &cluster.peer(soon(cluster.leader()).await.unwrap().0).group
}

async fn revoke(cluster: &Cluster, client: usize) {
    eventually(async || {
        let access = leader(cluster).await.access();
        let revoked = access.revoke_token(NAMES[client]).await;
        let is_gone = matches!(revoked, Err(quorate::access::AccessError::Refused(_)));
        (revoked.is_ok() || is_gone).then_some(())
    })
    .await;
}

pub(crate) async fn create_token(cluster: &Cluster, client: usize) -> String {
    let name = NAMES[client];
    let mut grants = Vec::new();
    for collection in [log_of(name), count_of(name), ITEMS.into(), ZERO.into()] {
        grants.push(Grant::Read {
            collection: collection.clone(),
            prefix: Vec::new(),
        });
        let prefix = Vec::new();
        grants.push(Grant::Write { collection, prefix });
    }
    eventually(async || {
        // An attempt with an unknown outcome may have created the token.
        revoke(cluster, client).await;
        let access = leader(cluster).await.access();
        let created = access.create_token(name, grants.clone(), None).await;
        created.ok().map(|it| it.text)
    })
    .await
}

impl World {
    pub(crate) async fn start() -> Self {
        let data = tempfile::tempdir().unwrap();
        let profile = GroupProfile {
            reserve_entries: 16,
            ..short_log()
        };
        let builder = Cluster::builder(3).memory().data_dirs(data.path());
        let builder = builder.profile(profile).timeout(Duration::from_secs(2));
        let cluster = soon(builder.start()).await.unwrap();
        let group = cluster.peer(MEMBER).group.clone();
        let items = group.map::<String, Cbor<i64>>(ITEMS);
        eventually(async || items.mark_json().await.ok()).await;
        let mut world = Self {
            cluster,
            devices: Vec::new(),
            links: Vec::new(),
            tokens: Vec::new(),
            net: SharedNet::default(),
            servers: Default::default(),
            is_isolated: false,
            data,
        };
        for peer in 0..3 {
            world.serve(peer).await;
        }
        for (client, name) in NAMES[..CLIENTS].iter().enumerate() {
            world
                .tokens
                .push(create_token(&world.cluster, client).await);
            world.links.push(Link::start(&world.net).await);
            let handle = world.open(client, &world.client_directory(client)).await;
            eventually(async || handle.synced().await).await;
            world.devices.push(Device::new(name, handle));
        }
        let member = Device::new(NAMES[MEMBER], Handle::member(&group).await);
        world.devices.push(member);
        // Each device must know the history, and two batches must exist to be repeated.
        for device in &mut world.devices {
            device.push(super::Kind::Plain).await;
        }
        world.settle().await;
        world
    }

    pub(crate) fn peer_directory(&self, peer: usize) -> PathBuf {
        self.data.path().join(peer.to_string())
    }

    pub(crate) fn client_directory(&self, client: usize) -> PathBuf {
        self.data.path().join(NAMES[client])
    }

    pub(crate) async fn open(&self, client: usize, path: &Path) -> Handle {
        let (link, token) = (self.links[client].address, &self.tokens[client]);
        Handle::client(NAMES[client], link, token, path).await
    }

    /// Ends a client's tasks wherever they are, and starts the client again.
    pub(crate) async fn reopen(&mut self, client: usize) {
        self.devices[client].handle.close().await;
        let handle = self.open(client, &self.client_directory(client)).await;
        self.devices[client].reopened(handle);
    }

    pub(crate) fn connect(&self, client: usize, mode: Mode) {
        self.links[client].mode.send_replace(mode);
        self.devices[client].handle.wake();
    }

    async fn serve(&mut self, peer: usize) {
        let listener = Server::builder().token("the-administrators-token").bind();
        let (listener, handles) = (listener.await.unwrap(), self.cluster.peer(peer));
        self.servers[peer] = Some(listener.serve(&handles.net, &handles.group));
        self.route();
    }

    /// Sends the clients' requests to the peers that can reach a quorum.
    fn route(&self) {
        let reachable = self.servers[..3 - usize::from(self.is_isolated)].iter();
        let address = |it: &Server| it.url().trim_start_matches("http://").parse().unwrap();
        self.net.lock().unwrap().servers = reachable.flatten().map(address).collect();
    }

    pub(crate) async fn kill(&mut self, peer: usize) {
        let server = self.servers[peer].take();
        self.route();
        self.cluster.kill(peer);
        server.unwrap().shutdown().await;
        eventually(async || data_dir::hold(&self.peer_directory(peer)).ok()).await;
    }

    pub(crate) async fn restart(&mut self, peer: usize) {
        soon(self.cluster.restart(peer)).await.unwrap();
        self.serve(peer).await;
        if peer == MEMBER {
            let handle = Handle::member(&self.cluster.peer(peer).group).await;
            self.devices[MEMBER].reopened(handle);
        }
    }

    pub(crate) fn isolate_member(&mut self) {
        self.cluster.partition(&[&[0, 1], &[MEMBER]]);
        self.is_isolated = true;
        self.route();
    }

    pub(crate) fn heal(&mut self) {
        self.cluster.heal();
        self.is_isolated = false;
        self.route();
    }

    pub(crate) async fn revoke_token(&mut self, client: usize) {
        self.heal();
        revoke(&self.cluster, client).await;
    }

    /// Writes until the peers that are no device have dropped all entries that they have now.
    pub(crate) async fn compact(&self) {
        for peer in 0..MEMBER {
            let group = &self.cluster.peer(peer).group;
            let (last, filler) = (group.status().applied, group.counter("filler"));
            eventually(async || {
                futures::future::join_all((0..32).map(|_| filler.add(1))).await;
                // The checkpoints of all tests share one thread with a low priority, so on a busy
                // machine each can outlast the cluster's short timeout.
                group.checkpoint().timeout(PATIENCE).await.ok()?;
                (group.status().base >= last).then_some(())
            })
            .await;
        }
    }

    pub(crate) async fn check(&mut self) {
        for device in &mut self.devices {
            device.check().await;
        }
    }

    /// Checks the devices again and again until `condition` holds.
    pub(crate) async fn wait(&mut self, condition: impl Fn(&Self) -> bool) {
        eventually(async || {
            self.check().await;
            condition(self).then_some(())
        })
        .await;
    }

    /// Ends all faults, waits for the outboxes, and compares the group and mirrors to the model.
    pub(crate) async fn settle(&mut self) {
        self.heal();
        (0..CLIENTS).for_each(|client| self.connect(client, Mode::Online));
        let is_drained = |device: &Device| {
            let status = device.handle.status();
            assert_eq!(status.stopped, None, "{}", device.name);
            status.pending == 0
        };
        self.wait(|it| it.devices.iter().all(is_drained)).await;
        let group = &self.cluster.peer(MEMBER).group;
        let state = eventually(async || group.snapshot(Read::Linearizable).await.ok()).await;
        let items = state.iter::<String, Cbor<i64>>(ITEMS).map(Result::unwrap);
        let items = items.map(|(key, value)| (key, value.0)).collect();
        for device in &mut self.devices {
            let log = group.list::<Cbor<i64>>(&log_of(device.name));
            let log = eventually(async || log.range(.., Read::Linearizable).await.ok()).await;
            let log = Vec::from_iter(log.iter().map(|it| it.0));
            assert_eq!(log, device.log(), "{}", device.name);
            let mirrored = eventually(async || device.handle.synced().await).await;
            assert_eq!(mirrored, items, "{}", device.name);
            (device.may_lack, device.has_crashed) = (0, false);
            device.check().await;
        }
    }

    pub(crate) async fn close(self) {
        for device in &self.devices {
            device.handle.close().await;
        }
        for server in self.servers.into_iter().flatten() {
            server.shutdown().await;
        }
        self.cluster.close().await;
    }
}
