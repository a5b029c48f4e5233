//! An HTTP server whose responses a test chooses, or forwards from a peer.

use std::{
    io::{BufRead as _, BufReader, Read as _, Write as _},
    net::{SocketAddr, TcpListener, TcpStream},
    sync::{Arc, Mutex},
    thread,
};

use quorate_tests::Request;
use serde_json::{Value, json};

/// A request that the server has received.
#[derive(Clone, Debug)]
pub(super) struct Seen {
    method: &'static str,
    pub(super) path: String,
    pub(super) key: Option<String>,
    pub(super) nonce: Option<String>,
    content_type: Option<String>,
    body: Vec<u8>,
}

/// A status and a body. `None` closes the connection without a response.
pub(super) type Reply = Option<(u16, Value)>;

pub(super) struct Mock {
    pub(super) http: SocketAddr,
    seen: Arc<Mutex<Vec<Seen>>>,
}

pub(super) fn error(status: u16, name: &str) -> Reply {
    let body = json!({"error": name, "message": name, "hint": "none"});
    Some((status, body))
}

impl Mock {
    pub(super) fn start(reply: impl FnMut(&Seen) -> Reply + Send + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let http = listener.local_addr().unwrap();
        let seen = Arc::<Mutex<Vec<Seen>>>::default();
        let (all, mut reply) = (Arc::clone(&seen), reply);
        thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let Some(request) = read(&stream) else {
                    continue;
                };
                all.lock().unwrap().push(request.clone());
                if let Some((status, body)) = reply(&request) {
                    let cursor = body["cursor"].as_str().unwrap_or("none").to_owned();
                    let seconds = body["retry_after"].as_u64();
                    let retry = seconds.map_or(String::new(), |seconds| {
                        format!("retry-after: {seconds}\r\n")
                    });
                    let body = body.to_string();
                    let head = format!(
                        "HTTP/1.1 {status} X\r\nconnection: close\r\nquorate-cursor: {cursor}\r\n\
                         {retry}content-length: {}\r\n\r\n",
                        body.len()
                    );
                    (stream.write_all((head + &body).as_bytes())).unwrap_or_default();
                }
            }
        });
        Self { http, seen }
    }

    pub(super) fn seen(&self) -> Vec<Seen> {
        self.seen.lock().unwrap().clone()
    }

    /// Returns the method, the route and the idempotency key of each request.
    pub(super) fn lines(&self) -> Vec<String> {
        let line = |it: &Seen| {
            let (route, key) = (it.path.split('?').next().unwrap(), it.key.as_deref());
            let line = format!("{} {route} {}", it.method, key.unwrap_or_default());
            line.trim_end().to_owned()
        };
        self.seen().iter().map(line).collect()
    }
}

impl Seen {
    pub(super) fn is(&self, method: &str, route: &str) -> bool {
        self.method == method && self.path.split('?').next() == Some(route)
    }

    /// Sends the request to `path` of a peer.
    pub(super) fn forward(&self, path: &str, peer: SocketAddr) -> Reply {
        let mut request = Request::new(self.method, path).body(self.body.clone());
        for (name, value) in [
            ("Quorate-Request", &self.key),
            ("Quorate-Nonce", &self.nonce),
            ("Content-Type", &self.content_type),
        ] {
            if let Some(value) = value {
                request = request.header(name, value);
            }
        }
        let response = request.send(peer)?;
        Some((response.status, response.json()))
    }
}

fn read(stream: &TcpStream) -> Option<Seen> {
    let mut reader = BufReader::new(stream);
    let lines = reader.by_ref().lines().map_while(Result::ok);
    let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
    let header = |name: &str| head.iter().find_map(|line| line.strip_prefix(name));
    let mut body = vec![0; header("content-length: ").map_or(0, |it| it.parse().unwrap())];
    reader.read_exact(&mut body).ok()?;
    let mut words = head.first()?.split(' ');
    let (method, methods) = (words.next()?, ["GET", "PUT", "POST", "DELETE"]);
    Some(Seen {
        method: methods.into_iter().find(|it| *it == method)?,
        path: words.next()?.to_owned(),
        key: header("quorate-request: ").map(str::to_owned),
        nonce: header("quorate-nonce: ").map(str::to_owned),
        content_type: header("content-type: ").map(str::to_owned),
        body,
    })
}
