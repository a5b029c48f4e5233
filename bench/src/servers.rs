//! Three server processes on loopback, with data directories below the one for temporary files.

use std::{
    fs::{self, File},
    net::{SocketAddr, TcpListener},
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use anyhow::{Context as _, bail, ensure};
use tempfile::TempDir;

use crate::http_client::{Connection, request};

/// The main workspace.
const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

/// How long the servers may take to elect a leader.
const PATIENCE: Duration = Duration::from_secs(30);

/// The processes of one cluster. Dropping it kills them and removes their data.
#[derive(Debug)]
pub(crate) struct Servers {
    processes: Vec<Child>,
    /// The addresses for clients.
    addresses: [SocketAddr; 3],
    directory: TempDir,
}

impl Servers {
    /// Starts the three commands that `command` makes from an index and a shared directory.
    pub(crate) fn start(
        addresses: [SocketAddr; 3],
        command: impl Fn(usize, &Path) -> Command,
    ) -> anyhow::Result<Self> {
        let private = fs::Permissions::from_mode(0o700);
        let mut servers = Self {
            processes: Vec::new(),
            addresses,
            directory: tempfile::Builder::new().permissions(private).tempdir()?,
        };
        for index in 0..addresses.len() {
            let log = File::create(servers.log(index))?;
            let mut command = command(index, servers.directory.path());
            let process = command.stdout(Stdio::null()).stderr(log).spawn();
            let process = process.with_context(|| format!("cannot start {command:?}"))?;
            servers.processes.push(process);
        }
        Ok(servers)
    }

    /// Starts three `quorate up` peers with their default options.
    pub(crate) fn quorate() -> anyhow::Result<Self> {
        let (program, addresses) = (quorate_program()?, free_addresses()?);
        Self::start(addresses, |index, directory| {
            let mut command = Command::new(&program);
            // The peers must not find the user's own peers or secrets.
            command.env_clear().env("HOME", directory);
            command.env("XDG_RUNTIME_DIR", directory);
            command.args(["up", "--expect", "3", "--no-ticket", "--http"]);
            command.arg(addresses[index].to_string());
            command
                .arg("--data-dir")
                .arg(directory.join(index.to_string()));
            command
        })
    }

    /// Sends `status` to each server until `is_leader` is true of a response. Returns that address.
    pub(crate) async fn leader(
        &self,
        status: &[u8],
        is_leader: fn(&serde_json::Value) -> bool,
    ) -> anyhow::Result<SocketAddr> {
        let began = Instant::now();
        while began.elapsed() < PATIENCE {
            for address in self.addresses {
                let ask = async { Connection::open(address).await?.json(status).await };
                let answer = tokio::time::timeout(Duration::from_secs(1), ask).await;
                if matches!(answer, Ok(Ok(status)) if is_leader(&status)) {
                    return Ok(address);
                }
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        let log = fs::read_to_string(self.log(0))?;
        bail!("no leader after {PATIENCE:?}; the first server wrote:\n{log}")
    }

    /// Returns the address of the leader of [`Self::quorate`].
    pub(crate) async fn quorate_leader(&self) -> anyhow::Result<SocketAddr> {
        let status = request("GET", "/v1/status", "", "");
        let is_leader =
            |it: &serde_json::Value| it["leader"].is_string() && it["leader"] == it["peer"];
        self.leader(&status, is_leader).await
    }

    fn log(&self, index: usize) -> PathBuf {
        self.directory.path().join(format!("{index}.log"))
    }
}

impl Drop for Servers {
    fn drop(&mut self) {
        for process in &mut self.processes {
            // The only possible error is that the process has already ended.
            drop(process.kill().and_then(|()| process.wait()));
        }
    }
}

/// Returns distinct loopback addresses on which nothing listens.
pub(crate) fn free_addresses<const N: usize>() -> anyhow::Result<[SocketAddr; N]> {
    let mut addresses = [SocketAddr::from(([127, 0, 0, 1], 0)); N];
    let mut listeners = Vec::new();
    for address in &mut addresses {
        let listener = TcpListener::bind(*address)?;
        *address = listener.local_addr()?;
        listeners.push(listener);
    }
    Ok(addresses)
}

/// Returns `QUORATE_BINARY`, or else builds the command as users get it.
fn quorate_program() -> anyhow::Result<PathBuf> {
    if let Some(program) = std::env::var_os("QUORATE_BINARY") {
        return Ok(program.into());
    }
    let built = Command::new(env!("CARGO"))
        .args(["build", "--release", "--locked", "--bin", "quorate"])
        .args(["--target-dir", "target"])
        .current_dir(ROOT)
        .status()?;
    ensure!(built.success(), "the quorate command does not compile");
    Ok(Path::new(ROOT).join("target/release/quorate"))
}
