//! Every limit of the command, with the reason for its number.

use std::time::Duration;

use quorate::limits::{COMMAND, KEY_BYTES};

/// The most entries that a voter may lag and still count for `/readyz?spare=1`. This is the default
/// log retention: a voter that lags further may need a snapshot before it can help to commit.
pub(crate) const SPARE_LAG: u64 = 8_192;

/// Bytes of the command that writes a value, without its key and the value: which map it is for,
/// and how long they are.
pub(crate) const AROUND_VALUE: usize = 15;

/// Bytes of a key: the state's limit, less the 5 bytes that name the map.
pub(crate) const KEY: usize = KEY_BYTES - 5;

/// Bytes of a compare-and-set's body: a largest command's values in base64, and the JSON around.
pub(crate) const CAS_BODY: usize = COMMAND / 3 * 4 + (4 << 10);

/// Bytes of a transaction's JSON: a largest command in base64, and the fields of its operations.
pub(crate) const TXN_BODY: usize = 2 << 20;

/// Requests that wait for a lock at a time. The other half of the connections stays free for
/// renewals.
pub(crate) const LOCK_WAITS: usize = CONNECTIONS / 2;

/// Waiters that are listed per lock, which keeps a response below [`ANSWER`].
pub(crate) const LISTED_WAITERS: usize = 100;

/// How long one long poll of `lock` or `elect` lasts. A hanging peer is noticed after this time.
pub(crate) const LOCK_POLL: Duration = Duration::from_secs(5);

/// The shortest TTL of `lock` and `elect`: a renewal must fit several times.
pub(crate) const LOCK_TTL_LEAST: Duration = Duration::from_secs(1);

/// The shortest TTL of `lock` and `elect` that leaves time to replace a peer that hangs.
pub(crate) const LOCK_TTL_ADVISED: Duration = Duration::from_secs(2);

/// How long `--wait` may be exceeded for the peer's last answer, and again to leave the queue.
pub(crate) const LOCK_LAST_ANSWER: Duration = Duration::from_secs(1);

/// The time between two checks whether stopped processes have ended.
pub(crate) const PROCESS_CHECK: Duration = Duration::from_millis(20);

/// How long `quorate pub` waits at its end without any acknowledgement, if its policy is not to
/// wait for slow subscribers: several round trips of a bad link.
pub(crate) const SUBSCRIBER_STALL: Duration = Duration::from_secs(5);

/// The most time between SIGTERM and SIGKILL for a command that loses its lock.
pub(crate) const LOCK_GRACE: Duration = Duration::from_secs(5);

/// Bytes of changes that `quorate watch` holds back until their transaction is complete: more than
/// the largest transaction reports.
pub(crate) const WATCH_BATCH: usize = 64 << 20;

/// Bytes of a body that says a word or two.
pub(crate) const SMALL_BODY: usize = 4 << 10;

/// Bytes of a body that was refused for its size which are still read and dropped, so that a
/// client that sends before it listens gets its answer instead of a broken connection.
pub(crate) const DRAIN: usize = 16 << 20;

/// How long such a body is still read.
pub(crate) const DRAIN_TIME: Duration = Duration::from_secs(2);

/// How long the bytes of a body may take: a megabyte over a bad wireless link.
pub(crate) const BODY_TIME: Duration = Duration::from_secs(30);

/// How long the head of a request may take, or a connection may be idle.
pub(crate) const HEAD_TIME: Duration = Duration::from_secs(60);

/// How long a client may take nothing of what it is sent. Who watches is sent something more often,
/// and can go on from the last change that it saw.
pub(crate) const TAKE_TIME: Duration = Duration::from_secs(60);

/// Bytes of a request's head: a key of the largest size, percent-encoded, and the headers.
pub(crate) const HEAD_BYTES: usize = 64 << 10;

/// HTTP connections open at a time. Further ones are refused with 429.
pub(crate) const CONNECTIONS: usize = 1_024;

/// Connections over the limit that wait for their refusal. A newer one closes the oldest.
pub(crate) const REFUSALS: usize = 64;

/// File descriptors that HTTP clients leave for the log, checkpoints and the peer's own sockets.
pub(crate) const RESERVED_FILES: usize = 128;

/// Watchers at a time: each may have a queue of changes behind it.
pub(crate) const WATCHERS: usize = 256;

/// Silence on a watch after which a comment is sent: well below what proxies take for death.
pub(crate) const WATCH_ALIVE: Duration = Duration::from_secs(10);

/// How long a peer may be without a quorum before its watches end: longer than an election.
pub(crate) const WATCH_STALL: Duration = Duration::from_secs(5);

/// Bytes of encoded events that watchers share: several of the largest, with their values.
pub(crate) const SHARED_EVENT_BYTES: usize = 16 << 20;

/// Bytes that a watch or an export collects for one write to its socket.
pub(crate) const CHUNK_BYTES: usize = 64 << 10;

