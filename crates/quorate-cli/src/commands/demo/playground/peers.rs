//! The playground's peers, and the faults that can be injected into them.

use std::{
    path::Path,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use anyhow::Context as _;
use quorate::{
    Group, GroupKey, GroupProfile, PeerId,
    testing::{Cluster, ClusterError, ClusterPeer},
};
use quorate_http::unstable::{self as http, Guard, LocalPeer, Service};
use serde::{Deserialize, Serialize};
use tokio::{sync::watch, time::timeout};

use crate::{
    base::limits::{PLAYGROUND_PEERS, STOP_TIME},
    commands::demo::{BOOTSTRAP_TIME, DemoArgs},
};

/// The cluster, and a list of its peers that can be read while a fault is under way.
#[derive(Debug)]
pub(super) struct Peers {
    cluster: tokio::sync::Mutex<Cluster>,
    list: Mutex<Vec<Peer>>,
}

#[derive(Clone, Debug)]
pub(super) struct Peer {
    pub(super) name: String,
    pub(super) id: PeerId,
    pub(super) state: State,
    /// Whether the peer is on the isolated side of the partition.
    pub(super) isolated: bool,
    /// The peer's HTTP API, unless the peer is killed.
    pub(super) api: Option<Api>,
}

#[derive(Clone, Debug)]
pub(super) struct Api {
    pub(super) app: Arc<LocalPeer>,
    pub(super) group: Group,
    pub(super) service: Arc<Service>,
    stop: watch::Sender<bool>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum State {
    Running,
    Paused,
    Killed,
}

#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum PeerFault {
    Kill,
    Restart,
    Pause,
    Resume,
}

#[derive(Debug)]
pub(super) enum Action {
    Add,
    Fault(usize, PeerFault),
    /// Separates these peers from the others. An empty list heals the network.
    Isolate(Vec<usize>),
}

#[derive(Debug)]
pub(super) enum ActionError {
    Full,
    Killed,
    Start(ClusterError),
}

fn name(number: usize) -> String {
    format!("peer-{}", number + 1)
}

impl Peer {
    fn running(number: usize, peer: &ClusterPeer, isolated: bool) -> Self {
        let (stop, stopping) = watch::channel(false);
        let app = Arc::new(LocalPeer::new(
            peer.net.clone(),
            peer.group.clone(),
            stopping,
        ));
        let service = http::service(Arc::clone(&app), Some(peer.group.clone()), Guard::default());
        Self {
            name: name(number),
            id: peer.net.peer(),
            state: State::Running,
            isolated,
            api: Some(Api {
                app,
                group: peer.group.clone(),
                service,
                stop,
            }),
        }
    }

    /// Ends the peer's watches, and drops its handles.
    fn kill(&mut self) {
        self.state = State::Killed;
        if let Some(api) = self.api.take() {
            api.stop.send_replace(true);
        }
    }
}

impl Peers {
    pub(super) async fn start(
        args: &DemoArgs,
        profile: GroupProfile,
        directory: &Path,
    ) -> anyhow::Result<Self> {
        let names = (0..PLAYGROUND_PEERS).map(|number| name(number).parse());
        let cluster = Cluster::builder(args.peers)
            .network("playground")
            .key(GroupKey::named("playground"))
            .seed(args.seed)
            .profile(profile)
            .data_dirs(directory)
            .member_names(names.collect::<Result<Vec<_>, _>>()?);
        let cluster = timeout(BOOTSTRAP_TIME, cluster.start()).await;
        let cluster = cluster.context("the peers did not elect a leader in time")??;
        let list = (0..cluster.len()).map(|i| Peer::running(i, cluster.peer(i), false));
        Ok(Self {
            list: Mutex::new(list.collect()),
            cluster: cluster.into(),
        })
    }

    pub(super) fn list(&self) -> MutexGuard<'_, Vec<Peer>> {
        self.list.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the group's handles on the peers that are neither killed nor paused.
    pub(super) fn running(&self) -> Vec<Group> {
        let list = self.list();
        let running = list.iter().filter(|peer| peer.state == State::Running);
        let apis = running.filter_map(|peer| peer.api.as_ref());
        apis.map(|api| api.group.clone()).collect()
    }

    /// Carries out one action at a time. Not cancel safe: the list could miss the change.
    pub(super) async fn act(&self, action: Action) -> Result<(), ActionError> {
        let mut cluster = self.cluster.lock().await;
        match action {
            Action::Add if cluster.len() >= PLAYGROUND_PEERS => return Err(ActionError::Full),
            Action::Add => {
                // A new peer is on the larger side from its start.
                self.partition(&mut cluster);
                let number = cluster.add().await.map_err(ActionError::Start)?;
                let peer = Peer::running(number, cluster.peer(number), false);
                self.list().push(peer);
            }
            Action::Fault(number, fault) => self.inject(&mut cluster, number, fault).await?,
            Action::Isolate(side) => {
                for (number, peer) in self.list().iter_mut().enumerate() {
                    peer.isolated = side.contains(&number);
                }
                self.partition(&mut cluster);
            }
        }
        Ok(())
    }

    fn partition(&self, cluster: &mut Cluster) {
        let list = self.list();
        let is_isolated = |number: &usize| list.get(*number).is_some_and(|peer| peer.isolated);
        let (isolated, others): (Vec<_>, Vec<_>) = (0..PLAYGROUND_PEERS).partition(is_isolated);
        cluster.partition(&[&isolated, &others]);
    }

    async fn inject(
        &self,
        cluster: &mut Cluster,
        number: usize,
        fault: PeerFault,
    ) -> Result<(), ActionError> {
        let is_killed = self.list()[number].state == State::Killed;
        match fault {
            PeerFault::Pause | PeerFault::Resume if is_killed => return Err(ActionError::Killed),
            PeerFault::Pause => {
                self.list()[number].state = State::Paused;
                cluster.pause(number).await;
            }
            PeerFault::Resume => {
                cluster.resume(number);
                self.list()[number].state = State::Running;
            }
            PeerFault::Kill => {
                self.list()[number].kill();
                cluster.kill(number);
            }
            PeerFault::Restart => {
                self.list()[number].kill();
                cluster.restart(number).await.map_err(ActionError::Start)?;
                let peer = &mut self.list()[number];
                *peer = Peer::running(number, cluster.peer(number), peer.isolated);
            }
        }
        Ok(())
    }

    /// Stops all peers, so that none writes to the directory while it is removed.
    pub(super) async fn close(&self) {
        let mut cluster = self.cluster.lock().await;
        self.list().iter_mut().for_each(Peer::kill);
        let living = cluster.living();
        living.iter().for_each(|number| cluster.resume(*number));
        let closing = living
            .iter()
            .map(|number| cluster.peer(*number).net.close());
        drop(timeout(STOP_TIME, futures::future::join_all(closing)).await);
    }
}
