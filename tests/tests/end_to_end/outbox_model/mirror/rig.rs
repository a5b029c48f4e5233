//! One peer, and a device that reaches it through a proxy that records and blocks requests.

use std::{io, net::SocketAddr, time::Duration};

use quorate::{Group, access::Grant, limits::BUFFERED_CHANGES, testing::Cluster};
use quorate_client::{
    Client,
    offline::{Contents, Mirror, Offline},
};
use quorate_http::{Builder, Server};
use serde::de::DeserializeOwned;
use tempfile::TempDir;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
    sync::watch,
    task::JoinSet,
};

use crate::common::{PATIENCE, eventually, fill, short_log, soon};

const ADMIN: &str = "the-administrators-token";

/// The map that most tests mirror.
pub(super) const MAP: &str = "stock";

/// The text that every request contains.
pub(super) const EVERYTHING: &str = "/v1/";

#[derive(Clone, Copy)]
struct Route {
    server: SocketAddr,
    /// The proxy closes the connection of a request whose first line contains this text.
    blocked: Option<&'static str>,
    /// Whether the proxy replaces the snapshot of a page by an unknown one.
    loses_snapshots: bool,
}

pub(super) struct Rig {
    pub(super) group: Group,
    /// A client that reaches the peer directly.
    pub(super) admin: Client,
    pub(super) data: TempDir,
    proxy: SocketAddr,
    route: watch::Sender<Route>,
    /// The first line of each request since the last change of the route.
    requests: watch::Sender<Vec<String>>,
    cluster: Cluster,
    _running: (JoinSet<()>, Server),
}

fn client(address: SocketAddr, token: &str, timeout: Duration) -> Client {
    let builder = Client::builder().addresses([address.to_string()]);
    builder.token(token).timeout(timeout).build().unwrap()
}

impl Rig {
    pub(super) async fn start() -> Self {
        let data = tempfile::tempdir().unwrap();
        let builder = Cluster::builder(1).memory().data_dirs(data.path());
        // Groups with the same seed could have the same history.
        let seed = blake3::hash(data.path().as_os_str().as_encoded_bytes());
        let seed = u64::from_le_bytes(seed.as_bytes()[..8].try_into().unwrap());
        let builder = builder.seed(seed).profile(short_log());
        let cluster = soon(Box::pin(builder.start())).await.unwrap();
        let http = Server::builder().token(ADMIN).bind().await.unwrap();
        let (server, peer) = (http.local_addr(), cluster.peer(0));
        let http = http.serve(&peer.net, &peer.group);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (proxy, blocked) = (listener.local_addr().unwrap(), None);
        let route = watch::Sender::new(Route {
            server,
            blocked,
            loses_snapshots: false,
        });
        let (requests, mut tasks) = (watch::Sender::default(), JoinSet::new());
        let shared = (route.clone(), requests.clone());
        tasks.spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(forward(stream, shared.0.subscribe(), shared.1.clone()));
            }
        });
        Self {
            group: peer.group.clone(),
            admin: client(server, ADMIN, PATIENCE),
            data,
            proxy,
            route,
            requests,
            cluster,
            _running: (tasks, http),
        }
    }

    /// Serves the peer as another version of the program would, and sends the device there.
    pub(super) async fn deploy(&self, builder: Builder) -> Server {
        let http = builder.token(ADMIN).bind().await.unwrap();
        let (server, peer) = (http.local_addr(), self.cluster.peer(0));
        let http = http.serve(&peer.net, &peer.group);
        self.route.send_modify(|route| route.server = server);
        http
    }

    /// Returns a client that goes through the proxy.
    pub(super) fn client(&self) -> Client {
        client(self.proxy, ADMIN, PATIENCE)
    }

    pub(super) async fn open(&self) -> Offline {
        self.open_with(ADMIN, PATIENCE).await
    }

    pub(super) async fn open_with(&self, token: &str, timeout: Duration) -> Offline {
        let client = client(self.proxy, token, timeout);
        let opened = Offline::open(&client, self.data.path().join("device"));
        opened.await.unwrap()
    }

    /// Opens the device with its mirror of [`MAP`].
    pub(super) async fn open_map(&self) -> (Offline, Mirror<i64>) {
        let offline = self.open().await;
        let mirror = self.admin.map(MAP).mirror(&offline).await.unwrap();
        (offline, mirror)
    }

    /// Creates the token `phone`, which reads and writes a prefix of [`MAP`].
    pub(super) async fn token(&self, prefix: &str) -> String {
        let read = Grant::Read {
            collection: MAP.into(),
            prefix: prefix.into(),
        };
        let write = Grant::Write {
            collection: MAP.into(),
            prefix: prefix.into(),
        };
        let access = self.group.access();
        let created = access.create_token("phone", vec![read, write], None);
        soon(created).await.unwrap().text
    }

    /// Closes the device's connections, and blocks the requests that contain `text`.
    pub(super) fn block(&self, text: impl Into<Option<&'static str>>) {
        self.requests.send_replace(Vec::new());
        self.route.send_modify(|it| it.blocked = text.into());
    }

    pub(super) fn lose_snapshots(&self) {
        self.route.send_modify(|it| it.loses_snapshots = true);
    }

    /// Sends the device's requests to the peer of `other`.
    pub(super) fn redirect(&self, other: &Self) {
        self.route.send_replace(*other.route.borrow());
    }

    pub(super) async fn requested(&self, text: &str) {
        let mut requests = self.requests.subscribe();
        let found = requests.wait_for(|all| all.iter().any(|it| it.contains(text)));
        soon(found).await.unwrap();
    }

    /// Returns true if the device has listed more than the one item of a check.
    pub(super) fn has_reloaded(&self) -> bool {
        let is_load = |it: &String| it.contains("/list?") && !it.contains("&limit=1");
        self.requests.borrow().iter().any(is_load)
    }

    /// Returns true if the device has listed a second page. A `sync` may list the first one.
    pub(super) fn has_read_second_page(&self) -> bool {
        let is_second = |it: &String| it.contains("/list?") && it.contains("start=");
        self.requests.borrow().iter().any(is_second)
    }

    /// Sets `count` keys of [`MAP`], from `PREFIX0000`, to 0.
    pub(super) async fn fill(&self, prefix: &str, count: usize) {
        let map = self.admin.map::<i64>(MAP);
        for numbers in Vec::from_iter(0..count).chunks(1_000) {
            let inserts = numbers.iter().map(|it| format!("{prefix}{it:04}"));
            let inserts = inserts.map(|key| map.insert(&key, &0));
            let write = inserts.fold(self.admin.transaction(), |all, it| all.then(it));
            write.commit().await.unwrap();
        }
    }

    /// Writes until the peer has dropped all entries and buffered changes that it has now.
    pub(super) async fn compact(&self) {
        fill(&self.group.map("numbers"), 0..BUFFERED_CHANGES as u64 + 1).await;
        let (last, filler) = (self.group.status().applied, self.group.counter("filler"));
        eventually(async || {
            futures::future::join_all((0..64).map(|_| filler.add(1))).await;
            self.group.checkpoint().timeout(PATIENCE).await.ok()?;
            (self.group.status().base > last).then_some(())
        })
        .await;
    }
}

