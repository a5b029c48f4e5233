//! A process with an HTTP API on its host's loopback. A drop kills it and removes its directory.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::{Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use anyhow::{Context as _, bail, ensure};
use tempfile::TempDir;
use ureq::{Agent, http::Request};

use crate::{
    limits::{LOG_LINES, REQUEST, SETUP},
    namespace::Host,
    wait,
};

#[derive(Debug)]
pub(crate) struct Server {
    host: Host,
    port: u16,
    program: PathBuf,
    arguments: Vec<String>,
    agent: Agent,
    process: Mutex<Child>,
    directory: TempDir,
}

impl Server {
    /// Starts `program` in a new directory. Its `arguments` must make it serve HTTP at `port`.
    pub(crate) fn start(
        host: &Host,
        port: u16,
        program: &Path,
        arguments: &[String],
    ) -> anyhow::Result<Self> {
        let directory = TempDir::with_prefix("bench-links-")?;
        let process = spawn(host, directory.path(), program, arguments)?;
        let config = Agent::config_builder().timeout_global(Some(REQUEST));
        let config = config.proxy(None).http_status_as_error(false);
        Ok(Self {
            host: host.clone(),
            port,
            program: program.to_owned(),
            arguments: arguments.to_vec(),
            agent: config.build().into(),
            process: Mutex::new(process),
            directory,
        })
    }

    /// Ends the process as a crash would, and keeps its directory.
    pub(crate) fn kill(&self) {
        let mut process = self.process();
        // The only possible error is that the process has already ended.
        drop(process.kill().and_then(|()| process.wait()));
    }

    /// Starts a killed process again, in the same directory.
    pub(crate) fn restart(&self) -> anyhow::Result<()> {
        let directory = self.directory.path();
        *self.process() = spawn(&self.host, directory, &self.program, &self.arguments)?;
        Ok(())
    }

    /// Runs `measure` while each sync of the process takes `delay` longer. Needs `strace`.
    pub(crate) fn with_slow_syncs<T>(
        &self,
        delay: Duration,
        measure: impl FnOnce() -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let inject = format!("--inject=fsync,fdatasync:delay_enter={}", delay.as_micros());
        let mut command = Command::new("strace");
        command.args(["--follow-forks", "--trace=fsync,fdatasync", &inject]);
        command.arg(format!("--attach={}", self.process().id()));
        command.stderr(File::create(self.directory.path().join("strace"))?);
        let mut tracer = command.spawn().context("cannot start strace; install it")?;
        let attached = self.wait_for("tracer", || self.read("strace").contains("attached"));
        let measured = attached.and_then(|()| measure());
        tracer.kill()?;
        tracer.wait()?;
        measured
    }

    /// Returns a path through which the process's private mounts are visible.
    pub(crate) fn working_directory(&self) -> PathBuf {
        format!("/proc/{}/cwd", self.process().id()).into()
    }

    pub(crate) fn peak_rss_mib(&self) -> anyhow::Result<u64> {
        let status = fs::read_to_string(format!("/proc/{}/status", self.process().id()))?;
        let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
        let kibibytes = line.and_then(|line| line.split_whitespace().next());
        Ok(kibibytes.context("the process has ended")?.parse::<u64>()? >> 10)
    }

    /// Returns the CPU time of all threads since the process started.
    pub(crate) fn cpu_seconds(&self) -> anyhow::Result<f64> {
        let stat = fs::read_to_string(format!("/proc/{}/stat", self.process().id()))?;
        let (_, fields) = stat.rsplit_once(')').context("the process has ended")?;
        // The user time and the system time, in hundredths of a second.
        let times = fields.split_whitespace().skip(11).take(2);
        Ok(times.map(str::parse::<f64>).sum::<Result<f64, _>>()? / 100.0)
    }

    /// Returns the bytes that the process has written to the disk.
    pub(crate) fn written_bytes(&self) -> anyhow::Result<u64> {
        let io = fs::read_to_string(format!("/proc/{}/io", self.process().id()))?;
        let bytes = io
            .lines()
            .find_map(|line| line.strip_prefix("write_bytes: "));
        Ok(bytes.context("the kernel counts no writes")?.parse()?)
    }

    /// Returns the body of the response. Any status other than 2xx is an error.
    pub(crate) fn request(
        &self,
        method: &str,
        path: &str,
        content: Option<(&str, &[u8])>,
    ) -> anyhow::Result<Vec<u8>> {
        let url = format!("http://127.0.0.1:{}{path}", self.port);
        let request = Request::builder().method(method).uri(url);
        let mut response = self.host.namespace.enter(|| {
            Ok(match content {
                None => self.agent.run(request.body(())?)?,
                Some((kind, body)) => {
                    let request = request.header("content-type", kind);
                    self.agent.run(request.body(body)?)?
                }
            })
        })?;
        let (status, body) = (response.status(), response.body_mut().read_to_vec()?);
        ensure!(
            status.is_success(),
            "{method} {path}: {status}: {}",
            String::from_utf8_lossy(&body)
        );
        Ok(body)
    }

    /// Waits until `is_ready` holds. Fails at once if the process ends.
    pub(crate) fn wait_for(&self, what: &str, is_ready: impl Fn() -> bool) -> anyhow::Result<()> {
        let check = || self.ensure_running().map(|()| is_ready());
        ensure!(
            wait::until(Instant::now() + SETUP, check)?,
            "no {what} within {SETUP:?}; the log ends with:\n{}",
            self.log()
        );
        Ok(())
    }

    pub(crate) fn ensure_running(&self) -> anyhow::Result<()> {
        match self.process().try_wait()? {
            None => Ok(()),
            Some(status) => bail!("a server ended with {status}:\n{}", self.log()),
        }
    }

    pub(crate) fn stdout(&self) -> String {
        self.read("stdout")
    }

    fn process(&self) -> MutexGuard<'_, Child> {
        self.process.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn log(&self) -> String {
        let log = self.read("stderr");
        let lines = Vec::from_iter(log.lines());
        lines[lines.len().saturating_sub(LOG_LINES)..].join("\n")
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.directory.path().join(name)).unwrap_or_default()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.kill();
    }
}

fn spawn(host: &Host, path: &Path, program: &Path, arguments: &[String]) -> anyhow::Result<Child> {
    let mut command = Command::new(program);
    // The server must not find the user's own peers, secrets or options.
    command.env_clear().current_dir(path).args(arguments);
    command.env("HOME", path).env("XDG_RUNTIME_DIR", path);
    command.stdin(Stdio::null());
    command.stdout(File::create(path.join("stdout"))?);
    command.stderr(File::create(path.join("stderr"))?);
    let process = host.namespace.enter(|| Ok(command.spawn()?));
    process.with_context(|| format!("cannot start {}", program.display()))
}
