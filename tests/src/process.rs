//! Runs the `quorate` command in a home and a runtime directory that no other test sees.

use std::{
    ffi::OsStr,
    io::{BufRead, BufReader, Read, Write},
    net::SocketAddr,
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
    sync::{Arc, Condvar, Mutex, PoisonError},
    time::{Duration, Instant},
};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use crate::{PATIENCE, Request, eventually};

/// A temporary home and runtime directory, which stand for one machine.
#[derive(Debug)]
pub struct World {
    directory: TempDir,
    /// The program that runs in place of `quorate up`, if any.
    server: Option<PathBuf>,
}

/// The exit code and output of a finished command.
#[derive(Debug)]
pub struct Ran {
    pub code: Option<i32>,
    pub out: String,
    pub err: String,
    /// The raw bytes of stdout.
    pub bytes: Vec<u8>,
}

/// A running peer.
#[derive(Debug)]
pub struct Up {
    child: Child,
    output: Arc<Output>,
    pub http: SocketAddr,
}

/// A peer's output so far.
#[derive(Debug, Default)]
struct Output {
    lines: Mutex<Lines>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct Lines {
    lines: Vec<String>,
    stdout: Vec<String>,
    /// How many of stdout and stderr have reached EOF.
    ended: usize,
}

impl World {
    #[expect(clippy::new_without_default, reason = "it creates directories")]
    pub fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let world = Self {
            directory,
            server: crate::booking::selected(),
        };
        for path in [world.home(), world.runtime()] {
            std::fs::create_dir(&path).unwrap();
            mode(&path, 0o700);
        }
        world
    }

    pub fn home(&self) -> PathBuf {
        self.directory.path().join("home")
    }

    pub fn runtime(&self) -> PathBuf {
        self.directory.path().join("run")
    }

    /// Returns the path of `name` in the temporary directory.
    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Writes a file that only its owner may read.
    pub fn secret(&self, name: &str, text: &str) -> String {
        let path = self.path(name);
        std::fs::write(&path, text).unwrap();
        mode(&path, 0o600);
        path.to_str().unwrap().to_owned()
    }

    /// Prepares a command in this world.
    pub fn command(&self, arguments: &[&str]) -> Command {
        match (&self.server, arguments) {
            (Some(server), ["up", options @ ..]) => {
                let mut command = self.command_of(server, options);
                if crate::booking::uses_default_network(options) {
                    // The test's other commands look for this network.
                    command.env("QUORATE_UP_NETWORK", "default");
                }
                command
            }
            _ => self.command_of(program(), arguments),
        }
    }

    /// Returns the path of the program that takes the argument `up`.
    pub fn server(&self) -> String {
        self.server
            .clone()
            .unwrap_or_else(program)
            .display()
            .to_string()
    }

    /// Prepares a command that `wrapper` runs, such as `strace -f`.
    pub fn under(&self, wrapper: &[&str], arguments: &[&str]) -> Command {
        let mut command = self.command_of(wrapper[0], &wrapper[1..]);
        command.arg(program()).args(arguments);
        command
    }

    /// Copies the program to `self.path("quorate")`, where other users can reach it.
    pub fn install_program(&self) {
        // If this process wrote the file, another test's fork could keep it open and unexecutable.
        let mut copy = Command::new("cp");
        copy.arg(program()).arg(self.path("quorate"));
        finish(copy, b"").code(0);
        mode(&self.path("quorate"), 0o755);
    }

    /// Prepares any program in this world.
    pub fn command_of(&self, program: impl AsRef<OsStr>, arguments: &[&str]) -> Command {
        let mut command = Command::new(program);
        command
            .args(arguments)
            .env("HOME", self.home())
            .env("XDG_RUNTIME_DIR", self.runtime())
            .env("TMPDIR", self.directory.path())
            .env_remove("XDG_DATA_HOME")
            .env_remove("XDG_CACHE_HOME")
            .env_remove("QUORATE_HTTP")
            .env_remove("QUORATE_CONNECT")
            .stdin(Stdio::null());
        command
    }

    /// Runs a command to completion.
    pub fn run(&self, arguments: &[&str]) -> Ran {
        finish(self.command(arguments), b"")
    }

    /// Runs a command to completion, with the given input.
    pub fn run_with(&self, arguments: &[&str], stdin: &[u8]) -> Ran {
        let mut command = self.command(arguments);
        command.stdin(Stdio::piped());
        finish(command, stdin)
    }

