//! Five durable peers, each a process with its own loopback address.
//!
//! `quorate up` offers no procedures. A peer is therefore this test executable, started again, in
//! which it runs the same server with the procedures of the lists.

use std::{
    env, fs,
    net::{Ipv4Addr, SocketAddr},
    process::{self, ExitCode},
};

use quorate_server::App;
use quorate_tests::{Request, Up, World, eventually};

use super::lists;

pub(super) const PEERS: usize = 5;

/// The variable with a peer's arguments, one per line.
const ARGUMENTS: &str = "QUORATE_HISTORIES_PEER";

/// The test that calls [`serve_if_asked`].
const ENTRY: &str = "histories::clients_see_one_copy_under_every_fault";

/// Runs a peer and never returns, if this process was started as one.
pub(super) fn serve_if_asked() {
    if let Ok(arguments) = env::var(ARGUMENTS) {
        let app = App::new("histories").expose(lists::LISTS);
        let code = app.on_open(lists::offer).run_with(arguments.lines());
        process::exit(i32::from(code != ExitCode::SUCCESS));
    }
}

pub(super) struct Cluster {
    pub(super) peers: Vec<Up>,
    world: World,
}

/// A leader's position among the peers, and its term.
#[derive(Clone, Copy)]
pub(super) struct Leader {
    pub(super) peer: usize,
    pub(super) term: u64,
}

impl Cluster {
    pub(super) fn start() -> Self {
        let world = World::new();
        let peers = Vec::from_iter((0..PEERS).map(|peer| up(&world, peer, 0)));
        peers.iter().for_each(Up::wait_ready);
        Self { peers, world }
    }

    pub(super) fn addresses(&self) -> Vec<SocketAddr> {
        self.peers.iter().map(|peer| peer.http).collect()
    }

    /// Kills these peers at once.
    pub(super) fn kill(&mut self, victims: &[usize]) {
        self.assert_running();
        for victim in victims {
            self.peers[*victim].signal("KILL");
        }
        for victim in victims {
            self.peers[*victim].wait_end();
        }
    }

    pub(super) fn erase(&self, peer: usize) {
        fs::remove_dir_all(self.world.path(&format!("data-{peer}"))).unwrap();
    }

    /// Starts these peers at their old addresses, and waits until they serve.
    pub(super) fn restart(&mut self, victims: &[usize]) {
        for victim in victims {
            let port = self.peers[*victim].http.port();
            self.peers[*victim] = up(&self.world, *victim, port);
        }
        for victim in victims {
            self.peers[*victim].wait_ready();
        }
    }

    /// Waits for a leader of a term after `term`, without asking the `absent` peers.
    pub(super) fn leader_after(&self, term: u64, absent: &[usize]) -> Leader {
        eventually("a leader", || {
            let present = (0..PEERS).filter(|peer| !absent.contains(peer));
            let leaders = present.filter_map(|peer| {
                let status = self.peers[peer].status();
                let term = status["term"].as_u64()?;
                (status["role"] == "leader").then_some(Leader { peer, term })
            });
            let newest = leaders.max_by_key(|leader| leader.term);
            newest.filter(|leader| leader.term > term)
        })
    }

    /// Returns the sum of a peer's metric over all labels.
    pub(super) fn metric(&self, peer: usize, name: &str) -> f64 {
        let response = Request::get("/metrics").send(self.peers[peer].http);
        let text = String::from_utf8(response.unwrap().body).unwrap();
        let lines = text.lines().filter(|line| line.starts_with(name));
        let values = lines.map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap());
        values.sum()
    }

    pub(super) fn has_served_a_batch(&self) -> bool {
        (0..PEERS).any(|peer| {
            let audit = fs::read_to_string(self.world.path(&format!("audit-{peer}")));
            audit.unwrap().contains(r#""action":"batch""#)
        })
    }

    pub(super) fn assert_running(&mut self) {
        for peer in &mut self.peers {
            assert!(peer.is_running(), "a peer has ended by itself");
        }
    }
}

pub(super) fn ip(peer: usize) -> Ipv4Addr {
    Ipv4Addr::new(127, 77, 0, peer as u8 + 1)
}

fn up(world: &World, peer: usize, http_port: u16) -> Up {
    let path = |name: &str| world.path(&format!("{name}-{peer}")).display().to_string();
    let arguments = [
        format!("--expect={PEERS}"),
        format!("--listen={}:0", ip(peer)),
        format!("--http={}:{http_port}", ip(peer)),
        format!("--data-dir={}", path("data")),
        format!("--audit-log={}", path("audit")),
        "--checkpoint=4MiB".to_owned(),
    ];
    let selection = [ENTRY, "--exact", "--include-ignored", "--nocapture"];
    // Unlike the executable's path, this link survives a rebuild during the test.
    let mut command = world.command_of(format!("/proc/{}/exe", process::id()), &selection);
    command.env(ARGUMENTS, arguments.join("\n"));
    Up::start(command)
}
