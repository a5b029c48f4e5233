//! A server on loopback with as much of S3 as a backup needs. It keeps its objects in memory.

use std::{
    collections::BTreeMap,
    io::{self, BufRead, BufReader, Read, Write},
    net::TcpListener,
    sync::{Arc, Mutex, MutexGuard},
    thread::spawn,
    time::{Duration, Instant},
};

use percent_encoding::percent_decode_str;
use quorate_tests::pause;
use rustls::{ServerConfig, ServerConnection, StreamOwned};

/// Bytes that cross the link at a time.
const PACKET: usize = 4096;

/// The state of the server, which a test may change at any time.
#[derive(Default)]
pub(super) struct State {
    pub(super) objects: BTreeMap<String, Vec<u8>>,
    /// The head of each request.
    pub(super) requests: Vec<String>,
    /// Bytes per second of a link that all requests share.
    pub(super) rate: Option<u32>,
    /// Requests that start with one of these texts get its reply instead of their own.
    pub(super) overrides: Vec<(&'static str, Reply)>,
    /// Header lines that each reply gets.
    pub(super) headers: &'static str,
    link_free: Option<Instant>,
}

#[derive(Clone, Copy)]
pub(super) enum Reply {
    Fixed(u16, &'static str),
    /// Reads the request and never answers.
    Silence,
    /// Reads only the request's head.
    NeverReads,
    /// Sends a part of a reply.
    Fragment,
}

#[derive(Clone)]
pub(super) struct Mock {
    pub(super) port: u16,
    state: Arc<Mutex<State>>,
}

impl Mock {
    pub(super) fn start() -> Self {
        Self::with_tls(None)
    }

    pub(super) fn with_tls(tls: Option<Arc<ServerConfig>>) -> Self {
        let listener = listen();
        let (port, state) = (listener.local_addr().unwrap().port(), Arc::default());
        let mock = Self { port, state };
        let server = mock.clone();
        spawn(move || {
            for stream in listener.incoming().flatten() {
                let (server, tls) = (server.clone(), tls.clone());
                stream.set_nodelay(true).unwrap();
                spawn(
                    move || match tls.map(|it| ServerConnection::new(it).unwrap()) {
                        Some(tls) => server.serve(StreamOwned::new(tls, stream)),
                        None => server.serve(stream),
                    },
                );
            }
        });
        mock
    }

    pub(super) fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    /// Returns the heads of the requests that start with `start`, and forgets all requests.
    pub(super) fn take(&self, start: &str) -> Vec<String> {
        let mut requests = std::mem::take(&mut self.state().requests);
        requests.retain(|head| head.starts_with(start));
        requests
    }

    /// Blocks for the transfer time of `bytes`.
    fn carry(&self, bytes: usize) {
        let mut state = self.state();
        let Some(rate) = state.rate else { return };
        let start = state.link_free.max(Some(Instant::now())).unwrap();
        let end = start + Duration::from_secs(bytes as u64) / rate;
        state.link_free = Some(end);
        drop(state);
        pause(end.saturating_duration_since(Instant::now()));
    }

