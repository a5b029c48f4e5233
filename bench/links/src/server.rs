//! A process with an HTTP API on its host's loopback. A drop kills it and removes its directory.

use std::{
    fs::{self, File},
    path::Path,
    process::{Child, Command, Stdio},
    sync::{Mutex, PoisonError},
    time::Instant,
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
        let (mut command, path) = (Command::new(program), directory.path());
        // The server must not find the user's own peers, secrets or options.
        command.env_clear().current_dir(path).args(arguments);
        command.env("HOME", path).env("XDG_RUNTIME_DIR", path);
        command.stdin(Stdio::null());
        command.stdout(File::create(path.join("stdout"))?);
        command.stderr(File::create(path.join("stderr"))?);
        let process = host.namespace.enter(|| Ok(command.spawn()?));
        let process = process.with_context(|| format!("cannot start {}", program.display()))?;
        let config = Agent::config_builder().timeout_global(Some(REQUEST));
        let config = config.proxy(None).http_status_as_error(false);
        Ok(Self {
            host: host.clone(),
            port,
            agent: config.build().into(),
            process: Mutex::new(process),
            directory,
        })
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
        let mut process = self.process.lock().unwrap_or_else(PoisonError::into_inner);
        match process.try_wait()? {
            None => Ok(()),
            Some(status) => bail!("a server ended with {status}:\n{}", self.log()),
        }
    }

    pub(crate) fn stdout(&self) -> String {
        self.read("stdout")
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
        let process = self.process.get_mut();
        let process = process.unwrap_or_else(PoisonError::into_inner);
        // The only possible error is that the process has already ended.
        drop(process.kill().and_then(|()| process.wait()));
    }
}
