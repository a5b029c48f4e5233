//! A durable `quorate up` process on loopback. A drop kills it and removes its directory.

use std::{
    env,
    fs::{self, File},
    io::{BufRead as _, BufReader},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    thread::sleep,
    time::{Duration, Instant},
};

use anyhow::{Context as _, ensure};
use serde_json::Value;
use tempfile::TempDir;
use ureq::{Agent, http::Request};

const DEADLINE: Duration = Duration::from_secs(120);

pub(crate) struct Peer {
    process: Child,
    directory: TempDir,
    /// The first line of the output, with the address and the ticket.
    banner: Value,
}

/// One keep-alive connection.
pub(crate) struct Connection {
    agent: Agent,
    address: String,
}

impl Peer {
    /// Starts a peer through the command `wrapper`, which must keep the process id.
    pub(crate) fn start(wrapper: &[&str], binary: &Path, flags: &[&str]) -> anyhow::Result<Self> {
        let directory = TempDir::with_prefix("bench-counts-")?;
        let path = directory.path();
        let mut command = Command::new("taskset");
        // With one CPU, the peer has the same runtime and the same workers on every machine.
        command.args(["--cpu-list", &first_cpu()?]);
        command.args(wrapper).arg(binary);
        command
            .args(["up", "--json", "--data-dir=data"])
            .args(flags);
        // The peer must not find the user's own peers, secrets or options.
        command.env_clear().current_dir(path);
        command.env("PATH", env::var_os("PATH").unwrap_or_default());
        command.env("HOME", path).env("XDG_RUNTIME_DIR", path);
        command.stdin(Stdio::null()).stdout(Stdio::piped());
        command.stderr(File::create(path.join("log"))?);
        let mut peer = Self {
            process: command.spawn().context("cannot start taskset")?,
            directory,
            banner: Value::Null,
        };
        let mut line = String::new();
        BufReader::new(peer.process.stdout.as_mut().context("no pipe")?).read_line(&mut line)?;
        let log = fs::read_to_string(peer.file("log"))?;
        peer.banner =
            serde_json::from_str(&line).with_context(|| format!("a peer has failed:\n{log}"))?;
        Ok(peer)
    }

    pub(crate) fn id(&self) -> u32 {
        self.process.id()
    }

    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    pub(crate) fn ticket(&self) -> &str {
        self.banner["ticket"].as_str().unwrap_or_default()
    }

    pub(crate) fn connect(&self) -> Connection {
        let config = Agent::config_builder().timeout_global(Some(DEADLINE));
        let config = config.proxy(None).user_agent("").accept("");
        let config = config
            .http_status_as_error(false)
            .max_idle_age(DEADLINE / 4);
        Connection {
            agent: config.build().into(),
            address: self.banner["http"].as_str().unwrap_or_default().to_owned(),
        }
    }

    /// Waits until a GET of `path` succeeds.
    #[expect(clippy::disallowed_methods, reason = "this polls for a condition")]
    pub(crate) fn wait_for(&self, path: &str) -> anyhow::Result<()> {
        let (connection, began) = (self.connect(), Instant::now());
        loop {
            match connection.send("GET", path, "") {
                Err(_) if began.elapsed() < DEADLINE => sleep(Duration::from_millis(100)),
                result => return result.map(drop),
            }
        }
    }

    /// Writes the keys with numbers below `keys`, with values of about 100 bytes.
    pub(crate) fn load(&self, keys: usize) -> anyhow::Result<()> {
        self.wait_for("/readyz")?;
        let (connection, mut random) = (self.connect(), fastrand::Rng::with_seed(0));
        for first in (0..keys).step_by(1_000) {
            let lines = (first..keys.min(first + 1_000)).map(|number| {
                let base64 = String::from_iter((0..132).map(|_| random.alphanumeric()));
                format!("{{\"key\":\"{}\",\"value\":\"{base64}\"}}\n", key(number))
            });
            let body = String::from_iter(lines);
            connection.send("POST", "/v1/import?timeout_ms=60000", &body)?;
        }
        Ok(())
    }
}

impl Drop for Peer {
    fn drop(&mut self) {
        // The only possible error is that the process has already ended.
        drop(self.process.kill().and_then(|()| self.process.wait()));
    }
}

impl Connection {
    /// Returns the body of the response. Any status other than 200 is an error.
    pub(crate) fn send(&self, method: &str, path: &str, body: &str) -> anyhow::Result<String> {
        let url = format!("{}{path}", self.address);
        let mut request = Request::builder().method(method).uri(url);
        if path.starts_with("/v1/import") {
            request = request.header("content-type", "application/x-ndjson");
        }
        let mut response = if body.is_empty() {
            self.agent.run(request.body(())?)?
        } else {
            self.agent.run(request.body(body.as_bytes())?)?
        };
        let body = String::from_utf8_lossy(&response.body_mut().read_to_vec()?).into_owned();
        ensure!(response.status() == 200, "{method} {path}: {body}");
        Ok(body)
    }
}

pub(crate) fn key(number: usize) -> String {
    format!("key-{number:08}")
}

fn first_cpu() -> anyhow::Result<String> {
    let status = fs::read_to_string("/proc/self/status").context("the counts need Linux")?;
    let (_, list) = status.split_once("Cpus_allowed_list:").unwrap_or_default();
    let digits = list.trim_start().chars().take_while(char::is_ascii_digit);
    Ok(digits.collect())
}
