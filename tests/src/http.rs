//! A minimal HTTP client that can send malformed requests, and returns responses unchanged.

use std::{
    io::{BufRead, BufReader, Read, Write},
    net::{SocketAddr, TcpStream},
    time::Duration,
};

use serde_json::Value;

use super::PATIENCE;

#[derive(Clone, Debug)]
pub struct Request {
    method: &'static str,
    path: String,
    headers: Vec<(String, String)>,
    body: Vec<u8>,
    says_length: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Response {
    pub status: u16,
    headers: Vec<(String, String)>,
    pub body: Vec<u8>,
}

/// A streaming response, read line by line.
#[derive(Debug)]
pub struct Stream {
    pub status: u16,
    headers: Vec<(String, String)>,
    reader: BufReader<TcpStream>,
    /// The unread bytes of the current chunk.
    left: usize,
}

/// A server-sent event.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Event {
    pub id: Option<String>,
    pub kind: String,
    pub data: Option<Value>,
}

impl Request {
    pub fn new(method: &'static str, path: impl Into<String>) -> Self {
        Self {
            method,
            path: path.into(),
            headers: Vec::new(),
            body: Vec::new(),
            says_length: true,
        }
    }

    pub fn get(path: impl Into<String>) -> Self {
        Self::new("GET", path)
    }

    pub fn put(path: impl Into<String>, body: impl Into<Vec<u8>>) -> Self {
        Self::new("PUT", path).body(body)
    }

    pub fn delete(path: impl Into<String>) -> Self {
        Self::new("DELETE", path)
    }

    pub fn post(path: impl Into<String>, body: &Value) -> Self {
        Self::new("POST", path)
            .header("Content-Type", "application/json")
            .body(body.to_string())
    }

    pub fn body(mut self, body: impl Into<Vec<u8>>) -> Self {
        self.body = body.into();
        self
    }

    /// Omits the `Content-Length` header.
    pub fn without_length(mut self) -> Self {
        self.says_length = false;
        self
    }

    pub fn header(mut self, name: &str, value: &str) -> Self {
        self.headers.push((name.to_owned(), value.to_owned()));
        self
    }

    /// Sends the request and reads the whole response. Returns `None` if there is no response.
    pub fn send(&self, to: SocketAddr) -> Option<Response> {
        let stream = self.open(to)?;
        let mut response = Response {
            status: stream.status,
            headers: stream.headers,
            body: Vec::new(),
        };
        let mut reader = stream.reader;
        match response
            .header("content-length")
            .map(|length| length.parse().unwrap())
        {
            Some(length) => {
                response.body.resize(length, 0);
                reader.read_exact(&mut response.body).ok()?;
            }
            None => {
                reader.read_to_end(&mut response.body).ok()?;
            }
        }
        Some(response)
    }

    /// Sends the request and reads the response's head. Returns `None` if there is no response.
    pub fn open(&self, to: SocketAddr) -> Option<Stream> {
        let mut socket = TcpStream::connect_timeout(&to, Duration::from_secs(5)).ok()?;
        socket.set_read_timeout(Some(PATIENCE)).unwrap();
        let mut head = format!(
            "{} {} HTTP/1.1\r\nConnection: close\r\n",
            self.method, self.path
        );
        let own = |name: &str| self.headers.iter().any(|(known, _)| known == name);
        if !own("Host") {
            head += &format!("Host: {to}\r\n");
        }
        if self.says_length && !own("Content-Length") {
            head += &format!("Content-Length: {}\r\n", self.body.len());
        }
        for (name, value) in &self.headers {
            head += &format!("{name}: {value}\r\n");
        }
        head += "\r\n";
        socket.write_all(head.as_bytes()).ok()?;
        // A server that refuses the request may not read the whole body.
        socket.write_all(&self.body).unwrap_or_default();
        let mut reader = BufReader::new(socket);
        let first = line(&mut reader)?;
        let status = first.split(' ').nth(1)?.parse().ok()?;
        let mut headers = Vec::new();
        loop {
            let line = line(&mut reader)?;
            let Some((name, value)) = line.split_once(':') else {
                break;
            };
            headers.push((name.to_ascii_lowercase(), value.trim().to_owned()));
        }
        Some(Stream {
            status,
            headers,
            reader,
            left: 0,
        })
    }
}