/// Forwards a connection until the route changes.
async fn forward(
    mut client: TcpStream,
    mut routes: watch::Receiver<Route>,
    requests: watch::Sender<Vec<String>>,
) -> io::Result<()> {
    let route = *routes.borrow_and_update();
    let mut server = TcpStream::connect(route.server).await?;
    client.set_nodelay(true).and(server.set_nodelay(true))?;
    let ((mut from_client, mut to_client), (mut from_server, mut to_server)) =
        (client.split(), server.split());
    let send = async {
        let mut bytes = vec![0; 1 << 16];
        // The client writes the head of a request at once, after the previous response.
        while let size @ 1.. = from_client.read(&mut bytes).await? {
            let text = String::from_utf8_lossy(&bytes[..size]);
            if let Some(line) = text.lines().next().filter(|it| it.ends_with("HTTP/1.1")) {
                requests.send_modify(|all| all.push(line.to_owned()));
                if route.blocked.is_some_and(|it| line.contains(it)) {
                    break;
                }
            }
            if route.loses_snapshots && text.contains("&snapshot=") {
                let changed = text.replace("&snapshot=", "&snapshot=0");
                to_server.write_all(changed.as_bytes()).await?;
            } else {
                to_server.write_all(&bytes[..size]).await?;
            }
        }
        Ok(())
    };
    tokio::select! {
        biased;
        _ = routes.changed() => Ok(()),
        sent = send => sent,
        copied = tokio::io::copy(&mut from_server, &mut to_client) => copied.map(drop),
    }
}

/// Returns the items as text, such as `a=1 b=2?`. A question mark follows a pending item.
pub(super) fn text<V, K>(contents: &Contents<V, K>) -> String
where
    V: DeserializeOwned + std::fmt::Debug + 'static,
    K: DeserializeOwned + std::fmt::Debug + 'static,
{
    let items = contents.items().unwrap().into_iter().map(|it| {
        let mark = if it.pending { "?" } else { "" };
        format!("{:?}={:?}{mark}", it.key, it.value).replace('"', "")
    });
    Vec::from_iter(items).join(" ")
}

/// Waits until the mirror has stored these items by itself, without a `sync`.
pub(super) async fn reaches<V, K>(mirror: &Mirror<V, K>, wanted: &str)
where
    V: DeserializeOwned + std::fmt::Debug + 'static,
    K: DeserializeOwned + std::fmt::Debug + 'static,
{
    let mut found = None;
    let waiting = async {
        loop {
            let changed = mirror.changed();
            found = mirror.stored().ok().map(|it| text(&it));
            if found.as_deref() == Some(wanted) {
                break;
            }
            changed.await;
        }
    };
    let ended = tokio::time::timeout(PATIENCE, waiting).await;
    let problem = mirror.problem();
    assert!(ended.is_ok(), "{found:?} is not {wanted:?}: {problem:?}");
}