    /// Starts a peer, and waits for its HTTP address. Adds `--memory` unless `--data-dir` is given,
    /// because a later peer would reuse a default directory.
    pub fn up(&self, arguments: &[&str]) -> Up {
        let kept = arguments.contains(&"--data-dir");
        let how: &[&str] = if kept { &["up"] } else { &["up", "--memory"] };
        Up::start(self.command(&[how, arguments].concat()))
    }

    /// Starts a single-voter group, and waits until it is ready.
    pub fn alone(&self) -> Up {
        let up = self.up(&["--bootstrap", "alone"]);
        up.wait_ready();
        up
    }

    /// Bootstraps a group of `n` peers, and waits until all are ready.
    pub fn group(&self, n: usize) -> Vec<Up> {
        let expect = n.to_string();
        let peers: Vec<Up> = (0..n).map(|_| self.up(&["--expect", &expect])).collect();
        for peer in &peers {
            peer.wait_ready();
        }
        peers
    }
}

impl Ran {
    /// Checks the exit code, and prints the output on a mismatch.
    #[track_caller]
    pub fn code(self, code: i32) -> Self {
        assert_eq!(
            self.code,
            Some(code),
            "stdout: {}\nstderr: {}",
            self.out,
            self.err
        );
        self
    }

    /// Returns the output as an error unless the command succeeded.
    pub fn success(self) -> Result<(), String> {
        let is_success = self.code == Some(0);
        is_success.then_some(()).ok_or_else(|| format!("{self:?}"))
    }

    /// Reads the last line of stdout as JSON.
    #[track_caller]
    pub fn json(&self) -> serde_json::Value {
        let last = self.out.lines().last().unwrap_or_default();
        serde_json::from_str(last).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }

    /// Checks the exit code, the error message and the hint.
    #[track_caller]
    pub fn fails(self, code: i32, says: &str, hints: &str) -> Self {
        let ran = self.code(code);
        assert!(ran.err.contains(says), "{says:?} in {}", ran.err);
        assert!(ran.err.contains(hints), "{hints:?} in {}", ran.err);
        assert_eq!(ran.out, "", "an error is no data");
        ran
    }
}

impl Up {
    /// Starts `command`, which runs a peer, and waits until it serves HTTP.
    pub fn start(command: Command) -> Self {
        let mut up = Self::spawn(command);
        up.wait_address();
        up
    }

    /// Starts `command`, which runs a peer.
    pub fn spawn(mut command: Command) -> Self {
        let mut child = command
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let output = Arc::new(Output::default());
        output.gather(child.stdout.take().unwrap(), true);
        output.gather(child.stderr.take().unwrap(), false);
        Self {
            child,
            output,
            http: ([127, 0, 0, 1], 0).into(),
        }
    }

    /// Waits until the peer has printed its HTTP address.
    #[track_caller]
    pub fn wait_address(&mut self) {
        let line = self.wait_line(|line| line.contains("http://"));
        let (_, address) = line.split_once("http://").unwrap();
        let address: String = address
            .chars()
            .take_while(|c| !c.is_whitespace() && !matches!(c, '"' | '/'))
            .collect();
        self.http = address.parse().unwrap_or_else(|_| panic!("{line}"));
    }

    /// Waits for a line that matches `wanted`. Lines that were already printed count too.
    #[track_caller]
    pub fn wait_line(&self, wanted: impl Fn(&str) -> bool) -> String {
        self.wait_line_after(0, wanted)
    }

    /// Like [`Self::wait_line`], but ignores the first `skip` lines.
    #[track_caller]
    pub fn wait_line_after(&self, skip: usize, wanted: impl Fn(&str) -> bool) -> String {
        let until = Instant::now() + PATIENCE;
        let mut output = self.output.lines.lock().unwrap();
        loop {
            if let Some(line) = output.lines.iter().skip(skip).find(|line| wanted(line)) {
                return line.clone();
            }
            let left = until.saturating_duration_since(Instant::now());
            let over = output.ended == 2 || left.is_zero();
            assert!(!over, "no such line:\n{}", output.lines.join("\n"));
            output = self.output.changed.wait_timeout(output, left).unwrap().0;
        }
    }

