//! An etcd cluster of one voter, and a learner for it, through the JSON gateway.
//!
//! More voters would not change the transfer, because a learner receives only from the leader.

use std::{
    path::{Path, PathBuf},
    thread,
};

use data_encoding::BASE64;
use serde_json::{Value, json};

use crate::{
    limits::SETTLE,
    namespace::Host,
    server::Server,
    state::{LAST_KEY, State},
    wait,
};

const CLIENT_PORT: u16 = 2379;

/// Concurrent writes share an fsync, which shortens the load.
const WRITERS: usize = 8;

#[derive(Debug)]
pub(crate) struct Etcd {
    program: PathBuf,
    host: Host,
    voter: Server,
}

impl Etcd {
    pub(crate) fn start(program: &Path, host: &Host) -> anyhow::Result<Self> {
        let voter = start_member(program, host, None)?;
        voter.wait_for("healthy etcd", || {
            voter.request("GET", "/health", None).is_ok()
        })?;
        Ok(Self {
            program: program.to_owned(),
            host: host.clone(),
            voter,
        })
    }

    /// Writes the state once, because a snapshot would include overwritten revisions.
    ///
    /// Each key is one log entry. etcd retains 5,000 entries before a snapshot, so a learner
    /// replays the log of a state with fewer than about 6,000 keys.
    pub(crate) fn load(&self, state: &State) -> anyhow::Result<()> {
        let put = |key: &str, value| wait::retry("write to etcd", || self.put(key, value));
        let write = |first| {
            let mut entries = state.entries().skip(first).step_by(WRITERS);
            entries.try_for_each(|(key, value)| put(&key, value))
        };
        thread::scope(|scope| {
            let writers = Vec::from_iter((0..WRITERS).map(|nth| scope.spawn(move || write(nth))));
            let mut writers = writers.into_iter();
            writers.try_for_each(|writer| writer.join().expect("a writer does not panic"))
        })?;
        put(LAST_KEY, b"loaded")?;
        wait::pause(SETTLE)
    }

    pub(crate) fn put(&self, key: &str, value: &[u8]) -> anyhow::Result<()> {
        let body = json!({"key": BASE64.encode(key.as_bytes()), "value": BASE64.encode(value)});
        post(&self.voter, "/v3/kv/put", &body).map(drop)
    }

    /// Registers the learner that [`Self::start_learner`] starts.
    pub(crate) fn add_learner(&self, host: &Host) -> anyhow::Result<()> {
        let body = json!({"peerURLs": [peer_url(host)], "isLearner": true});
        wait::retry("add a learner", || {
            post(&self.voter, "/v3/cluster/member/add", &body).map(drop)
        })
    }

    pub(crate) fn start_learner(&self, host: &Host) -> anyhow::Result<Server> {
        start_member(&self.program, host, Some(&self.host))
    }
}

/// Reads from a member's own state. Returns `None` while the member cannot, or lacks the key.
pub(crate) fn read_local(member: &Server, key: &str) -> Option<Vec<u8>> {
    let body = json!({"key": BASE64.encode(key.as_bytes()), "serializable": true});
    let range = post(member, "/v3/kv/range", &body).ok()?;
    let value = range["kvs"][0]["value"].as_str()?;
    BASE64.decode(value.as_bytes()).ok()
}

fn start_member(program: &Path, host: &Host, voter: Option<&Host>) -> anyhow::Result<Server> {
    let entry = |host: &Host| format!("{}={}", host.address, peer_url(host));
    let cluster = Vec::from_iter(voter.into_iter().chain([host]).map(entry)).join(",");
    let state = if voter.is_some() { "existing" } else { "new" };
    let arguments = [
        format!("--name={}", host.address),
        format!("--initial-cluster={cluster}"),
        format!("--initial-cluster-state={state}"),
        format!("--listen-peer-urls={}", peer_url(host)),
        format!("--initial-advertise-peer-urls={}", peer_url(host)),
        format!("--listen-client-urls=http://127.0.0.1:{CLIENT_PORT}"),
        format!("--advertise-client-urls=http://127.0.0.1:{CLIENT_PORT}"),
        "--data-dir=data".to_owned(),
        // With the default count, etcd would keep the whole log and send no snapshot.
        "--snapshot-count=1000".to_owned(),
    ];
    Server::start(host, CLIENT_PORT, program, &arguments)
}

fn peer_url(host: &Host) -> String {
    format!("http://{}:2380", host.address)
}

fn post(member: &Server, path: &str, body: &Value) -> anyhow::Result<Value> {
    let body = body.to_string();
    let response = member.request("POST", path, Some(("application/json", body.as_bytes())))?;
    Ok(serde_json::from_slice(&response)?)
}
