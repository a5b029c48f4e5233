//! One client of the mix: it sends random requests, and leaves some of them stalled.

use std::{
    collections::{BTreeMap, VecDeque},
    io::Write as _,
    net::{SocketAddr, TcpStream},
    time::Duration,
};

use quorate_tests::{Dice, Request, pause};
use serde_json::json;

pub(super) const LARGE: usize = 600_000;

/// The reads, which a client either completes or leaves unread.
const READS: [&str; 24] = [
    "/v1/kv?limit=25",
    "/v1/kv?limit=1&keys_only=true",
    "/v1/kv",
    "/v1/kv?limit=10000&metadata=true",
    "/v1/kv/large",
    "/v1/kv/large?consistency=last_known",
    "/v1/collections/map/kv/list",
    "/v1/collections/map/kv/get?key=large",
    "/v1/collections/queue/jobs/list",
    "/v1/collections",
    "/v1/status",
    "/v1/leases",
    "/v1/locks",
    "/v1/elections",
    "/v1/members",
    "/v1/peers",
    "/v1/devices",
    "/v1/digest",
    "/v1/checkpoints",
    "/v1/checkpoint_status",
    "/v1/catch-up",
    "/v1/access/self",
    "/v1/openapi.json",
    "/readyz",
];

/// The streams and long polls, which no client reads.
const STREAMS: [&str; 6] = [
    "/v1/export",
    "/v1/collections/export",
    "/v1/watch?prefix=key1",
    "/v1/watch?prefix=large",
    "/v1/collections/map/kv/watch",
    "/v1/collections/queue/empty/available?wait=30s",
];

/// The state that the clients overwrite.
#[derive(Clone, Copy)]
pub(super) struct Data {
    pub(super) keys: usize,
    pub(super) value_bytes: usize,
}

impl Data {
    /// Returns the keys of a large import.
    pub(super) fn batch(self) -> usize {
        LARGE / (self.value_bytes + 100)
    }

    pub(super) fn import(self, keys: impl Iterator<Item = usize>, letter: &str) -> Request {
        let value = letter.repeat(self.value_bytes / 3 * 4);
        let lines = keys.map(|key| format!("{{\"key\":\"key{key}\",\"value\":\"{value}\"}}\n"));
        Request::new("POST", "/v1/import")
            .header("Content-Type", "application/x-ndjson")
            .body(String::from_iter(lines))
    }
}

pub(super) struct Client {
    dice: Dice,
    to: SocketAddr,
    data: Data,
    stalled: VecDeque<TcpStream>,
    max_stalled: usize,
    /// Recent positions, from which watches resume.
    positions: VecDeque<String>,
    /// The number of responses by status. 0 stands for a closed connection.
    pub(super) statuses: BTreeMap<u16, usize>,
}

impl Client {
    pub(super) fn new(dice: Dice, to: SocketAddr, data: Data, max_stalled: usize) -> Self {
        Self {
            dice,
            to,
            data,
            stalled: VecDeque::new(),
            max_stalled,
            positions: VecDeque::new(),
            statuses: BTreeMap::new(),
        }
    }

    /// Takes one random step. Stalled requests use up the share of bodies and so hold the writers
    /// back, which is why a mix also needs periods in which only streams stall.
    pub(super) fn step(&mut self, stalls_bodies: bool) {
        if !stalls_bodies {
            self.stalled.truncate(1);
        }
        let request = match self.dice.below(10) {
            0..=4 => self.write(),
            5..=7 => Request::get(READS[self.dice.below(READS.len())]),
            _ if stalls_bodies => return (0..self.max_stalled / 4).for_each(|_| self.stall(8)),
            _ => return self.stall(4),
        };
        let response = request.send(self.to);
        let status = response.as_ref().map_or(0, |response| response.status);
        *self.statuses.entry(status).or_default() += 1;
        // An overloaded peer may refuse a request, let it time out, or close its connection.
        let Some(response) = response.filter(|_| status != 429) else {
            return pause(Duration::from_millis(100));
        };
        let is_expected = matches!(status, 200..=202 | 409 | 503 | 504 | 507);
        assert!(
            is_expected,
            "{status}: {}",
            String::from_utf8_lossy(&response.body)
        );
        if let Some(position) = response.header("quorate-cursor") {
            self.positions.push_front(position.to_owned());
            self.positions.truncate(32);
        }
    }

    fn write(&mut self) -> Request {
        let (dice, data) = (&mut self.dice, self.data);
        let letter = ["A", "B", "C"][dice.below(3)];
        let large = || letter.repeat(LARGE);
        match dice.below(40) {
            0 if dice.below(4) == 0 => Request::new("POST", "/v1/checkpoint"),
            1..=4 => Request::put("/v1/kv/large", large()),
            5..=6 => Request::post("/v1/txn", &json!({"then": [{"op": "get", "key": "large"}]})),
            7 => Request::post(
                "/v1/kv/large/cas",
                &json!({"expect": null, "value": large()}),
            ),
            8 => Request::post(
                "/v1/collections/queue/jobs/push",
                &json!({"value": large()}),
            ),
            9 => Request::post("/v1/collections/queue/jobs/claim", &json!({"ttl": "1s"})),
            10 => Request::post("/v1/collections/queue/jobs/clear", &json!({})),
            11 => {
                // Short JSON elements take the most memory when they are parsed.
                let set = json!({"kind": "cell", "name": "cell", "op": "set", "value": "LIST"});
                let list = format!("[{}0]", "0,".repeat(LARGE / 2));
                let body = json!({"then": [set]})
                    .to_string()
                    .replace("\"LIST\"", &list);
                Request::post("/v1/collections/transaction", &json!({})).body(body)
            }
            12 => Request::new("POST", "/v1/leases?ttl=2s"),
            13 => Request::new("POST", "/v1/clients"),
            14..=25 => data.import((0..data.batch() / 2).map(|_| dice.below(data.keys)), letter),
            _ => data.import([dice.below(data.keys)].into_iter(), letter),
        }
    }

    /// Begins one of the first `kinds` of request, and neither finishes it nor reads its response.
    fn stall(&mut self, kinds: usize) {
        let (dice, to) = (&mut self.dice, self.to);
        let get = |path: &str| format!("GET {path} HTTP/1.1\r\nHost: {to}\r\n\r\n");
        let text = match (dice.below(kinds), self.positions.get(dice.below(32))) {
            (0, Some(position)) => get(&format!("/v1/watch?prefix=key2&from={position}")),
            (0..=3, _) => get(STREAMS[dice.below(STREAMS.len())]),
            (4, _) => format!(
                "PUT /v1/kv/large HTTP/1.1\r\nHost: {to}\r\nContent-Length: {LARGE}\r\n\r\n{}",
                "x".repeat(60_000)
            ),
            // The socket's buffers would take a single response.
            _ => get(READS[dice.below(READS.len())]).repeat(4),
        };
        self.stalled.truncate(self.max_stalled - 1);
        let mut socket = TcpStream::connect(to).unwrap();
        if socket.write_all(text.as_bytes()).is_ok() {
            self.stalled.push_front(socket);
        }
    }
}
