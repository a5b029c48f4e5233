//! Every limit of the command, with the reason for its number.

use std::time::Duration;

pub(crate) use quorate_server::unstable::limits::STOP_TIME;

/// The shortest TTL of `lock` and `elect` that leaves time to replace a peer that hangs.
pub(crate) const LOCK_TTL_ADVISED: Duration = Duration::from_secs(2);

/// How long `--wait` may be exceeded for the peer's last answer, and again to leave the queue.
pub(crate) const LOCK_LAST_ANSWER: Duration = Duration::from_secs(1);

/// How long one long poll of `quorate queue work` lasts. A hanging peer is noticed after this time.
pub(crate) const JOB_POLL: Duration = Duration::from_secs(10);

/// The pause after which a worker asks a group at its quota again.
pub(crate) const JOB_QUOTA_PAUSE: Duration = Duration::from_secs(1);

/// The time between two checks whether stopped processes have ended.
pub(crate) const PROCESS_CHECK: Duration = Duration::from_millis(20);

/// How long `quorate pub` waits at its end without any acknowledgement, if its policy is not to
/// wait for slow subscribers: several round trips of a bad link.
pub(crate) const SUBSCRIBER_STALL: Duration = Duration::from_secs(5);

/// How long `quorate export` waits for more data, or for the peer to measure the export.
pub(crate) const EXPORT_SILENCE: Duration = Duration::from_secs(60);

/// Keys that `quorate import` sends in one request.
pub(crate) const IMPORT_ITEMS: usize = 2_000;

/// Lines with a `kind` that `quorate import` sends in one request: as many as a peer always takes.
pub(crate) const IMPORT_STEPS: usize = 1_000;

/// Collections that `quorate export` names when it leaves them out: about one line.
pub(crate) const EXPORT_NAMES: usize = 10;

/// Bytes of JSON that `quorate import` sends in one request, unless one entry is larger: small
/// enough to commit within the default timeout on a slow link.
pub(crate) const IMPORT_BYTES: usize = 256 << 10;

/// How long a command waits at its end until the members know that its connections have closed.
pub(crate) const DISCONNECT_TIME: Duration = Duration::from_millis(100);

/// Bytes of a request's body that `quorate proxy` forwards: more than any route takes.
pub(crate) const PROXY_BODY: usize = 8 << 20;

/// How long `quorate proxy` waits for the head of a response without `timeout_ms`: longer than any
/// long poll. QUIC detects a dead member much sooner.
pub(crate) const PROXY_TIME: Duration = Duration::from_secs(3_600);

/// How much longer than `timeout_ms` the proxy waits, so that the member's explanation arrives.
pub(crate) const PROXY_ALLOWANCE: Duration = Duration::from_millis(750);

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
