//! Every limit of the server, with the reason for its number.

use std::time::Duration;

use quorate_api::limits::{COMMAND, KEY_BYTES, MAX_TTL};

// Clients do not depend on the peer, so `quorate-api` repeats these limits.
const _: () = assert!(COMMAND == quorate::limits::COMMAND);
const _: () = assert!(KEY_BYTES == quorate::limits::KEY_BYTES);
const _: () = assert!(MAX_TTL.as_millis() == quorate::limits::MAX_TTL.as_millis());

/// How long a probe waits for a program that is about to serve. Probes give up after a second.
pub(crate) const STARTUP_PROBE_WAIT: Duration = Duration::from_millis(500);

/// How much longer a request for the status waits while the peer has not even opened its group.
pub(crate) const STARTUP_STATUS_WAIT: Duration = Duration::from_secs(3);

/// How long a server that stops waits for the responses in flight.
pub(crate) const SHUTDOWN_TIME: Duration = Duration::from_secs(1);

/// The most entries that a voter may lag and still count for `/readyz?spare=1`. This is the default
/// log retention: a voter that lags further may need a snapshot before it can help to commit.
pub(crate) const SPARE_LAG: u64 = 8_192;

/// Values that the probe of one exposed type builds. A type with 300 fields needs about half.
pub(crate) const PROBE_STEPS: usize = 200_000;

/// How deep the probe of a type nests, which bounds its stack. A struct takes two levels.
pub(crate) const PROBE_DEPTH: usize = 64;

/// Bytes at the start of the executable that identify it. Only debug information lies further on.
pub(crate) const EXECUTABLE_BYTES: u64 = 128 << 20;

/// Bytes of a compare-and-swap body: the largest command in base64, plus the JSON around it.
pub(crate) const CAS_BODY: usize = COMMAND / 3 * 4 + (4 << 10);

/// Requests that wait for a lock or a job at a time, apart from the reserve for other tokens. More
/// could leave a small server no connections for renewals.
pub(crate) const LONG_POLLS: usize = FEW_CONNECTIONS / 2;

/// Waiters that are listed per lock, which keeps a response below a client's limit.
pub(crate) const LISTED_WAITERS: usize = 100;

/// Bytes of a refused body that are still read and discarded. A client that sends its whole request
/// before it reads then gets the response instead of a broken connection.
pub(crate) const DRAIN: usize = 16 << 20;

/// How far a refused body may fall behind the least rate while the server discards it.
pub(crate) const DRAIN_TIME: Duration = Duration::from_secs(2);

/// How long a body may be silent.
pub(crate) const BODY_TIME: Duration = Duration::from_secs(30);

/// How long the head of a request may take, or a connection may be idle.
pub(crate) const HEAD_TIME: Duration = Duration::from_secs(60);

/// How long a write to a client may block. A watch sends more often than this, and a disconnected
/// watcher can resume from the last change that it saw.
pub(crate) const TAKE_TIME: Duration = Duration::from_secs(60);

/// Bytes of a request's head: a key of the largest size, percent-encoded, and the headers.
pub(crate) const HEAD_BYTES: usize = 64 << 10;

/// Bytes of one read from a socket. hyper doubles a connection's buffer whenever a read fills it,
/// so this keeps the buffer of a stalled upload at 16 KiB.
pub(crate) const READ_BYTES: usize = 15 << 10;

/// HTTP connections open at a time, by default. Further ones are refused with 429. Five eighths of
/// them, which is 10,000, may be watches.
pub(crate) const CONNECTIONS: usize = 16_000;

/// The lowest default that a small memory leads to.
pub(crate) const FEW_CONNECTIONS: usize = 1_024;

/// The memory that a connection is assumed to take. Connections get an eighth of the memory.
pub(crate) const CONNECTION_BYTES: u64 = 32 << 10;

/// Connections that the kernel queues until they are accepted: the clients of a dead peer arrive at
/// once. The kernel may have a lower limit.
pub(crate) const LISTEN_BACKLOG: u32 = 16_384;

/// Connections in the runtime's run queue, per worker thread: enough for their writes to share an
/// fsync, and few enough that the driver waits for milliseconds.
pub(crate) const RUNNABLE_CONNECTIONS: usize = 128;

/// The time that the connections in that queue may need together. Small requests stay below it.
pub(crate) const RUN_QUEUE_TIME: Duration = Duration::from_millis(8);

