//! A group of `quorate up` processes, and the peers that join it.

use std::{
    collections::BTreeMap,
    fs::File,
    io,
    path::{Path, PathBuf},
    sync::atomic::{AtomicU16, Ordering::Relaxed},
    time::Instant,
};

use anyhow::{Context as _, ensure};
use data_encoding::BASE64;
use serde_json::Value;

use crate::{
    limits::{IMPORT_BYTES, IMPORT_KEYS, JOIN, SETTLE},
    namespace::Host,
    server::Server,
    state::{LAST_KEY, State},
    wait,
};

const WITH_VOLUME: &str =
    r#"mkdir volume && mount -t tmpfs -o size=48m volume volume && exec "$0" "$@""#;

/// A `quorate` binary, and the user's options for its peers.
#[derive(Clone, Debug)]
pub(crate) struct Program {
    pub(crate) path: PathBuf,
    pub(crate) flags: Vec<String>,
    /// The memory limit that each peer sees.
    pub(crate) memory_mib: Option<u64>,
}

impl Program {
    /// Selects the profile `wan`, unless the user has chosen a profile.
    pub(crate) fn on_wan(mut self) -> Self {
        if !self.flags.iter().any(|it| it.starts_with("--profile")) {
            self.flags.push("--profile=wan".to_owned());
        }
        self
    }

    pub(crate) fn with_memory(mut self, mib: u64) -> Self {
        self.memory_mib = Some(mib);
        self
    }

    fn start(&self, host: &Host, port: u16, arguments: &[String]) -> anyhow::Result<Server> {
        let Some(mib) = self.memory_mib else {
            return Server::start(host, port, &self.path, arguments);
        };
        // A private mount shows the limit as that of a cgroup, so the machine's cgroups stay as
        // they are. Nothing enforces the limit, and a row reports the peak instead.
        let script = format!(
            "mount -t tmpfs limit /sys/fs/cgroup && echo {} > /sys/fs/cgroup/memory.max && \
             exec \"$0\" \"$@\"",
            mib << 20
        );
        self.start_through(&script, host, port, arguments)
    }

