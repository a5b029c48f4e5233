//! Server processes on loopback, with data directories below the one for temporary files.

use std::{
    fs::{self, File},
    net::{SocketAddr, TcpListener},
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context as _, bail, ensure};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
use tokio_rustls::rustls::ClientConfig;

use crate::{
    http_client::{Connection, request, with_bearer},
    tls,
};

/// How long the servers may take to elect a leader.
const PATIENCE: Duration = Duration::from_secs(30);

/// How long a server may take to catch up or to start.
const START_PATIENCE: Duration = Duration::from_secs(120);

/// The pause between two requests to a server that is starting, and so the resolution of its time.
const POLL: Duration = Duration::from_millis(5);

/// The administrator's token, which is as long as a stored one.
const TOKEN: &str = "the-administrator-of-a-benchmark-on-loopback-0123456789";

type Variables = &'static [(&'static str, &'static str)];

/// The processes of one cluster. Dropping it kills them and removes their data.
#[derive(Debug)]
pub(crate) struct Servers {
    servers: Vec<Server>,
    program: PathBuf,
    tls: Option<Arc<ClientConfig>>,
    token: Option<&'static str>,
    variables: Variables,
    directory: TempDir,
}

#[derive(Debug)]
struct Server {
    command: Command,
    process: Child,
    /// The address for clients.
    address: SocketAddr,
}

impl Servers {
    /// Returns a cluster of `program` that has no servers yet.
    pub(crate) fn new(program: &Path) -> anyhow::Result<Self> {
        let private = fs::Permissions::from_mode(0o700);
        Ok(Self {
            servers: Vec::new(),
            program: program.to_owned(),
            tls: None,
            token: None,
            variables: &[],
            directory: tempfile::Builder::new().permissions(private).tempdir()?,
        })
    }

    /// Starts three `quorate up` peers with their default options.
    pub(crate) fn quorate(program: &Path) -> anyhow::Result<Self> {
        Self::new(program)?.with_three_peers(&[])
    }

    /// Like [`Self::quorate`], with HTTPS.
    pub(crate) fn quorate_with_tls(program: &Path) -> anyhow::Result<Self> {
        let mut servers = Self::new(program)?;
        servers.tls = Some(tls::certify(servers.directory.path())?);
        servers.with_three_peers(&tls::OPTIONS)
    }

    /// Like [`Self::quorate`], with an administrator's token; see [`Self::authorize`].
    pub(crate) fn quorate_with_token(program: &Path) -> anyhow::Result<Self> {
        let mut servers = Self::new(program)?;
        let file = servers.directory.path().join("token");
        fs::write(&file, TOKEN)?;
        fs::set_permissions(file, fs::Permissions::from_mode(0o600))?;
        servers.token = Some(TOKEN);
        servers.with_three_peers(&["--http-token-file=token"])
    }

    /// Adds the administrator's token to a request, if the servers have one.
    pub(crate) fn authorize(&self, request: Vec<u8>) -> Vec<u8> {
        self.token.into_iter().fold(request, with_bearer)
    }

    /// Starts one `quorate up` peer, which is the only voter of its group.
    pub(crate) fn single_voter(program: &Path) -> anyhow::Result<Self> {
        Self::single_voter_with(program, &[])
    }

    /// Like [`Self::single_voter`], with these environment variables.
    pub(crate) fn single_voter_with(program: &Path, variables: Variables) -> anyhow::Result<Self> {
        let (mut servers, [address]) = (Self::new(program)?, free_addresses()?);
        servers.variables = variables;
        servers.add_peer(address, &["--form=alone"])?;
        Ok(servers)
    }

    fn with_three_peers(mut self, options: &[&str]) -> anyhow::Result<Self> {
        for address in free_addresses::<3>()? {
            self.add_peer(address, &[&["--expect=3"], options].concat())?;
        }
        Ok(self)
    }

    /// Starts a `quorate up` peer. Every release must know the options, hence `--form`.
    pub(crate) fn add_peer(&mut self, address: SocketAddr, options: &[&str]) -> anyhow::Result<()> {
        let mut command = self.command();
        // With `--json`, the ticket goes to stdout instead of the log.
        command.args(["up", "--json", &format!("--http={address}")]);
        command.args(options);
        self.add(address, command)
    }

    /// Returns the program, which runs in the cluster's directory.
    pub(crate) fn command(&self) -> Command {
        let (mut command, directory) = (Command::new(&self.program), self.directory.path());
        // The program must not find the user's own peers, secrets or options.
        command.env_clear().env("HOME", directory);
        command.env("XDG_RUNTIME_DIR", directory);
        command.envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        command.envs(self.variables.iter().copied());
        command.current_dir(directory);
        command
    }

