//! A cluster of the installed `etcd`, its Rust client, and requests for gRPC and its JSON gateway.

use std::{net::SocketAddr, ops::Range, path::Path, process::Command};

use data_encoding::BASE64;
use serde_json::{Value, json};

use crate::{
    cluster,
    grpc::{Call, field},
    http_client::{JSON, request},
    keys,
    servers::{Servers, free_addresses},
};

/// The most operations that etcd accepts in one transaction by default.
const TRANSACTION: u64 = 128;

/// Returns the version of the `etcd` on the `PATH`, if there is one.
pub(crate) fn version() -> Option<String> {
    let output = Command::new("etcd").arg("--version").output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    let version = text.lines().next()?.strip_prefix("etcd Version: ")?;
    Some(version.to_owned())
}

/// Returns true if etcd is installed, and says that its rows are left out if it is not.
pub(crate) fn is_installed() -> bool {
    let is_installed = version().is_some();
    if !is_installed {
        eprintln!("note: etcd is not installed, so its rows are left out (Debian: etcd-server)");
    }
    is_installed
}

/// Returns etcd's Rust client for one member.
pub(crate) async fn connect(member: SocketAddr) -> anyhow::Result<etcd_client::Client> {
    Ok(etcd_client::Client::connect([member.to_string()], None).await?)
}

/// Starts three members. Also returns the value of their `--initial-cluster`.
pub(crate) fn start(options: &[&str]) -> anyhow::Result<(Servers, String)> {
    let [a, b, c, d, e, f] = free_addresses()?;
    let members = [(a, d), (b, e), (c, f)].map(|(client, peer)| Member { client, peer });
    let cluster = members.map(Member::entry).join(",");
    let mut servers = Servers::new(Path::new("etcd"))?;
    for member in members {
        member.start(&mut servers, &cluster, options)?;
    }
    Ok((servers, cluster))
}

/// The addresses of a member. Its name is its peer port.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Member {
    pub(crate) client: SocketAddr,
    pub(crate) peer: SocketAddr,
}

impl Member {
    /// Returns the member's part of `--initial-cluster`.
    pub(crate) fn entry(self) -> String {
        format!("{}=http://{}", self.peer.port(), self.peer)
    }

    pub(crate) fn start(
        self,
        servers: &mut Servers,
        cluster: &str,
        options: &[&str],
    ) -> anyhow::Result<()> {
        let Self { client, peer } = self;
        let mut command = servers.command();
        command
            .arg(format!("--name={}", peer.port()))
            .arg(format!("--initial-cluster={cluster}"))
            .arg(format!("--listen-peer-urls=http://{peer}"))
            .arg(format!("--initial-advertise-peer-urls=http://{peer}"))
            .arg(format!("--listen-client-urls=http://{client}"))
            .arg(format!("--advertise-client-urls=http://{client}"))
            .args(options);
        servers.add(client, command)
    }
}

/// Encodes a `PutRequest`.
pub(crate) fn put(key: &str, value: &str) -> Call {
    let message = [field(1, key.as_bytes()), field(2, value.as_bytes())].concat();
    Call::new("http://127.0.0.1/etcdserverpb.KV/Put", &message)
}

/// Encodes a `RangeRequest` for one key, which is linearizable by default.
pub(crate) fn get(key: &str) -> Call {
    let message = field(1, key.as_bytes());
    Call::new("http://127.0.0.1/etcdserverpb.KV/Range", &message)
}

/// Encodes a `WatchRequest` that creates a watch of one key.
pub(crate) fn watch(key: &str) -> Call {
    let message = field(1, &field(1, key.as_bytes()));
    Call::new("http://127.0.0.1/etcdserverpb.Watch/Watch", &message)
}

/// Writes `keys` keys, in transactions.
pub(crate) async fn load(servers: &Servers, keys: u64) -> anyhow::Result<()> {
    let (leader, count) = (leader(servers).await?, keys.div_ceil(TRANSACTION));
    let put = |nth| put_all(nth * TRANSACTION..keys.min((nth + 1) * TRANSACTION));
    keys::send_all(servers, leader, 16, count, put).await
}

/// Encodes a request for the gateway.
pub(crate) fn post(path: &str, body: &Value) -> Vec<u8> {
    request("POST", path, JSON, &body.to_string())
}

/// Encodes a transaction that writes the keys with these numbers.
fn put_all(numbers: Range<u64>) -> Vec<u8> {
    let put = |number| {
        let (key, value) = (base64(&keys::key(number)), base64(&cluster::value(number)));
        json!({"requestPut": {"key": key, "value": value}})
    };
    post(
        "/v3/kv/txn",
        &json!({"success": Vec::from_iter(numbers.map(put))}),
    )
}

/// Waits for a leader and returns its address.
pub(crate) async fn leader(servers: &Servers) -> anyhow::Result<SocketAddr> {
    let status = request("POST", "/v3/maintenance/status", JSON, "{}");
    let is_leader =
        |it: &Value| it["leader"].is_string() && it["leader"] == it["header"]["member_id"];
    servers.leader(&status, is_leader).await
}

pub(crate) fn base64(text: &str) -> String {
    BASE64.encode(text.as_bytes())
}
