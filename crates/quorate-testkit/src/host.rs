//! [`Host`], a program's handle to the machine on which it runs.

use std::{
    ffi::OsString,
    io::{self, Write as _},
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, SystemTime},
};

use quorate_core::Bootstrap;
use quorate_env::unstable::Host as _;

use crate::{
    Fault,
    fault::{self, Planned},
    world::{Boot, address_of},
};

/// The most hosts that bootstrap a group together: the default number of voters.
const BOOTSTRAP: usize = 5;

/// The longest sleep of [`Host::healed`], whose timer a suspend delays.
const HEALED_CHECK: Duration = Duration::from_millis(100);

/// The simulated machine on which a program runs. Clones refer to the same host.
#[derive(Clone, Debug)]
pub struct Host {
    pub(crate) boot: Arc<Boot>,
    pub(crate) place: (usize, usize),
    pub(crate) dir: PathBuf,
}

impl Host {
    /// Returns the name, which other hosts can use in a URL.
    pub fn name(&self) -> &str {
        &self.boot.world.names[self.boot.process.host]
    }

    /// Returns the number in the name of one of [several hosts](crate::Sim::hosts), or else 0.
    pub fn index(&self) -> usize {
        self.place.0
    }

    /// Returns the host's directory, which outlasts its crashes and is deleted after the run.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns the way in which this host and those that were added with it form one group. The
    /// first five bootstrap it together, and the others join.
    pub fn bootstrap(&self) -> Bootstrap {
        match self.place {
            (_, 1) => Bootstrap::Alone,
            (BOOTSTRAP.., _) => Bootstrap::Join,
            (_, count) => Bootstrap::Expect(count.min(BOOTSTRAP) as _),
        }
    }

    /// Returns the options with which a `quorate_server::App` on this host forms one group with
    /// the hosts that were added with it. The app serves HTTP on `port`, and `token` is the
    /// administrator's. Its files are in [`Self::dir`].
    ///
    /// # Errors
    /// The files with the token and the group's secret cannot be written.
    pub fn app_options(&self, port: u16, token: &str) -> io::Result<Vec<OsString>> {
        let bootstrap = match self.bootstrap() {
            Bootstrap::Alone => "--bootstrap=alone".to_owned(),
            Bootstrap::Expect(peers) => format!("--expect={peers}"),
            _ => "--bootstrap=join".to_owned(),
        };
        let mut options: Vec<OsString> = vec![
            bootstrap.into(),
            format!("--name={}", self.name()).into(),
            format!("--http={}", self.address(port)).into(),
            "--data-dir".into(),
            self.dir.join("data").into(),
        ];
        for (name, text) in [("key-file", &*"1".repeat(64)), ("http-token-file", token)] {
            // Only its owner can read a temporary file, as the server requires.
            let mut file = tempfile::NamedTempFile::new_in(&self.dir)?;
            file.write_all(text.as_bytes())?;
            file.persist(self.dir.join(name))?;
            options.extend([format!("--{name}").into(), self.dir.join(name).into()]);
        }
        Ok(options)
    }

    /// Returns this host's address with a port, for a server to listen on.
    pub fn address(&self, port: u16) -> SocketAddr {
        (address_of(self.boot.process.host), port).into()
    }

    /// Returns `http://NAME:PORT` for each host that has this name, or this prefix and a number.
    ///
    /// # Panics
    /// If there is no such host.
    #[track_caller]
    pub fn urls(&self, prefix: &str, port: u16) -> Vec<String> {
        let names = &self.boot.world.names;
        let is_numbered = |it: (&str, &str)| it.0 == prefix && it.1.parse::<u8>().is_ok();
        let fits = |it: &&String| *it == prefix || it.rsplit_once('-').is_some_and(is_numbered);
        let urls = names.iter().filter(fits);
        let urls = Vec::from_iter(urls.map(|name| format!("http://{name}:{port}")));
        assert!(
            !urls.is_empty(),
            "no host is called {prefix}: use one of {names:?}"
        );
        urls
    }

    /// Returns the simulated time since the start, which is the same on all hosts.
    pub fn elapsed(&self) -> Duration {
        self.boot.world.state().now
    }

    /// Reads this host's wall clock, in place of `SystemTime::now`.
    pub fn wall_time(&self) -> SystemTime {
        self.boot.wall_time()
    }

    /// Makes the running closure of a procedure, a timer or a schedule take `time` longer. Such a
    /// closure otherwise takes no simulated time. Returns at once, and has no effect elsewhere.
    pub fn work(&self, time: Duration) {
        self.boot.add_work(time);
    }

    /// Draws a number below `bound` from the seed. Returns 0 if `bound` is 0.
    pub fn random(&self, bound: u64) -> u64 {
        self.boot.rng().below(bound)
    }

    /// Returns the name of the running host that leads in the highest term. If there are several
    /// groups, this is about the one that was opened first; see [`crate::Sim::show_group`].
    pub fn leader(&self) -> Option<String> {
        let state = self.boot.world.state();
        let hosts = state.hosts.iter().zip(&self.boot.world.names);
        let statuses = hosts.filter_map(|(host, name)| Some((host.status?, name)));
        let leaders = statuses.filter(|(status, _)| status.role == "leader");
        Some(leaders.max_by_key(|(status, _)| status.term)?.1.clone())
    }

    /// Starts a fault within a millisecond.
    ///
    /// # Panics
    /// If the fault names an unknown host, or lasts for over a week.
    #[track_caller]
    pub fn inject(&self, fault: Fault, length: Duration) {
        self.boot.world.check_names(&fault);
        fault::check_end(length);
        let mut state = self.boot.world.state();
        let time = state.now..state.now.saturating_add(length);
        state.healed_at = state.healed_at.max(time.end);
        state.injected.push(Planned { time, fault });
    }

    /// Waits until a [`Fault::stop`] asks this host to stop, in place of a signal handler. The
    /// program should then shut down and return. Cancel-safe.
    pub async fn stop_requested(&self) {
        let handler = {
            let machine = &mut self.boot.world.state().hosts[self.boot.process.host];
            if machine.faults.is_stopping {
                return;
            }
            Arc::clone(machine.stop_handler.get_or_insert_default())
        };
        handler.notified().await;
    }

    /// Returns true if all planned and injected faults have ended. The group may still need an
    /// election or a catch-up.
    pub fn is_healed(&self) -> bool {
        let state = self.boot.world.state();
        state.now >= state.healed_at
    }

    /// Waits until [`Self::is_healed`]. Cancel-safe.
    pub async fn healed(&self) {
        while !self.is_healed() {
            tokio::time::sleep(HEALED_CHECK).await;
        }
    }
}
