//! An endpoint that is a member's key. Each of its HTTP connections is a QUIC stream.

use std::{
    fmt,
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
};

use quorate_api::{
    escape,
    failure::{Code, Failure},
};
use quorate_net::{PeerId, clients::Dialer, limits::DIAL_TIME};
use tokio::time::timeout;

use super::{Endpoint, Sender, start};

/// The `Host` of every request. Each peer accepts an IP address there.
const HOST: (Ipv4Addr, u16) = (Ipv4Addr::LOCALHOST, 0);

#[derive(Clone)]
pub(super) struct Member {
    dialer: Arc<Dialer>,
    peer: PeerId,
}

impl PartialEq for Member {
    fn eq(&self, other: &Self) -> bool {
        self.peer == other.peer
    }
}

/// A restored peer has a new key, and usually a new address. Its devices then only see silence.
pub(super) const RESTORED: &str = "; after a restore, a device needs a new connection string";

impl fmt::Display for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "key:{}", self.peer.short())
    }
}

impl Endpoint {
    pub(crate) fn by_key(dialer: &Arc<Dialer>, peer: PeerId, token: &str) -> Self {
        let dialer = Arc::clone(dialer);
        Self {
            host: HOST.0.to_string(),
            port: HOST.1,
            prefix: String::new(),
            token: Some(token.to_owned()),
            local_token: None,
            trust: None,
            pool: None,
            was_reached: Arc::default(),
            has_escaped_paths: Arc::default(),
            uploads: Arc::default(),
            connect_time: crate::limits::CONNECT_TIME,
            member: Some(Member { dialer, peer }),
        }
    }
}

impl Member {
    pub(super) async fn connect(&self) -> Result<(Sender, SocketAddr), Failure> {
        // Concurrent requests dial one after another, so each of them needs its own limit.
        let late = |_| {
            let seconds = DIAL_TIME.as_secs();
            Err(match self.dialer.is_connected(self.peer) {
                true => format!("all streams of the connection were in use for {seconds} s"),
                false => format!("no answer within {seconds} s{RESTORED}"),
            })
        };
        let opened = timeout(DIAL_TIME, self.dialer.open(self.peer)).await;
        let stream = opened.unwrap_or_else(late).map_err(|why| {
            Failure::new(
                Code::Failed,
                format!("cannot connect to {self}: {}", escape::inert(&why)),
                "check that a member runs, that this machine reaches it over UDP or a relay, and \
                 that at most 256 requests are open; if all members were replaced, ask for a new \
                 connection string",
            )
        })?;
        let sender = start(stream).await.map_err(|error| self.broken(&error))?;
        Ok((sender, HOST.into()))
    }

    pub(super) fn has_closed(&self) -> bool {
        self.dialer.close_reason(self.peer).is_some()
    }

    pub(super) fn broken(&self, error: &hyper::Error) -> Failure {
        let why = self.dialer.close_reason(self.peer);
        let why = escape::inert(&why.unwrap_or_else(|| error.to_string()));
        Failure::new(
            Code::Failed,
            format!("the connection to {self} was lost: {why}"),
            "retry; a write may or may not have been applied",
        )
    }
}