/// TLS handshakes in that queue. With an RSA key, each takes a millisecond or more.
pub(crate) const RUNNABLE_HANDSHAKES: usize = 4;

/// Bytes of a request's body from which it counts as large.
pub(crate) const LARGE_BODY: u64 = 16 << 10;

/// Bytes of a response from which it counts as large. A socket's buffer takes a smaller one.
pub(crate) const LARGE_RESPONSE: usize = 64 << 10;

/// Bytes of JSON above which a conversion leaves the runtime. At worst, they take about 50 ms.
pub(crate) const LARGE_JSON: usize = LARGE_RESPONSE;

/// The memory that a server assumes if it cannot find out. It leaves room for 1,024 pages.
pub(crate) const ASSUMED_MEMORY: u64 = 8 << 30;

/// The least budget for bodies: more than the largest request or response needs.
pub(crate) const LEAST_BUDGET: usize = 16 << 20;

/// How long a request waits for that budget: well within a client's default timeout.
pub(crate) const BUDGET_WAIT: Duration = Duration::from_secs(1);

/// The interval at which such a request checks whether the memory is still under pressure.
pub(crate) const BUDGET_POLL: Duration = Duration::from_millis(20);

/// Bytes of encrypted records that a TLS connection buffers: one record.
pub(crate) const TLS_BUFFER: usize = 16 << 10;

/// Authenticated streams of all clients that dial by key. Further ones are refused with 429.
pub(crate) const KEY_STREAMS: usize = 2_048;

/// The interval at which a connection by key is closed unless it has shown a token that is still
/// valid. An unknown token may wait 5 s for a read barrier.
pub(crate) const TOKEN_TIME: Duration = Duration::from_secs(10);

/// Connections over the limit that wait for their refusal. A newer one closes the oldest.
pub(crate) const REFUSALS: usize = 64;

/// File descriptors that HTTP clients leave for the log, checkpoints and the peer's own sockets.
pub(crate) const RESERVED_FILES: usize = 128;

/// Leases of revoked tokens that one request ends, each with a write of its own.
pub(crate) const ORPHANED_LEASES: usize = 256;

/// Bytes of events that all watches' connections together have not taken yet. A server with little
/// memory allows a 32nd of it, and at least an eighth of this limit.
pub(crate) const UNSENT_EVENT_BYTES: usize = 64 << 20;

/// Bytes of an entry's events from which its watchers send the cached bytes instead of a copy.
pub(crate) const SHARED_CHUNK_BYTES: usize = 4 << 10;

/// The parts of one watch.
pub(crate) const WATCH_PARTS: usize = 64;

/// The memory of one part of a watch, apart from the copies of its name and its prefix.
pub(crate) const PART_BYTES: usize = 1 << 10;

/// A watch counts as one more watch for each time that its parts take this much memory.
pub(crate) const PART_BYTES_PER_SLOT: usize = 16 << 10;

/// The interval at which idle watches are checked for a revoked token and a lost quorum.
pub(crate) const WATCH_CHECK: Duration = Duration::from_secs(1);

/// How long a peer may lag or lack a quorum before its watches end: longer than an election.
pub(crate) const WATCH_STALL: Duration = Duration::from_secs(5);

/// Bytes of encoded events that watchers share: several of the largest, with their values. A
/// server with little memory allows half of its limit on unsent events.
pub(crate) const SHARED_EVENT_BYTES: usize = 16 << 20;

/// Bytes that a watch or an export collects for one write to its socket.
pub(crate) const CHUNK_BYTES: usize = 64 << 10;

/// Keys in a page at most: building it takes a few milliseconds.
pub(crate) const PAGE_ITEMS: usize = 10_000;

/// Bytes of JSON in a page. A single larger item makes a page of its own.
pub(crate) const PAGE_BYTES: usize = 1 << 20;

/// The memory for building a page: its items, and their JSON.
pub(crate) const PAGE_MEMORY: usize = 2 * PAGE_BYTES;

/// The memory of a parsed JSON object, which is one node of a B-tree.
pub(crate) const JSON_OBJECT: usize = 640;

/// The memory of a key or a value, parsed as JSON and again as CBOR, with spare capacity.
pub(crate) const JSON_ELEMENT: usize = 80;