    /// Starts a shell script with private mounts, which gets the peer's command as its arguments.
    fn start_through(
        &self,
        script: &str,
        host: &Host,
        port: u16,
        arguments: &[String],
    ) -> anyhow::Result<Server> {
        let path = self.path.to_str().context("the path is not UTF-8")?;
        let wrapper = ["--mount", "sh", "-c", script, path].map(str::to_owned);
        let arguments = [&wrapper, arguments].concat();
        Server::start(host, port, Path::new("unshare"), &arguments)
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Storage {
    Disk,
    Memory,
    /// A small volume for each peer, which [`Peer::fill_volume`] fills.
    Volume,
}

#[derive(Debug)]
pub(crate) struct Group {
    program: Program,
    storage: Storage,
    /// The first member bootstraps the group, and receives all writes.
    members: Vec<Peer>,
    ticket: String,
    /// Each peer gets new ports, because peers may share a host.
    next_port: AtomicU16,
}

#[derive(Debug)]
pub(crate) struct Peer(pub(crate) Server);

impl Group {
    /// Starts a member on each of `hosts`, and waits until the voter set is complete.
    pub(crate) fn start<'a>(
        program: Program,
        storage: Storage,
        hosts: impl IntoIterator<Item = &'a Host>,
    ) -> anyhow::Result<Self> {
        let mut group = Self {
            program,
            storage,
            members: Vec::new(),
            ticket: String::new(),
            next_port: AtomicU16::new(7000),
        };
        for host in hosts {
            group.add_member(host)?;
        }
        // By default, a group has the largest odd number of voters up to 5.
        let voters = ((group.members.len() - 1) | 1).min(5);
        for member in &group.members {
            member.wait_for("complete voter set", |status| {
                status["voters"].as_array().map(Vec::len) == Some(voters)
            })?;
        }
        Ok(group)
    }

    /// Writes the state and [`LAST_KEY`], and waits until every member has applied them.
    ///
    /// The state is written twice, so that a joiner restores a snapshot instead of the longer log.
    pub(crate) fn load(&self, state: &State) -> anyhow::Result<()> {
        self.import(state.entries())?;
        self.import(state.entries())?;
        self.flush()?;
        wait::pause(SETTLE)
    }

    /// Writes [`LAST_KEY`], and waits until every member has applied it.
    pub(crate) fn flush(&self) -> anyhow::Result<()> {
        wait::retry("write a key", || self.put(LAST_KEY, b"loaded"))?;
        for member in &self.members {
            let is_loaded = || member.read_local(LAST_KEY).is_some();
            member.0.wait_for("loaded state", is_loaded)?;
        }
        Ok(())
    }

    pub(crate) fn put(&self, key: &str, value: &[u8]) -> anyhow::Result<()> {
        self.members[0].put(key, value)
    }

    /// Starts a peer in `zone` that may get a vote, and waits until it knows the leader.
    pub(crate) fn add_in_zone(&mut self, host: &Host, zone: &str) -> anyhow::Result<()> {
        let member = self.start_peer(host, &["--zone", zone, "--peer", &self.ticket])?;
        member.wait_for("leader", |status| status["leader"].is_string())?;
        self.members.push(member);
        Ok(())
    }

    /// Starts a peer that never votes, and returns without waiting for it.
    pub(crate) fn start_joiner(&self, host: &Host) -> anyhow::Result<Peer> {
        self.start_peer(host, &["--reader", "--peer", &self.ticket])
    }

    pub(crate) fn members(&self) -> &[Peer] {
        &self.members
    }

    /// Returns the learners' ids, each with that of its parent in the replication tree.
    pub(crate) fn parents(&self) -> anyhow::Result<BTreeMap<String, Option<String>>> {
        let body = self.members[0].0.request("GET", "/v1/members", None)?;
        let list: Value = serde_json::from_slice(&body)?;
        let members = list["members"].as_array().context("no list of members")?;
        let text = |value: &Value| value.as_str().map(str::to_owned);
        let learners = members.iter().filter(|member| member["counts"] != "voter");
        let entry = |learner: &Value| Some((text(&learner["peer"])?, text(&learner["parent"])));
        Ok(learners.filter_map(entry).collect())
    }

    /// Returns the highest term among the members.
    pub(crate) fn term(&self) -> anyhow::Result<u64> {
        self.members.iter().try_fold(0, |highest, member| {
            member.0.ensure_running()?;
            let status = wait::retry("read a member's status", || member.status())?;
            Ok(highest.max(status["term"].as_u64().context("the status has no term")?))
        })
    }

    pub(crate) fn is_led_by_first_member(&self) -> anyhow::Result<bool> {
        Ok(self.members[0].status()?["role"] == "leader")
    }

    /// Returns the highest peak RSS among the members.
    pub(crate) fn peak_rss_mib(&self) -> anyhow::Result<u64> {
        self.members.iter().try_fold(0, |highest, member| {
            Ok(highest.max(member.0.peak_rss_mib()?))
        })
    }

    /// Members start one at a time, because the handshakes of twelve would starve two cores.
    fn add_member(&mut self, host: &Host) -> anyhow::Result<()> {
        let member = if self.members.is_empty() {
            let first = self.start_peer(host, &["--bootstrap", "alone"])?;
            let has_printed = || first.0.stdout().ends_with('\n');
            first.0.wait_for("ticket", has_printed)?;
            let line: Value = serde_json::from_str(&first.0.stdout())?;
            let ticket = line["ticket"].as_str();
            self.ticket = ticket.context("the peer printed no ticket")?.to_owned();
            first
        } else {
            self.start_peer(host, &["--peer", &self.ticket])?
        };
        member.wait_for("leader", |status| status["leader"].is_string())?;
        self.members.push(member);
        Ok(())
    }

    fn start_peer(&self, host: &Host, role: &[&str]) -> anyhow::Result<Peer> {
        // The same number serves as the UDP port for peers and as the TCP port for HTTP.
        let port = self.next_port.fetch_add(1, Relaxed);
        let listen = format!("--listen={}:{port}", host.address);
        let http = format!("--http=127.0.0.1:{port}");
        let storage = match self.storage {
            Storage::Disk => "--data-dir=data",
            Storage::Memory => "--memory",
            Storage::Volume => "--data-dir=volume/data",
        };
        let words = [&["up", "--json", &listen, &http, storage], role].concat();
        let mut arguments = Vec::from_iter(words.into_iter().map(str::to_owned));
        arguments.extend_from_slice(&self.program.flags);
        let server = match self.storage {
            Storage::Volume => self
                .program
                .start_through(WITH_VOLUME, host, port, &arguments),
            Storage::Disk | Storage::Memory => self.program.start(host, port, &arguments),
        };
        server.map(Peer)
    }

    /// Writes `entries` through the first member.
    pub(crate) fn import<'a>(
        &self,
        entries: impl Iterator<Item = (String, &'a [u8])>,
    ) -> anyhow::Result<()> {
        let (mut entries, mut body) = ((1..).zip(entries).peekable(), String::new());
        while let Some((count, (key, value))) = entries.next() {
            let value = BASE64.encode(value);
            body += &format!("{{\"key\":\"{key}\",\"value\":\"{value}\"}}\n");
            if body.len() >= IMPORT_BYTES || count % IMPORT_KEYS == 0 || entries.peek().is_none() {
                let content = Some(("application/x-ndjson", body.as_bytes()));
                wait::retry("import the state", || {
                    self.members[0].0.request("POST", "/v1/import", content)
                })?;
                body.clear();
            }
        }
        Ok(())
    }
}

impl Peer {
    pub(crate) fn put(&self, key: &str, value: &[u8]) -> anyhow::Result<()> {
        let (path, content) = (format!("/v1/kv/{key}"), ("application/octet-stream", value));
        self.0.request("PUT", &path, Some(content))?;
        Ok(())
    }

