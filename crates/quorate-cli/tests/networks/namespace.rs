//! A network namespace with its own `/etc/hosts` and `/etc/resolv.conf`. Needs root.
//!
//! No namespace is connected to the machine's own network, so a test cannot reach a public server.

use std::{
    fs,
    path::PathBuf,
    process::{Command, Stdio},
    sync::atomic::{AtomicU32, Ordering},
};

use quorate_tests::{Ran, finish};

/// Dropping it removes the namespace.
pub(crate) struct Namespace {
    pub(crate) name: String,
}

impl Namespace {
    /// Returns `None` where this process may not create namespaces.
    pub(crate) fn new() -> Option<Self> {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let name = format!("quorate-{}-{number}", std::process::id());
        let added = Command::new("ip").args(["netns", "add", &name]).output();
        let namespace = added.ok()?.status.success().then(|| Self { name })?;
        namespace.run("ip link set lo up");
        Some(namespace)
    }

    /// Prepares a program to run in the namespace.
    pub(crate) fn command(&self, program: &str) -> Command {
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &self.name, program]);
        command.stdin(Stdio::piped());
        for proxy in ["http_proxy", "https_proxy", "all_proxy"] {
            command.env_remove(proxy).env_remove(proxy.to_uppercase());
        }
        command
    }

    /// Runs a command line without quoting in the namespace; returns its output.
    pub(crate) fn run(&self, line: &str) -> Ran {
        let (program, arguments) = line.split_once(' ').unwrap();
        let mut command = self.command(program);
        command.args(arguments.split(' '));
        finish(command, b"").code(0)
    }

    /// Sets the content of `/etc/NAME`. A running process sees the change only if the file was set
    /// before the process started.
    pub(crate) fn write_etc(&self, name: &str, text: &str) {
        fs::create_dir_all(self.etc()).unwrap();
        fs::write(self.etc().join(name), text).unwrap();
    }

    fn etc(&self) -> PathBuf {
        PathBuf::from("/etc/netns").join(&self.name)
    }

    /// Runs `task` on a thread in the namespace. Sockets and threads that it creates stay there.
    pub(crate) fn enter<T: Send>(&self, task: impl FnOnce() -> T + Send) -> T {
        let entered = || {
            #[cfg(target_os = "linux")]
            {
                use rustix::thread::{LinkNameSpaceType::Network, move_into_link_name_space};
                let file = fs::File::open(format!("/var/run/netns/{}", self.name)).unwrap();
                move_into_link_name_space(std::os::fd::AsFd::as_fd(&file), Some(Network)).unwrap();
            }
            task()
        };
        std::thread::scope(|scope| scope.spawn(entered).join().unwrap())
    }
}

impl Drop for Namespace {
    fn drop(&mut self) {
        drop(fs::remove_dir_all(self.etc()));
        let mut delete = Command::new("ip");
        drop(delete.args(["netns", "del", &self.name]).output());
    }
}