/// The memory for the result of a write that reads. The driver computes the results of all waiting
/// writes at once, so their sizes are known too late. Base64 adds a third.
pub(crate) const RESULT_MEMORY: usize = COMMAND + COMMAND / 3 + (4 << 10);

/// The memory for one operation of a batch: its request, its future and a small response.
pub(crate) const OPERATION_MEMORY: usize = 8 << 10;

/// Bytes of such a small response's body. A larger one needs its own reservation.
pub(crate) const SMALL_RESULT: usize = 1 << 10;

/// A poll of a connection or a batch that takes a noticeable part of a heartbeat interval.
pub(crate) const SLOW_POLL: Duration = Duration::from_millis(20);

/// The time after such a poll in which only the driver and its links run.
pub(crate) const SLOW_POLL_PAUSE: Duration = Duration::from_millis(1);

/// The time for which a batch runs its operations before other tasks get a turn.
pub(crate) const BATCH_SLICE: Duration = RUN_QUEUE_TIME;

/// Keys from which a round of reads takes no more. The driver looks them up in under 1 ms.
pub(crate) const ROUND_KEYS: usize = 256;

/// Bytes of a value that the driver copies for such a round. No budget counts these copies.
pub(crate) const ROUND_VALUE: u64 = 4 << 10;

/// How long a round gathers keys while another is open. A long link must not cost two round trips.
pub(crate) const ROUND_WAIT: Duration = Duration::from_millis(1);

/// Nodes of a snapshot that are weighed before the task yields: a few milliseconds.
pub(crate) const WEIGHED_NODES: usize = 4_096;

/// Snapshots that are retained for listings and exports, which keeps a search of them short.
pub(crate) const PAGE_SNAPSHOTS: usize = 256;

/// How long such a snapshot outlasts its listings, so that a client can repeat the last page.
pub(crate) const LAST_PAGE_TIME: Duration = Duration::from_secs(5);

/// How long such a snapshot waits for the next request after a page has arrived: three default
/// calls of a client.
pub(crate) const PAGE_SNAPSHOT_IDLE: Duration = Duration::from_secs(30);

/// Exports at a time. Each keeps the values that are overwritten meanwhile in memory.
pub(crate) const EXPORTS: usize = 8;

/// How long the peer's own client may be idle before it is replaced: well below the 15 minutes
/// after which the group may expire it.
pub(crate) const OWN_CLIENT_IDLE: Duration = Duration::from_secs(300);

/// The interval between two reads of the certificate files, which are small. A renewal is rarely
/// urgent.
pub(crate) const CERTIFICATE_POLL: Duration = Duration::from_secs(2);

/// How long a client may take for its TLS handshake, during which it holds a connection slot.
pub(crate) const HANDSHAKE_TIME: Duration = Duration::from_secs(10);

/// The interval at which a request that waits or streams checks its token again. Revocation and
/// expiry must end the request within 2 s.
pub(crate) const TOKEN_POLL: Duration = Duration::from_millis(500);

/// The interval at which an anonymous request that waits for the peer's catch-up checks whether it
/// must give up.
pub(crate) const CATCH_UP_POLL: Duration = Duration::from_millis(20);

/// Wrong tokens that an address may send at once: enough for a client that tries every peer.
pub(crate) const FAILURE_BURST: u32 = 20;

/// The time in which an address earns one more failure. It equals the `Retry-After` of a 429.
pub(crate) const FAILURE_INTERVAL: Duration = Duration::from_secs(1);

/// Slots for the failures of addresses, few of which then share an allowance.
pub(crate) const FAILURE_SLOTS: usize = 1_024;

/// The least time between two read barriers for unknown tokens, which bounds the load that they
/// put on the leader.
pub(crate) const BARRIER_INTERVAL: Duration = Duration::from_millis(10);

/// Bytes of a request to a public route: enough for an identity provider's token, and too few to
/// need a share of the memory budget.
pub(crate) const PUBLIC_BODY: usize = 16 << 10;

/// New devices of a token whose writes are limited. The group keeps a device until it is retired,
/// and a user needs one for each browser.
pub(crate) const NEW_DEVICES_PER_DAY: usize = 8;

/// Writes in one batch of an outbox: half of the receipts that the group keeps for a device.
pub(crate) const OUTBOX_WRITES: usize = 512;

/// Characters of the reason of a refused write, which the group stores in the write's receipt.
pub(crate) const OUTBOX_REASON: usize = 400;