    /// Starts a server for clients at `address`, and gives it a `--data-dir`.
    pub(crate) fn add(&mut self, address: SocketAddr, mut command: Command) -> anyhow::Result<()> {
        let index = self.servers.len();
        command.arg("--data-dir").arg(self.data(index));
        let log = File::create(self.log(index))?;
        let process = command.stdout(Stdio::null()).stderr(log).spawn();
        let process = process.with_context(|| format!("cannot start {command:?}"))?;
        self.servers.push(Server {
            command,
            process,
            address,
        });
        Ok(())
    }

    /// Kills the newest server and removes its data. Returns its log.
    pub(crate) fn remove_newest(&mut self) -> anyhow::Result<String> {
        drop(self.servers.pop());
        fs::remove_dir_all(self.data(self.servers.len()))?;
        Ok(fs::read_to_string(self.log(self.servers.len()))?)
    }

    /// Stops the newest server with SIGTERM and starts it again. Returns the time of the start.
    pub(crate) fn restart_newest(&mut self) -> anyhow::Result<Instant> {
        let server = self.servers.last_mut().context("there is no server")?;
        kill_process(Pid::from_child(&server.process), Signal::TERM)?;
        server.process.wait()?;
        let began = Instant::now();
        server.process = server.command.spawn()?;
        Ok(began)
    }

    /// Sets the environment variables of the servers that are added from now on.
    pub(crate) fn set_variables(&mut self, variables: Variables) {
        self.variables = variables;
    }

    /// Ends the server at `address` with SIGKILL.
    pub(crate) fn kill(&mut self, address: SocketAddr) -> anyhow::Result<()> {
        Ok(self.server(address)?.process.kill()?)
    }

    /// Starts a server that [`Self::kill`] has ended.
    pub(crate) fn start_again(&mut self, address: SocketAddr) -> anyhow::Result<()> {
        let server = self.server(address)?;
        server.process.wait()?;
        server.process = server.command.spawn()?;
        Ok(())
    }

    fn server(&mut self, address: SocketAddr) -> anyhow::Result<&mut Server> {
        let server = self.servers.iter_mut().find(|it| it.address == address);
        server.context("no server has this address")
    }

    /// Returns each server's address for clients.
    pub(crate) fn addresses(&self) -> Vec<SocketAddr> {
        self.servers.iter().map(|server| server.address).collect()
    }

    /// Returns each server's directory in `/proc`.
    pub(crate) fn proc_directories(&self) -> Vec<PathBuf> {
        let directory = |it: &Server| format!("/proc/{}", it.process.id()).into();
        self.servers.iter().map(directory).collect()
    }

    /// Opens a connection to one of the servers.
    pub(crate) async fn connect(&self, address: SocketAddr) -> anyhow::Result<Connection> {
        Connection::open(address, self.tls.clone()).await
    }

    /// Repeats a request until it succeeds with a body that contains `wanted`. Returns the body.
    pub(crate) async fn poll(
        &self,
        address: SocketAddr,
        request: &[u8],
        wanted: &str,
    ) -> anyhow::Result<String> {
        let began = Instant::now();
        loop {
            let ask = async {
                let body = self.connect(address).await?.exchange(request).await?;
                let body = String::from_utf8(body)?;
                ensure!(body.contains(wanted), "the response lacks {wanted}: {body}");
                Ok(body)
            };
            match ask.await {
                Ok(body) => return Ok(body),
                Err(_) if began.elapsed() < START_PATIENCE => tokio::time::sleep(POLL).await,
                Err(error) => {
                    let log = fs::read_to_string(self.log(self.servers.len() - 1))?;
                    bail!("{error:#}, for {START_PATIENCE:?}; the newest server wrote:\n{log}")
                }
            }
        }
    }

    /// Sends `status` to each server until `is_leader` is true of a response. Returns that address.
    pub(crate) async fn leader(
        &self,
        status: &[u8],
        is_leader: fn(&serde_json::Value) -> bool,
    ) -> anyhow::Result<SocketAddr> {
        let began = Instant::now();
        while began.elapsed() < PATIENCE {
            for &Server { address, .. } in &self.servers {
                let ask = async { self.connect(address).await?.json(status).await };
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
        let status = self.authorize(request("GET", "/v1/status", "", ""));
        let is_leader =
            |it: &serde_json::Value| it["leader"].is_string() && it["leader"] == it["peer"];
        self.leader(&status, is_leader).await
    }

    fn data(&self, index: usize) -> PathBuf {
        self.directory.path().join(index.to_string())
    }

    fn log(&self, index: usize) -> PathBuf {
        self.directory.path().join(format!("{index}.log"))
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // The only possible error is that the process has already ended.
        drop(self.process.kill().and_then(|()| self.process.wait()));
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