    /// Returns the lines of stdout and stderr so far.
    pub fn lines(&self) -> Vec<String> {
        // A failed wait poisons the mutex, and the output is needed to explain that failure.
        let output = self.output.lines.lock();
        output.unwrap_or_else(PoisonError::into_inner).lines.clone()
    }

    /// Returns the lines of stdout so far.
    pub fn stdout(&self) -> Vec<String> {
        self.output.lines.lock().unwrap().stdout.clone()
    }

    /// Waits until the peer serves linearizable reads.
    #[track_caller]
    pub fn wait_ready(&self) {
        eventually("the peer serves", || {
            let response = Request::get("/healthz?timeout_ms=1000").send(self.http)?;
            (response.status == 200).then_some(())
        });
    }

    pub fn status(&self) -> serde_json::Value {
        Request::get("/v1/status").send(self.http).unwrap().json()
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Sends a signal by name, such as `TERM` or `STOP`.
    pub fn signal(&self, name: &str) {
        signal(self.pid(), name);
    }

    /// Kills the process with SIGKILL.
    pub fn kill(&mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }

    /// Sends `signal` and waits for the exit. Returns the status and the time until the exit.
    pub fn stop(&mut self, signal: &str) -> (ExitStatus, Duration) {
        let began = Instant::now();
        self.signal(signal);
        let status = self.wait_end();
        (status, began.elapsed())
    }

    /// Waits until the process exits by itself.
    pub fn wait_end(&mut self) -> ExitStatus {
        let child = &mut self.child;
        eventually("the process ends", || child.try_wait().unwrap())
    }

    pub fn is_running(&mut self) -> bool {
        self.child.try_wait().unwrap().is_none()
    }
}

impl Drop for Up {
    /// Kills the process, and prints its output if the test has failed.
    fn drop(&mut self) {
        if std::thread::panicking() {
            let lines = self.lines().join("\n");
            eprintln!("--- process {} printed:\n{lines}", self.pid());
        }
        if self.is_running() {
            self.kill();
        }
    }
}

impl Output {
    /// Collects the lines of `stream` on a new thread.
    fn gather(self: &Arc<Self>, stream: impl Read + Send + 'static, is_stdout: bool) {
        let output = Arc::clone(self);
        std::thread::spawn(move || {
            for line in BufReader::new(stream).lines() {
                let Ok(line) = line else { break };
                let mut all = output.lines.lock().unwrap();
                all.stdout.extend(is_stdout.then(|| line.clone()));
                all.lines.push(line);
                output.changed.notify_all();
            }
            output.lines.lock().unwrap().ended += 1;
            output.changed.notify_all();
        });
    }
}

/// Returns the path of the command.
pub(crate) fn program() -> PathBuf {
    let path = std::env::var_os("CARGO_BIN_EXE_quorate");
    path.expect("cargo names the command only to the tests of quorate-cli")
        .into()
}

/// Sends a signal to a process, by the signal's name without `SIG`.
pub fn signal(pid: u32, name: &str) {
    let signal = match name {
        "CONT" => Signal::CONT,
        "HUP" => Signal::HUP,
        "INT" => Signal::INT,
        "KILL" => Signal::KILL,
        "QUIT" => Signal::QUIT,
        "STOP" => Signal::STOP,
        "TERM" => Signal::TERM,
        "TSTP" => Signal::TSTP,
        "USR1" => Signal::USR1,
        "USR2" => Signal::USR2,
        _ => panic!("unknown signal {name}"),
    };
    kill_process(Pid::from_raw(pid as i32).unwrap(), signal).unwrap();
}

/// Runs a command to completion, with the given input.
pub fn finish(mut command: Command, stdin: &[u8]) -> Ran {
    let mut child = command
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    if let Some(mut pipe) = child.stdin.take() {
        // The command may close stdin before it has read everything.
        pipe.write_all(stdin).unwrap_or_default();
    }
    let output = child.wait_with_output().unwrap();
    Ran {
        code: output.status.code(),
        out: String::from_utf8_lossy(&output.stdout).into_owned(),
        err: String::from_utf8_lossy(&output.stderr).into_owned(),
        bytes: output.stdout,
    }
}

/// Sets the permission bits of `path`.
pub fn mode(path: &Path, mode: u32) {
    use std::os::unix::fs::PermissionsExt as _;
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode)).unwrap();
}