impl Response {
    pub fn header(&self, name: &str) -> Option<&str> {
        find(&self.headers, name)
    }

    /// Returns the response's position in the log.
    #[track_caller]
    pub fn cursor(&self) -> &str {
        self.header("quorate-cursor")
            .unwrap_or_else(|| panic!("no cursor: {self:?}"))
    }

    #[track_caller]
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }

    /// Checks the status and the standard error format, and returns the error's kind.
    #[track_caller]
    pub fn error(&self, status: u16) -> String {
        assert_eq!(
            self.status,
            status,
            "{}",
            String::from_utf8_lossy(&self.body)
        );
        assert_eq!(self.header("content-type"), Some("application/json"));
        let body = self.json();
        let fields: Vec<&String> = body.as_object().unwrap().keys().collect();
        assert_eq!(fields, ["error", "hint", "message"]);
        for field in ["error", "hint", "message"] {
            assert_ne!(body[field].as_str().unwrap(), "");
        }
        body["error"].as_str().unwrap().to_owned()
    }
}

impl Stream {
    pub fn header(&self, name: &str) -> Option<&str> {
        find(&self.headers, name)
    }

    /// Waits for the next event, and skips comments. Returns `None` at the end of the stream.
    pub fn event(&mut self) -> Option<Event> {
        let mut event = Event::default();
        loop {
            let line = self.line()?;
            if line.is_empty() {
                if event != Event::default() {
                    return Some(event);
                }
                continue;
            }
            let (name, value) = line.split_once(": ").unwrap();
            match name {
                "id" => event.id = Some(value.to_owned()),
                "event" => event.kind = value.to_owned(),
                "data" => event.data = Some(serde_json::from_str(value).unwrap()),
                other => assert_eq!(other, "", "a field that was not promised"),
            }
        }
    }

    /// Waits for the next event that carries more than a cursor.
    pub fn change(&mut self) -> Option<Event> {
        loop {
            let event = self.event()?;
            if event.kind != "position" {
                return Some(event);
            }
        }
    }

    /// Shuts down the sending side, as `nc` does at the end of its input.
    pub fn stop_sending(&self) {
        let socket = self.reader.get_ref();
        socket.shutdown(std::net::Shutdown::Write).unwrap();
    }

    /// Reads a line, which may span chunks.
    pub fn line(&mut self) -> Option<String> {
        let mut bytes = Vec::new();
        loop {
            if self.left == 0 {
                self.left = self.next_piece()?;
            }
            let mut byte = [0];
            self.reader.read_exact(&mut byte).ok()?;
            self.left -= 1;
            if self.left == 0 {
                line(&mut self.reader)?;
            }
            match byte[0] {
                b'\n' => return Some(String::from_utf8(bytes).unwrap()),
                byte => bytes.push(byte),
            }
        }
    }

    /// Reads the size of the next chunk. Returns `None` after the last chunk.
    fn next_piece(&mut self) -> Option<usize> {
        let size = usize::from_str_radix(&line(&mut self.reader)?, 16).ok()?;
        (size > 0).then_some(size)
    }
}

fn find<'a>(headers: &'a [(String, String)], name: &str) -> Option<&'a str> {
    let found = headers.iter().find(|(known, _)| known == name);
    found.map(|(_, value)| value.as_str())
}

fn line(reader: &mut impl BufRead) -> Option<String> {
    let mut line = String::new();
    let read = reader.read_line(&mut line).ok()?;
    (read > 0).then(|| line.trim_end_matches(['\r', '\n']).to_owned())
}