    /// Returns true if the peer's probe says that the group survives the loss of a voter.
    pub(crate) fn has_spare(&self) -> bool {
        self.0.request("GET", "/readyz?spare=1", None).is_ok()
    }

    /// Reads from the peer's own state. Returns `None` while the peer cannot, or lacks the key.
    pub(crate) fn read_local(&self, key: &str) -> Option<Vec<u8>> {
        let path = format!("/v1/kv/{key}?consistency=local&timeout_ms=100");
        self.0.request("GET", &path, None).ok()
    }

    /// Returns the verified share of the items during a restore.
    pub(crate) fn restored_percent(&self) -> Option<u64> {
        let session = &self.status().ok()?["session"];
        (100 * session["items"].as_u64()?).checked_div(session["items_total"].as_u64()?)
    }

    /// Returns whether the peer has the whole state within [`JOIN`] of `began`.
    pub(crate) fn catches_up(&self, began: Instant) -> anyhow::Result<bool> {
        wait::until(began + JOIN, || {
            self.0.ensure_running()?;
            Ok(self.read_local(LAST_KEY).is_some())
        })
    }

    /// Like [`Self::catches_up`], for a join without which the row has no figure.
    pub(crate) fn must_catch_up(&self, began: Instant) -> anyhow::Result<()> {
        ensure!(self.catches_up(began)?, "a join took more than {JOIN:?}");
        Ok(())
    }

    /// Removes the peer from its group, so that it neither serves nor delays later joiners.
    pub(crate) fn leave(self) -> anyhow::Result<()> {
        let content = Some(("application/json", &b"{}"[..]));
        wait::retry("leave the group", || {
            self.0.request("POST", "/v1/leave", content)
        })?;
        drop(self);
        wait::pause(SETTLE)
    }

    /// Fills the peer's [`Storage::Volume`].
    pub(crate) fn fill_volume(&self) -> anyhow::Result<()> {
        let mut filler = File::create(self.0.working_directory().join("volume/filler"))?;
        match io::copy(&mut io::repeat(0), &mut filler) {
            Err(error) if error.kind() != io::ErrorKind::StorageFull => Err(error.into()),
            _ => Ok(()),
        }
    }

    pub(crate) fn status(&self) -> anyhow::Result<Value> {
        let body = self.0.request("GET", "/v1/status", None)?;
        Ok(serde_json::from_slice(&body)?)
    }

    pub(crate) fn wait_for(
        &self,
        what: &str,
        holds: impl Fn(&Value) -> bool,
    ) -> anyhow::Result<()> {
        let is_ready = || self.status().is_ok_and(|status| holds(&status));
        self.0.wait_for(what, is_ready)
    }
}
