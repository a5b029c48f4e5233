//! The limits that the server and its clients share, with the reason for each number.

use std::time::Duration;

/// Bytes of one command of the log. `quorate-http` asserts that the peer has the same limit.
pub const COMMAND: usize = 1 << 20;

/// Bytes of a key in the state. `quorate-http` asserts that the peer has the same limit.
pub const KEY_BYTES: usize = 8 << 10;

/// The longest TTL. `quorate-http` asserts that the peer has the same limit.
pub const MAX_TTL: Duration = Duration::from_secs(3_650 * 24 * 60 * 60);

/// Bytes of the command that writes a value, without its key and the value: which map it is for,
/// and how long they are.
pub const AROUND_VALUE: usize = 15;

/// Bytes of a key: the state's limit, less the 5 bytes that name the map.
pub const KEY: usize = KEY_BYTES - 5;

/// Bytes of a transaction's JSON: a largest command in base64, and the fields of its operations.
pub const TXN_BODY: usize = 2 << 20;

/// Bytes of a body that says a word or two.
pub const SMALL_BODY: usize = 4 << 10;

/// Silence on a watch after which a comment is sent: well below what proxies take for death.
pub const WATCH_ALIVE: Duration = Duration::from_secs(10);

/// Keys in a page of a list, unless the request says otherwise.
pub const PAGE_ITEMS_DEFAULT: usize = 1_000;

/// Bytes of one import request, and of one line of its input: the largest entry, with room.
pub const IMPORT_BODY: usize = 2 << 20;

/// How long an operation waits unless it is told otherwise.
pub const TIMEOUT: Duration = Duration::from_secs(5);

/// The longest an operation may be told to wait.
pub const LONGEST_TIMEOUT: Duration = Duration::from_secs(600);

/// Bytes of a PEM file: several times a system's bundle of root certificates.
pub const PEM_FILE: usize = 4 << 20;
