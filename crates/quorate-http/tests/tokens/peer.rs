//! A served peer, and a client that sends one request per connection.

use std::{net::SocketAddr, time::Duration};

use axum::http::{self, HeaderMap};
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::{body::Incoming, client::conn::http1};
use hyper_util::rt::TokioIo;
use quorate::{
    access::{AccessError, Grant},
    testing::{Cluster, ClusterPeer},
};
use quorate_http::{Builder, Server};
use serde_json::Value;
use tokio::{
    net::TcpStream,
    time::{MissedTickBehavior, interval, timeout},
};

pub(crate) const ADMIN: &str = "the-administrators-token";

const PATIENCE: Duration = Duration::from_secs(90);

pub(crate) struct Peer {
    pub(crate) handles: ClusterPeer,
    pub(crate) address: SocketAddr,
    pub(crate) server: Server,
}

/// Starts a group of one, whose server has the token [`ADMIN`].
pub(crate) async fn alone() -> (Cluster, Peer) {
    let cluster = Cluster::memory(1).await.unwrap();
    let peer = Peer::serve(&cluster, 0, Server::builder().token(ADMIN)).await;
    (cluster, peer)
}

impl Peer {
    pub(crate) async fn serve(cluster: &Cluster, number: usize, builder: Builder) -> Self {
        let (handles, listener) = (cluster.peer(number).clone(), builder.bind().await.unwrap());
        handles
            .group
            .access()
            .admit([7; 32], |_, _| async { false });
        Self {
            address: listener.local_addr(),
            server: listener.serve(&handles.net, &handles.group),
            handles,
        }
    }

    pub(crate) fn client(&self, token: Option<&str>) -> Client {
        let (address, token) = (self.address, token.map(str::to_owned));
        Client { address, token }
    }

    /// Creates a token, and returns a client that has it.
    pub(crate) async fn token(&self, name: &str, grants: Vec<Grant>) -> Client {
        let access = self.handles.group.access();
        // The group's first change needs this peer's links to all members.
        let created =
            eventually(
                async || match access.create_token(name, grants.clone(), None).await {
                    Err(AccessError::Unreachable { .. }) => None,
                    created => Some(created.unwrap()),
                },
            );
        let created = created.await;
        self.client(Some(&created.text))
    }

    pub(crate) async fn revoke(&self, name: &str) {
        let access = self.handles.group.access();
        access.revoke_token(name).await.unwrap();
    }
}

pub(crate) fn read(collection: &str, prefix: &str) -> Grant {
    let (collection, prefix) = (collection.to_owned(), prefix.into());
    Grant::Read { collection, prefix }
}

pub(crate) fn write(collection: &str, prefix: &str) -> Grant {
    let (collection, prefix) = (collection.to_owned(), prefix.into());
    Grant::Write { collection, prefix }
}

pub(crate) fn lock(prefix: &str) -> Grant {
    let prefix = prefix.to_owned();
    Grant::Lock { prefix }
}

#[derive(Clone, Debug)]
pub(crate) struct Client {
    pub(crate) address: SocketAddr,
    pub(crate) token: Option<String>,
}

/// A response whose body is read on demand.
#[derive(Debug)]
pub(crate) struct Reply {
    pub(crate) status: u16,
    pub(crate) headers: HeaderMap,
    /// The body so far.
    pub(crate) text: String,
    /// Whether the body has ended without its proper end.
    pub(crate) is_broken: bool,
    body: Incoming,
}

impl Client {
    /// Sends `line`, which is a method and a path, and returns the head of the response.
    pub(crate) async fn open(&self, line: &str, headers: &[(&str, &str)], body: &str) -> Reply {
        let (method, path) = line.split_once(' ').unwrap();
        let kind = match path.contains("/import") {
            true => "application/x-ndjson",
            false => "application/json",
        };
        let bearer = self.token.as_ref().map(|token| format!("Bearer {token}"));
        let bearer = bearer.as_deref().map(|it| ("authorization", it));
        let mut request = http::Request::builder().method(method).uri(path);
        for (name, value) in headers.iter().copied().chain(bearer) {
            request = request.header(name, value);
        }
        if !headers.iter().any(|(name, _)| *name == "host") {
            request = request.header("host", "localhost");
        }
        let request = request.header("content-type", kind);
        let request = request.body(Full::new(Bytes::from(body.to_owned())));
        let stream = TcpStream::connect(self.address).await.unwrap();
        let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.unwrap();
        tokio::spawn(connection);
        let response = timeout(PATIENCE, sender.send_request(request.unwrap())).await;
        let (head, body) = response.unwrap().unwrap().into_parts();
        Reply {
            status: head.status.as_u16(),
            headers: head.headers,
            text: String::new(),
            is_broken: false,
            body,
        }
    }

    /// As [`Self::open`], but also reads the body unless it is a watch.
    pub(crate) async fn send(&self, line: &str, headers: &[(&str, &str)], body: &str) -> Reply {
        let mut reply = self.open(line, headers, body).await;
        if reply.headers["content-type"] != "text/event-stream" {
            reply.finish().await;
        }
        reply
    }

    pub(crate) async fn ask(&self, line: &str, body: &str) -> Reply {
        self.send(line, &[], body).await
    }

    /// Sends a request that must succeed, and returns its JSON.
    pub(crate) async fn ok(&self, line: &str, body: &str) -> Value {
        let reply = self.ask(line, body).await;
        assert_eq!(reply.status, 200, "{line}: {}", reply.text);
        reply.json()
    }

    /// Repeats a request until it gets `status`.
    pub(crate) async fn until(&self, line: &str, status: u16) -> Reply {
        eventually(async || Some(self.ask(line, "").await).filter(|it| it.status == status)).await
    }
}

impl Reply {
    /// Reads more of the body. Returns false at its end.
    async fn more(&mut self) -> bool {
        let frame = timeout(PATIENCE, self.body.frame()).await.unwrap();
        self.is_broken |= matches!(frame, Some(Err(_)));
        let Some(Ok(frame)) = frame else { return false };
        self.text += &String::from_utf8_lossy(frame.data_ref().unwrap());
        true
    }

    pub(crate) async fn finish(&mut self) -> &str {
        while self.more().await {}
        &self.text
    }

    pub(crate) async fn read_until(&mut self, text: &str) {
        while !self.text.contains(text) {
            assert!(self.more().await, "no {text}: {}", self.text);
        }
    }

    pub(crate) fn json(&self) -> Value {
        serde_json::from_str(&self.text).unwrap()
    }

    /// Checks the status and the code of an error, and returns its message.
    #[track_caller]
    pub(crate) fn refused(&self, status: u16, error: &str) -> String {
        assert_eq!(self.status, status, "{}", self.text);
        assert_eq!(self.json()["error"], error, "{}", self.text);
        text(&self.json()["message"])
    }
}

#[track_caller]
pub(crate) fn text(value: &Value) -> String {
    value.as_str().unwrap().to_owned()
}

/// Waits until `probe` returns something.
pub(crate) async fn eventually<T>(mut probe: impl AsyncFnMut() -> Option<T>) -> T {
    let mut ticks = interval(Duration::from_millis(50));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let probing = async {
        loop {
            ticks.tick().await;
            if let Some(found) = probe().await {
                return found;
            }
        }
    };
    timeout(PATIENCE, probing).await.unwrap()
}
