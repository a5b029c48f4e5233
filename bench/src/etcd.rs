//! A cluster of the installed `etcd`, with its default options, and requests for its HTTP APIs.

use std::{net::SocketAddr, process::Command};

use data_encoding::BASE64;
use serde_json::{Value, json};

use crate::{
    http_client::request,
    servers::{Servers, free_addresses},
};

const JSON: &str = "application/json";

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

/// Starts three members.
pub(crate) fn start(api: Api) -> anyhow::Result<Servers> {
    let [a, b, c, peers @ ..] = free_addresses::<6>()?;
    let clients = [a, b, c];
    let member = |index: usize| format!("{index}=http://{}", peers[index]);
    let cluster = [0, 1, 2].map(member).join(",");
    Servers::start(clients, |index, directory| {
        let mut command = Command::new("etcd");
        command
            .arg(format!("--name={index}"))
            .arg(format!("--initial-cluster={cluster}"))
            .arg(format!("--listen-peer-urls=http://{}", peers[index]))
            .arg(format!(
                "--initial-advertise-peer-urls=http://{}",
                peers[index]
            ))
            .arg(format!("--listen-client-urls=http://{}", clients[index]))
            .arg(format!("--advertise-client-urls=http://{}", clients[index]))
            .arg("--data-dir")
            .arg(directory.join(index.to_string()))
            .args((api == Api::V2).then_some("--enable-v2"));
        command
    })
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
                request("POST", "/v3/kv/put", JSON, &body.to_string())
            }
        }
    }

    /// Encodes a linearizable read.
    pub(crate) fn get(self, key: &str) -> Vec<u8> {
        match self {
            Self::V2 => request("GET", &format!("/v2/keys/{key}?quorum=true"), "", ""),
            Self::Gateway => {
                let body = json!({"key": base64(key)});
                request("POST", "/v3/kv/range", JSON, &body.to_string())
            }
        }
    }
}

fn base64(text: &str) -> String {
    BASE64.encode(text.as_bytes())
}