/// Bytes of results after which the response to a batch ends: a quarter of what a client accepts.
pub(crate) const OUTBOX_RESULTS: usize = 1 << 20;

/// Bytes of audit lines that wait for the disk: about a second of requests at full speed.
pub(crate) const AUDIT_BYTES: usize = 8 << 20;

/// Bytes of audit lines in one write to a pipe, which Linux does not mix with those of stderr.
pub(crate) const AUDIT_PIPE_BYTES: usize = 4 << 10;

/// The pause before the audit log is written again after a failure.
pub(crate) const AUDIT_RETRY: Duration = Duration::from_millis(500);

/// The pause before a full pipe is written again, which allows for 30 MB/s.
pub(crate) const AUDIT_PIPE_RETRY: Duration = Duration::from_millis(2);

/// How long the audit log may accept nothing before that counts as a failure.
pub(crate) const AUDIT_STALL: Duration = Duration::from_secs(10);

/// Bytes from which a name in a failed request may be a secret: 128 bits in hexadecimal.
pub(crate) const AUDIT_SECRET_BYTES: usize = 32;

/// Keys in one audit line. The line has the number of further ones.
pub(crate) const AUDIT_KEYS: usize = 100;

/// Bytes of one key in an audit line, which keeps a few requests from filling the queue.
pub(crate) const AUDIT_KEY_BYTES: usize = 1_024;

/// Bytes of a registration or an acknowledgement, which may list a whole window of numbers.
pub(crate) const CLIENT_BODY: usize = 128 << 10;

/// Bytes of a site's files, all of which the peer keeps in memory beside compressed copies.
pub(crate) const SITE_BYTES: u64 = 128 << 20;

/// Bytes of replaced files that stay in memory for their downloads. One file may be larger.
pub(crate) const REPLACED_SITE_BYTES: usize = 32 << 20;

/// Entries in a site's directories. The limit also ends a cycle of symbolic links.
pub(crate) const SITE_ENTRIES: usize = 20_000;

/// Bytes of earlier builds' assets, which open pages may still load. They hold many builds' code.
pub(crate) const RETIRED_SITE_BYTES: usize = 32 << 20;

/// Bytes of the list of files in a site's cache: 400 for each entry, served or retired.
pub(crate) const SITE_CACHE_INDEX: u64 = 16 << 20;

/// The time between two scans of a site's directory.
pub(crate) const SITE_SCAN_INTERVAL: Duration = Duration::from_secs(1);

/// How long a site's directory must be unchanged to count as a build. A copy pauses for less.
pub(crate) const SITE_QUIET: Duration = Duration::from_secs(2);

/// As [`SITE_QUIET`], for files that look like a stalled copy. Also the time between two attempts
/// to read refused files.
pub(crate) const SITE_QUIET_IN_DOUBT: Duration = Duration::from_secs(30);

/// The time after which a directory that is never quiet is a problem.
pub(crate) const SITE_CHANGING: Duration = Duration::from_secs(60);

/// How long a file must be unchanged before browsers may keep it for good. A copy that has stalled
/// or failed has gone on or has been repeated by then.
pub(crate) const IMMUTABLE_AFTER: Duration = Duration::from_secs(10 * 60);

/// A copy writes multiples of this size, and a disk fills up at one.
pub(crate) const COPY_BLOCK: u64 = 4096;

/// How long a request for an ACME challenge waits for the scan that finds it.
pub(crate) const CHALLENGE_WAIT: Duration = Duration::from_secs(2);

/// The members' URLs that a page learns.
pub(crate) const MEMBER_URLS: usize = 16;

/// The URLs of a member that listens on every interface.
pub(crate) const URLS_PER_MEMBER: usize = 3;

/// The origins of current and earlier members that a server without a token admits.
pub(crate) const MEMBER_ORIGINS: usize = 64;

/// How often that server looks for new members.
pub(crate) const MEMBER_POLL: Duration = Duration::from_secs(1);

/// The program's checks of visitors that run at once. A password hash takes about 20 MiB.
pub(crate) const SIGN_IN_CHECKS: usize = 4;

/// The sign-ins that wait for a check, or are in one.
pub(crate) const SIGN_INS: usize = 256;

/// How long the program may take to check a visitor, or to find a user's grants.
pub(crate) const SIGN_IN_TIME: Duration = Duration::from_secs(15);