/// Keys in a page of a list, unless the request says otherwise.
pub(crate) const PAGE_ITEMS_DEFAULT: usize = 1_000;

/// Keys in a page at most: building it takes a few milliseconds.
pub(crate) const PAGE_ITEMS: usize = 10_000;

/// Bytes of JSON in a page. A single larger item makes a page of its own.
pub(crate) const PAGE_BYTES: usize = 1 << 20;

/// Exports at a time. Each keeps the values that are overwritten meanwhile in memory.
pub(crate) const EXPORTS: usize = 8;

/// How long `quorate export` waits for more data, or for the peer to measure the export.
pub(crate) const EXPORT_SILENCE: Duration = Duration::from_secs(60);

/// Bytes of one import request, and of one line of its input: the largest entry, with room.
pub(crate) const IMPORT_BODY: usize = 2 << 20;

/// Keys that `quorate import` sends in one request.
pub(crate) const IMPORT_ITEMS: usize = 2_000;

/// Bytes of JSON that `quorate import` sends in one request, unless one entry is larger: small
/// enough to commit within the default timeout on a slow link.
pub(crate) const IMPORT_BYTES: usize = 256 << 10;

/// How long an operation waits unless it is told otherwise.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(5);

/// The longest an operation may be told to wait.
pub(crate) const LONGEST_TIMEOUT: Duration = Duration::from_secs(600);

/// How long the client that a peer is itself may rest before it is replaced: well below the
/// quarter of an hour after which a group may forget it.
pub(crate) const OWN_CLIENT_IDLE: Duration = Duration::from_secs(300);

/// How long a peer waits for others that are choosing their directories: reading a log takes a part
/// of it.
pub(crate) const TURN: Duration = Duration::from_secs(5);

/// Between two looks whether they have.
pub(crate) const TURN_LOOK: Duration = Duration::from_millis(10);

/// How long an orderly stop may take in all.
pub(crate) const STOP_TIME: Duration = Duration::from_secs(2);

/// How long a client waits for a connection.
pub(crate) const CONNECT_TIME: Duration = Duration::from_secs(2);

/// How much longer than the operation itself a client waits for the answer: the help of
/// `--timeout-ms` says it.
pub(crate) const ANSWER_TIME: Duration = Duration::from_secs(3);

/// Bytes of an answer that a client takes: the largest value, in base64, with room.
pub(crate) const ANSWER: usize = 4 << 20;

/// Bytes of one event of a watch: the largest key and value in base64, with room.
pub(crate) const EVENT: usize = 4 << 20;

/// How long a watch that lost its peer looks for another.
pub(crate) const WATCH_RETRY: Duration = Duration::from_secs(30);

/// Bytes of a key file or a token file: more is another kind of file.
pub(crate) const SECRET_FILE: usize = 4 << 10;

/// Bytes of a configuration file: hundreds of tickets.
pub(crate) const CONFIG_FILE: usize = 256 << 10;

/// Bytes of a PEM file: several times a system's bundle of root certificates.
pub(crate) const PEM_FILE: usize = 4 << 20;

/// Between two reads of the certificate files, which are small. A renewal is rarely urgent.
pub(crate) const CERTIFICATE_POLL: Duration = Duration::from_secs(2);

/// How long a client may take for its TLS handshake, during which it holds a connection slot.
pub(crate) const HANDSHAKE_TIME: Duration = Duration::from_secs(10);

/// Addresses in a client's `--http`. The client asks all of them at once.
pub(crate) const ENDPOINTS: usize = 64;

/// Letters of a network's or a group's name.
pub(crate) const NAME: usize = 64;

/// Bytes of one streamed reply of `quorate serve`. A longer line is sent in parts.
pub(crate) const SERVED_LINE: usize = 64 << 10;

/// Bytes at the end of a failed command's stderr that its caller receives.
pub(crate) const SERVED_STDERR: usize = 2 << 10;

/// The time between SIGTERM and SIGKILL for the command of a cancelled call.
pub(crate) const SERVED_GRACE: Duration = Duration::from_secs(1);

/// How long `quorate call` looks for a handler before it says so.
pub(crate) const CALL_NOTICE: Duration = Duration::from_secs(2);

/// How long `quorate call --all` looks for more handlers after the first.
pub(crate) const CALL_SURVEY: Duration = Duration::from_secs(1);

/// Peers in the playground. The page has a colour for each.
pub(crate) const PLAYGROUND_PEERS: usize = 9;

/// Connections of `quorate bench`: fewer than one peer accepts, and than the usual limit on files.
pub(crate) const BENCH_CONNECTIONS: u64 = 1_000;

/// Keys, requests, and requests per second of `quorate bench`: more than any group can serve.
pub(crate) const BENCH_COUNT: u64 = 1_000_000_000;

/// The longest `--duration` of `quorate bench`, and the longest latency that it records.
pub(crate) const BENCH_DURATION: Duration = Duration::from_secs(24 * 3_600);
