//! The limits that the server and its clients share, with the reason for each number.

use std::time::Duration;

/// Bytes of one command of the log. `quorate-http` asserts that the peer has the same limit.
pub const COMMAND: usize = 1 << 20;

/// Bytes of a key in the state. `quorate-http` asserts that the peer has the same limit.
pub const KEY_BYTES: usize = 8 << 10;

/// The longest TTL. `quorate-http` asserts that the peer has the same limit.
pub const MAX_TTL: Duration = Duration::from_secs(3_650 * 24 * 60 * 60);

/// Bytes that a write command needs beside its key and value: the map's name and the lengths.
pub const AROUND_VALUE: usize = 15;

/// Bytes of a key: the state's limit, less the 5 bytes that name the map.
pub const KEY: usize = KEY_BYTES - 5;

/// Bytes of a transaction's JSON: a largest command in base64, and the fields of its operations.
pub const TXN_BODY: usize = 2 << 20;

/// Stored bytes of a value in the routes of collections. A command has room for such a value with
/// the longest name, key and priority.
pub const JSON_VALUE: usize = 1_000_000;

/// Bytes per second that are assumed of a link where its progress cannot be seen: 32 kbit/s.
pub const LEAST_RATE: u32 = 4_000;

/// Bytes per second below which a body counts as silent, so that single bytes cannot hold a
/// connection for ever. Forty transfers that share a link of the least rate stay above it.
pub const TRICKLE_RATE: u32 = 100;

/// Bytes of a small JSON body, such as that of a membership change.
pub const SMALL_BODY: usize = 4 << 10;

/// Silence on a watch after which a comment is sent: well below the idle timeouts of proxies.
pub const WATCH_ALIVE: Duration = Duration::from_secs(10);

/// Keys in a page of a list, unless the request says otherwise.
pub const PAGE_ITEMS_DEFAULT: usize = 1_000;

/// Bytes of one import request, and of one line of its input: the largest entry, plus a margin.
pub const IMPORT_BODY: usize = 2 << 20;

/// The default timeout of an operation.
pub const TIMEOUT: Duration = Duration::from_secs(5);

/// The longest timeout that a request may set.
pub const LONGEST_TIMEOUT: Duration = Duration::from_secs(600);

/// Bytes of a PEM file: several times a system's bundle of root certificates.
pub const PEM_FILE: usize = 4 << 20;

/// Operations of a batch. With so many, the request is a negligible part of their cost.
pub const BATCH_OPERATIONS: usize = 256;

/// Bytes of a batch: that many writes of a few hundred bytes.
pub const BATCH_BODY: usize = 128 << 10;