    fn serve(&self, stream: impl Read + Write) -> io::Result<()> {
        let mut stream = BufReader::new(stream);
        loop {
            let mut head = String::new();
            while !head.ends_with("\r\n\r\n") {
                if stream.read_line(&mut head)? == 0 {
                    return Ok(());
                }
            }
            self.state().requests.push(head.clone());
            let overrides = self.state().overrides.clone();
            let special = overrides.into_iter().find(|it| head.starts_with(it.0));
            let special = special.map(|it| it.1);
            if let Some(Reply::NeverReads) = special {
                pause(quorate_tests::PATIENCE);
            }
            let length = between(&head, "content-length: ", "\r").next();
            let mut body = vec![0; length.map_or(0, |it| it.parse().unwrap())];
            for packet in body.chunks_mut(PACKET) {
                stream.read_exact(packet)?;
                self.carry(packet.len());
            }
            let (status, body) = match special {
                None if has_unsigned_header(&head) => (403, b"HeadersNotSigned".into()),
                None => self.state().answer(&head, body),
                Some(Reply::Fixed(status, body)) => (status, body.into()),
                Some(Reply::Fragment) => (200, b"{".into()),
                Some(_) => return stream.read_to_end(&mut body).map(drop),
            };
            let length = body.len() + usize::from(matches!(special, Some(Reply::Fragment)));
            let (out, headers) = (stream.get_mut(), self.state().headers);
            let reply = format!(
                "HTTP/1.1 {status} X\r\ncontent-length: {length}\r\netag: \"1\"\r\n\
                 last-modified: Thu, 01 Jan 1970 00:00:00 GMT\r\n{headers}\r\n"
            );
            out.write_all(reply.as_bytes())?;
            for packet in body.chunks(PACKET).filter(|_| !head.starts_with("HEAD")) {
                self.carry(packet.len());
                out.write_all(packet)?;
            }
            out.flush()?;
        }
    }
}

impl State {
    fn answer(&mut self, head: &str, body: Vec<u8>) -> (u16, Vec<u8>) {
        let (method, rest) = head.split_once(' ').unwrap();
        let target = percent_decode_str(rest.split(' ').next().unwrap()).decode_utf8_lossy();
        let key = target.trim_start_matches("/bucket/").to_owned();
        match method {
            "PUT" if head.contains("if-none-match") && self.objects.contains_key(&key) => {
                (412, Vec::new())
            }
            "PUT" => {
                self.objects.insert(key, body);
                (200, Vec::new())
            }
            "POST" => {
                let (body, mut rows) = (String::from_utf8(body).unwrap(), String::new());
                for key in between(&body, "<Key>", "<") {
                    self.objects.remove(key);
                    rows += &format!("<Deleted><Key>{key}</Key></Deleted>");
                }
                (200, format!("<DeleteResult>{rows}</DeleteResult>").into())
            }
            _ if target.contains("list-type") => (200, self.list(&target).into()),
            _ => (self.objects.get(&key)).map_or((404, Vec::new()), |it| (200, it.clone())),
        }
    }

    fn list(&self, query: &str) -> String {
        let value = |name| between(query, name, "&").next().unwrap_or_default();
        let (prefix, after, mut rows) = (value("prefix="), value("start-after="), String::new());
        for (key, body) in &self.objects {
            if key.starts_with(prefix) && key.as_str() > after {
                rows += &format!(
                    "<Contents><Key>{key}</Key><Size>{}</Size>\
                     <LastModified>1970-01-01T00:00:00Z</LastModified></Contents>",
                    body.len()
                );
            }
        }
        format!("<ListBucketResult>{rows}</ListBucketResult>")
    }
}

/// Amazon S3 refuses a signed request whose signature does not cover these headers.
fn has_unsigned_header(head: &str) -> bool {
    let Some(signed) = between(head, "SignedHeaders=", ",").next() else {
        return false;
    };
    let names = head.lines().filter_map(|line| line.split(':').next());
    let mut names = names.filter(|it| *it == "content-md5" || it.starts_with("x-amz-"));
    names.any(|name| !signed.split(';').any(|it| it == name))
}

fn between<'a>(text: &'a str, start: &'a str, end: &'a str) -> impl Iterator<Item = &'a str> {
    let rests = text.split(start).skip(1);
    rests.filter_map(move |rest| rest.split(end).next())
}

/// Listens with a small receive buffer, so that an upload waits at the sender as on a slow link.
fn listen() -> TcpListener {
    let listen = || {
        tokio::runtime::Runtime::new()?.block_on(async {
            let socket = tokio::net::TcpSocket::new_v4()?;
            socket.set_recv_buffer_size(2 * PACKET as u32)?;
            socket.bind(([127, 0, 0, 1], 0).into())?;
            socket.listen(128)?.into_std()
        })
    };
    // The caller may be in a runtime of its own.
    let listener = spawn(listen).join().unwrap().unwrap();
    listener.set_nonblocking(false).unwrap();
    listener
}
