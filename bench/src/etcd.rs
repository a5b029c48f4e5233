//! A cluster of the installed `etcd`, and requests for its HTTP APIs.

use std::{net::SocketAddr, ops::Range, path::Path, process::Command};

use data_encoding::BASE64;
use serde_json::{Value, json};

use crate::{
    cluster,
    http_client::{JSON, request},
    keys,
    servers::{Servers, free_addresses},
};

/// One of etcd's two HTTP APIs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Api {
    /// The v2 API, which etcd 3.6 has removed.
    V2,
    /// The JSON gateway to the v3 gRPC API.
    Gateway,
}

/// Returns the version of the `etcd` on the `PATH`, if there is one.
pub(crate) fn version() -> Option<String> {
    let output = Command::new("etcd").arg("--version").output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    let version = text.lines().next()?.strip_prefix("etcd Version: ")?;
    Some(version.to_owned())
}

/// Returns the APIs of the installed etcd.
pub(crate) fn apis() -> &'static [Api] {
    match version() {
        None => &[],
        Some(it) if it.starts_with("3.4.") || it.starts_with("3.5.") => &[Api::V2, Api::Gateway],
        Some(_) => &[Api::Gateway],
    }
}

/// Starts three members with their default options.
pub(crate) fn start(api: Api) -> anyhow::Result<Servers> {
    let options = (api == Api::V2).then_some("--enable-v2");
    Ok(start_with(options.as_slice())?.0)
}

/// Starts three members. Also returns the value of their `--initial-cluster`.
pub(crate) fn start_with(options: &[&str]) -> anyhow::Result<(Servers, String)> {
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

/// Encodes a request for the gateway.
pub(crate) fn post(path: &str, body: &Value) -> Vec<u8> {
    request("POST", path, JSON, &body.to_string())
}

/// Encodes a transaction that writes the keys with these numbers, at most 128.
pub(crate) fn put_all(numbers: Range<u64>) -> Vec<u8> {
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

impl Api {
    /// Encodes a write. The key and the value must need no percent-encoding.
    pub(crate) fn put(self, key: &str, value: &str) -> Vec<u8> {
        match self {
            Self::V2 => {
                let (path, body) = (format!("/v2/keys/{key}"), format!("value={value}"));
                request("PUT", &path, "application/x-www-form-urlencoded", &body)
            }
            Self::Gateway => {
                let body = json!({"key": base64(key), "value": base64(value)});
                post("/v3/kv/put", &body)
            }
        }
    }

    /// Encodes a linearizable read.
    pub(crate) fn get(self, key: &str) -> Vec<u8> {
        match self {
            Self::V2 => request("GET", &format!("/v2/keys/{key}?quorum=true"), "", ""),
            Self::Gateway => post("/v3/kv/range", &json!({"key": base64(key)})),
        }
    }
}

pub(crate) fn base64(text: &str) -> String {
    BASE64.encode(text.as_bytes())
}
