//! Peers and clients on simulated hosts.

use std::time::Duration;

use quorate::prelude::*;
use quorate_client::Client;
use quorate_http::Server;
use quorate_testkit::{Host, Result};

pub(crate) const ADMIN: &str = "the-token-of-the-administrator";

pub(crate) const fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

pub(crate) const fn millis(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

/// Returns true if this build replays a seed exactly, and otherwise reports a skip.
pub(crate) fn has_replay() -> bool {
    if !cfg!(tokio_unstable) {
        quorate_tests::skip("replay", "RUSTFLAGS lacks --cfg tokio_unstable");
    }
    cfg!(tokio_unstable)
}

/// A member with a data directory, which serves HTTP on port 80.
pub(crate) struct Peer {
    pub(crate) net: Network,
    pub(crate) group: Group,
    _server: Server,
}

impl Peer {
    pub(crate) async fn start(host: &Host) -> Result<Self> {
        Self::with(host, |group| group.bootstrap(host.bootstrap())).await
    }

    pub(crate) async fn with(
        host: &Host,
        options: impl FnOnce(quorate::GroupBuilder) -> quorate::GroupBuilder,
    ) -> Result<Self> {
        let net = Network::builder("test").data_dir(host.dir());
        let net = net.build().await?;
        let group = options(net.group(GroupKey::named("test"))).open().await?;
        let server = Server::builder().listen(host.address(80)).token(ADMIN);
        let _server = server.bind().await?.serve(&net, &group);
        Ok(Self {
            net,
            group,
            _server,
        })
    }

    /// Serves until the peer ends by itself.
    pub(crate) async fn serve(self) -> Result {
        while !self.net.has_ended() {
            tokio::time::sleep(secs(1)).await;
        }
        Err("the peer has ended".into())
    }
}

/// Returns a client of the hosts `peer-0`, `peer-1` and so on.
pub(crate) fn client(host: &Host, token: &str) -> Client {
    let builder = Client::builder().addresses(host.urls("peer", 80));
    builder.token(token).build().unwrap()
}

/// Waits until `attempt` has a value.
pub(crate) async fn until<T>(mut attempt: impl AsyncFnMut() -> Option<T>) -> T {
    loop {
        match attempt().await {
            Some(value) => return value,
            None => tokio::time::sleep(millis(100)).await,
        }
    }
}

/// Returns the message of the first problem of this kind.
pub(crate) fn problem(group: &Group, kind: quorate::health::ProblemKind) -> Option<String> {
    let mut problems = group.problems().into_iter();
    Some(problems.find(|problem| problem.kind == kind)?.message)
}
