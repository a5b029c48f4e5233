//! The limits of the driver and the handles, each with the reason for its value.
//!
//! A *turn* is one iteration of the driver's event loop.

use std::{ops::Range, time::Duration};

pub use quorate_core::limits::{COMMAND, VOTERS};
pub use quorate_state::limits::{
    COMMAND_ITEMS, KEY as KEY_BYTES, NAME as NAME_BYTES, REPORTED_REMOVALS, SCANNED_KEYS,
};

#[allow(deprecated)]
pub use crate::compat::limits::*;

/// How long a peer accepts stored tokens after the leader last confirmed a commit index that the
/// peer has applied.
pub const TOKEN_CONTACT: Duration = Duration::from_secs(10);

/// The resolution of that time. A finer one would cost clock readings in most turns.
pub(crate) const CONFIRMATION_STEP: Duration = Duration::from_millis(100);

/// How long a change of the admission waits for the members to report that they have stored it.
pub const ACCESS_CONFIRMATION: Duration = Duration::from_secs(2);

/// The bytes of a joiner's credential and of its group's name together.
pub const CREDENTIAL: usize = 4_000;
const _: () = assert!(CREDENTIAL + 16 <= quorate_core::limits::CONTROL_FRAME);

/// The joiners about which a peer decides at once, and also those that wait for that.
pub const JOINERS: usize = 16;

/// The pause before another attempt to redeem an invitation or to save `DIR/access`, and between
/// two reads of another peer's file.
pub(crate) const ACCESS_RETRY: Duration = Duration::from_millis(500);

/// The interval at which a member looks for new names to store. A look sends no message.
pub(crate) const NAME_POLL: Duration = Duration::from_secs(1);

/// The least difference from the leader's wall clock that is reported. It is well above the age of
/// an entry that a peer in contact applies.
pub(crate) const CLOCK_SKEW: Duration = Duration::from_secs(60);

/// The pause between two writes of `DIR/applied-*`, and so about what a crash removes from the last
/// known state.
pub(crate) const APPLIED_INTERVAL: Duration = Duration::from_secs(1);

/// The bytes that are read of `DIR/applied-*`. A group takes at most 250.
pub(crate) const APPLIED_FILE: u64 = 16 << 20;

/// The pause between two attempts to open an outbox that a closed network has not released yet.
#[cfg(feature = "outbox")]
pub(crate) const OUTBOX_OPEN_RETRY: Duration = Duration::from_millis(20);

/// The bytes per second down to which a member's outbox sends a batch only once. An HTTP server
/// demands the same rate of a client.
#[cfg(feature = "outbox")]
pub(crate) const OUTBOX_MIN_RATE: u32 = 4_000;

/// The most bytes that a device's id and position add to the command of a queued write.
pub(crate) const OUTBOX_OVERHEAD: usize = 128;

/// The default time between two comparisons of digests.
pub(crate) const DIGEST_INTERVAL: Duration = Duration::from_secs(300);

/// The shortest such time, which keeps the comparisons from filling the log.
pub(crate) const MIN_DIGEST_INTERVAL: Duration = Duration::from_millis(100);

/// Items in one [`crate::Map::insert_many`]: the most operations that peers apply as one command.
pub const BATCH_ITEMS: usize = quorate_state::limits::TRANSACTION;

/// Bytes in one [`crate::Map::insert_many`], as [`crate::Map::batch_size`] counts them: the largest
/// command less its header.
pub const BATCH_BYTES: usize = COMMAND - 4;

/// Operations in both branches of a transaction together, and as many conditions.
pub const TRANSACTION_OPERATIONS: usize = quorate_state::limits::TRANSACTION;

/// How long the first writes to a new group wait for state machine version 2, once there is a
/// leader. The upgrade takes one heartbeat, which is half a second in the slowest profile.
pub const FIRST_WRITE_DELAY: Duration = Duration::from_millis(1_500);

/// The longest pause before an optimistic transaction is repeated: several commits of other
/// writers, and a small part of the default timeout.
pub const CONFLICT_BACKOFF: Duration = Duration::from_millis(100);

/// Bytes of encoded keys and values in one [`crate::Page`]: several of the largest values, and
/// little enough that many readers can hold a page each.
pub const PAGE_BYTES: usize = 4 << 20;

/// Requests queued for the driver. Several turns' worth absorbs a burst, and further callers wait
/// for room.
pub const MAILBOX_REQUESTS: usize = 16_384;

/// Bytes of commands queued for the driver. Further callers wait for room.
pub const MAILBOX_BYTES: usize = 16 << 20;

/// Transport events handled in one turn: enough for batching, and few enough to keep timers on
/// time.
pub const TURN_EVENTS: usize = 2_048;

/// Rounds of follow-up work in one turn, before the driver polls the network again. A write in a
/// single-peer group takes four rounds.
pub const TURN_ROUNDS: usize = 16;

/// Time that one turn spends on state machines: small relative to an election timeout, and large
/// relative to a task switch.
pub const TURN_STATE: Duration = Duration::from_millis(2);

/// The most time that a turn gains because other tasks have delayed it.
pub(crate) const TURN_EXTENSION: Duration = Duration::from_millis(25);

/// The passes through the runtime's run queue for which a busy driver gathers requests.
pub(crate) const GATHER_YIELDS: usize = 4;

/// The requests from which the fixed cost of a round is a small part of theirs.
pub(crate) const GATHERED_REQUESTS: usize = 32;

/// The same in bytes.
pub(crate) const GATHERED_BYTES: usize = 64 << 10;

/// The duration of a turn after which the driver yields: long relative to a task switch, and short
/// relative to a network round trip.
pub const LONG_TURN: Duration = Duration::from_micros(200);

/// Bytes that the background thread hashes before it yields: about 100 microseconds.
pub(crate) const IDLE_HASH_SLICE: usize = 64 << 10;

/// Applied commands that count as a burst, after which the state is hashed in advance. The changes
/// of fewer commands take some milliseconds to hash when a snapshot is requested.
pub(crate) const IDLE_HASH_COMMANDS: u64 = 1_024;

/// A burst has ended once this time has passed without another [`IDLE_HASH_COMMANDS`] commands.
pub(crate) const IDLE_HASH_DELAY: Duration = Duration::from_secs(1);

/// The duration of a state fork above which a warning is logged. A fork is O(1), except for an
/// opaque state with an expensive `clone`.
pub const SLOW_FORK: Duration = Duration::from_millis(10);

/// Events queued for a subscriber before it gets [`crate::EventsLagged`]. A whole catch-up produces
/// fewer.
pub const SUBSCRIBER_EVENTS: usize = 4_096;

/// Changes queued for a subscriber before it gets [`crate::ChangesError::Missed`].
pub const SUBSCRIBER_CHANGES: usize = 65_536;

/// Bytes of keys and values in one subscriber's queue of changes.
pub const SUBSCRIBER_BYTES: usize = 32 << 20;

/// Bytes in the queues of all subscribers of a group, unless the process has little memory. Beyond
/// it, the longest queues are emptied.
pub(crate) const ALL_SUBSCRIBERS_BYTES: usize = 4 * SUBSCRIBER_BYTES;

/// Entries in one item of a subscriber's queue. A burst of writes then visits each queue once.
pub(crate) const NOTIFIED_ENTRIES: usize = 256;

/// Bytes of such entries, unless there is only one, and of a slice of differences. Each subscriber
/// holds that much beside its queue, where no shared limit applies.
pub(crate) const NOTIFIED_BYTES: usize = 16 << 10;

/// Changes that a group buffers for subscribers that resume from a cursor. Equals the default log
/// retention.
pub const BUFFERED_CHANGES: usize = 8_192;

/// Bytes of keys and values in a group's buffer of changes.
pub const BUFFERED_CHANGE_BYTES: usize = 8 << 20;

/// Bytes of evicted changes that stay allocated because the rest of their batch is still buffered.
pub(crate) const EVICTED_CHANGE_BYTES: usize = 1 << 20;

/// Replays of old changes that run at once, per group. Each holds its own copy of the state, so
/// more of them would multiply a peer's memory. Only one runs while the state is above a quarter
/// of its quota.
pub const RUNNING_REPLAYS: usize = 2;

/// Subscribers that share a replay or wait for one, per group, and as many that wait for a
/// restarted peer to apply its log: enough for all watchers of a peer to reconnect together.
pub const QUEUED_REPLAYS: usize = 16_384;

/// How long a replay waits for a subscriber before it goes on without it, or makes way for a queued
/// replay: long for a subscriber that reads, and short for the others.
pub const REPLAY_STALL: Duration = Duration::from_secs(1);

/// The same wait once a subscriber of the replay has stalled, counted from the last one that read.
pub(crate) const REPLAY_SHORT_STALL: Duration = Duration::from_millis(100);

/// Slices that stay in memory for subscribers that have stalled and left their replay, per group. A
/// slow subscriber then needs a new replay once per slice instead of after every pause.
pub(crate) const RETAINED_SLICES: usize = 8;

/// The most differences between two states that are computed in one slice. Each slice costs a seek,
/// and small slices deliver the first changes early. A replay applies as many entries at once.
pub const SLICE_DIFFERENCES: usize = 1_024;

/// Bytes of keys and values in one slice of replayed entries. A slice of differences has fewer.
pub const SLICE_BYTES: usize = 1 << 20;

/// Requests for entries that wait for other peers, per network: enough for many recoveries from
/// history at once. Further requests are retried later.
pub const PENDING_LOG_FETCHES: usize = 256;

/// Peers listed in a status, which equals the limit on links. The peer that has been unreachable
/// longest is dropped first.
pub const REMEMBERED_PEERS: usize = quorate_core::limits::PEERS;

/// Providers with their own metric series, per group. Peers without a data directory get a new id
/// at every start, so the series need a bound.
pub const METERED_PROVIDERS: usize = 256;

/// The default timeout of an operation: long enough for many elections, and short enough for
/// interactive use.
pub const OPERATION_TIMEOUT: Duration = Duration::from_secs(5);

/// The total time for a graceful shutdown.
pub const CLOSE_TIME: Duration = Duration::from_secs(2);

/// Bytes in a network's name, which is meant to be read by people.
pub const NETWORK_NAME: usize = 255;

/// Addresses in a ticket: more than a machine has interfaces.
pub const TICKET_ADDRESSES: usize = 32;

/// Bytes in a ticket's text: room for [`TICKET_ADDRESSES`] addresses, including relay URLs, and a
/// name, in base 32.
pub const TICKET_TEXT: usize = 16 << 10;

/// How long a starting peer waits for a previous process with the same identity to exit.
pub const IDENTITY_TIME: Duration = Duration::from_millis(700);

/// Addresses that are tried for one peer: the latest reported ones, then earlier ones.
pub const KNOWN_ADDRESSES: usize = 32;

/// Bytes per peer in the saved address book: an id and [`KNOWN_ADDRESSES`] typical addresses.
pub const BOOK_LINE: usize = 4 << 10;

/// Consecutive failed dials after which a peer is forgotten, if it is known only through peer
/// exchange and is not a member. One failed dial is enough after 90 s without news of the peer.
pub const FORGET_DIALS: u32 = 16;

/// The time without a link or news after which one failed dial makes such a peer forgotten.
pub(crate) const FORGET_TIME: Duration = Duration::from_secs(90);

/// Peers whose names or returns a peer remembers: the voters of many groups, and an office of
/// laptops that leave at their stop.
pub(crate) const ROSTER: usize = 256;

/// The days for which a peer that leaves at its stop is dialed after it was last seen. That covers
/// a long holiday, and a laptop that is gone for good costs at most one dial a minute until then.
pub(crate) const RETURN_DAYS: u64 = 60;

/// Peers given as `HOST:PORT`. Each has a task that resolves and probes it.
pub const HOSTS: usize = 64;

/// Addresses of one name that are probed. Peer exchange finds the peers at further addresses.
pub const HOST_RECORDS: usize = 64;

/// How long the system's resolver may take before a start goes on without it, and before the wait
/// is reported. It usually gives up on a server after 5 s.
pub const RESOLVE_TIME: Duration = Duration::from_secs(6);

/// How long a running peer waits for the system's resolver: longer than it tries three dead servers
/// for several search domains. An abandoned lookup keeps its thread.
pub(crate) const RESOLVE_LIMIT: Duration = Duration::from_secs(300);

/// The pause before a host is resolved again after a change. It doubles while nothing changes.
pub const HOST_FIRST_RETRY: Duration = Duration::from_millis(250);

/// The longest pause before a host is resolved again, so a replaced pod is found within seconds.
pub const HOST_INTERVAL: Duration = Duration::from_secs(5);

/// The pause before advertised names are resolved again, about the TTL of a dynamic DNS record.
pub const ADVERTISE_INTERVAL: Duration = Duration::from_secs(60);

/// The shortest time between two rounds of probes of addresses that do not answer.
pub const PROBE_INTERVAL: Duration = Duration::from_secs(2);

/// The longest time between two rounds of probes for lost members.
pub(crate) const PROBE_BACKOFF: Duration = Duration::from_secs(30);

/// Addresses of lost members that are probed in one round. Each probe has its own socket.
pub const PROBES: usize = 32;

/// How much longer a peer with LAN discovery searches for a group before it bootstraps one: time
/// for a lost mDNS query to be repeated after 1 s, and for a response that is held for 1 s.
pub const LAN_SEARCH: Duration = Duration::from_millis(2_200);

/// Updates that discovery tasks queue for the driver. The tasks wait for room.
pub const DISCOVERY_UPDATES: usize = 64;

/// Bytes that are read of the saved discovery options: far more than a command line holds.
pub const OPTIONS_FILE: u64 = 4 << 20;

/// Outstanding commands of [`crate::Group::submit`], per group: enough to keep a leader busy for a
/// few round trips. Further callers wait.
pub const SUBMITTED_COMMANDS: usize = 4_096;

/// Open log segment files: enough for recovery's sequential reads and the two segments being
/// written. A process may be limited to a few hundred file descriptors, and sockets need them too.
pub const OPEN_SEGMENTS: usize = 16;

/// The interval at which a peer checks that its files are still in its data directory. It can
/// acknowledge writes to deleted files for about twice as long.
pub(crate) const INVENTORY_INTERVAL: Duration = Duration::from_secs(1);

/// The closed segments, and the vaults, that one such check covers in turn. The log's writes wait
/// for the check, which thus takes about a millisecond at most.
pub(crate) const INVENTORY_FILES: usize = 256;
pub(crate) const INVENTORY_VAULTS: usize = 64;

/// Messages in each direction between the driver and its disk thread. The store has at most one
/// batch and one superblock rewrite in flight, plus segment removals.
pub const DISK_MESSAGES: usize = 64;

/// Jobs queued for a group's checkpoint task: one write, followed by switches to another history or
/// to an installed snapshot. Also the limit on queued naming requests.
pub const CHECKPOINT_JOBS: usize = 8;

/// Snapshot chunks queued for staging on disk, where a restart can reuse them. About 30 MB at most,
/// which absorbs a short disk stall.
pub const STAGED_CHUNKS: usize = 16;

/// Chunks or stored parts that one group decodes at once, if there are as many cores. A session has
/// no more chunks of the largest size in flight.
pub(crate) const RESTORE_WORKERS: std::num::NonZero<usize> =
    std::num::NonZero::new(16).expect("not zero");

/// Bytes per second above which a restore is not staged at first: half of a gigabit link.
pub(crate) const UNSTAGED_RATE: u64 = 60 << 20;

/// How long such a restore is not staged, and so the most of its time that a crash wastes.
pub(crate) const UNSTAGED_TIME: Duration = Duration::from_secs(2);

/// Bytes per second from which a restore relies on the parts of its checkpoint instead of staging
/// chunks. Parts trail by some megabytes, which a slower link would take long to fetch again.
pub(crate) const PARTS_RATE: u64 = 16 << 20;

/// The time by which those parts may trail, and so about the time that a crash wastes.
pub(crate) const PARTS_LAG: Duration = Duration::from_secs(1);

/// Staging files of one group. Each snapshot has one, and a link that keeps failing needs a new
/// snapshot in each working period.
pub(crate) const STAGED_FILES: usize = 4_096;

/// Whole snapshots that the staging files of one group may hold together.
pub const STAGED_SNAPSHOTS: usize = 4;

/// Results of checkpoint tasks queued for the driver. Each task has at most one, and waits for
/// room.
pub const CHECKPOINT_RESULTS: usize = 64;

/// The least bytes of applied entries between checkpoints, by default. The interval is how much a
/// restart replays, and half of the log's size on disk.
pub const CHECKPOINT_BYTES: u64 = 32 << 20;

/// The use of the memory above which the pressure is high, critical and extreme. The rest is for
/// the code, the kernel's buffers, and what is allocated until forks are freed.
pub(crate) const PRESSURE_PERCENT: [u64; 3] = [70, 80, 87];

/// The time after which all memory that can be given up is free.
pub(crate) const LASTING_PRESSURE: Duration = Duration::from_secs(10);

/// The time between two diagnoses for the log. A shorter problem may go unlogged.
pub(crate) const PROBLEM_CHECK: Duration = Duration::from_millis(500);

/// How long a problem must be gone before its end is logged: at first, and if it keeps returning.
pub(crate) const PROBLEM_ABSENCE: Range<Duration> =
    Duration::from_secs(1)..Duration::from_secs(300);

/// The causes of one kind of problem that are logged before its end: more than a peer has hosts.
pub(crate) const PROBLEM_CAUSES: usize = 256;

/// The time between two measurements of the free disk space: less than a usual scrape interval.
pub(crate) const DISK_SAMPLE: Duration = Duration::from_secs(10);

/// The time between two readings of the system's limit on memory, which opens several files.
pub(crate) const MEMORY_LIMIT_CHECK: Duration = Duration::from_secs(5);

/// The time between two measurements of the memory, each of which takes tens of microseconds.
pub(crate) const MEMORY_CHECKS: Range<Duration> = Duration::from_millis(10)..Duration::from_secs(1);

/// The most bytes per millisecond by which a peer is expected to grow: the speed of a copy.
pub(crate) const ALLOCATION_RATE: u64 = 4 << 20;

/// The backoff of a replay that has given up its state for lack of memory.
pub(crate) const REPLAY_BACKOFF: Range<Duration> = Duration::from_secs(1)..Duration::from_secs(32);

/// Bytes that a checkpoint's fork may pin without ending the throttle, however small the state is.
pub(crate) const THROTTLED_FORK_BYTES: u64 = 4 << 20;

/// The backoff after a failed read of evicted entries. Beyond it, they count as unreadable.
pub(crate) const LOG_READ_BACKOFF: Range<Duration> =
    Duration::from_millis(100)..Duration::from_secs(4);

/// Requests of other peers for which evicted entries are read at once. Each takes a segment.
pub(crate) const SERVED_LOG_READS: usize = 4;

/// The part of [`CLOSE_TIME`] for transferring leadership and leaving groups. The rest is for
/// closing links.
pub const LEAVE_TIME: Duration = Duration::from_millis(1_200);

/// The TTL of the lease behind a lock, a candidacy or a claimed job, by default. It outlasts an
/// election, and is the time for which a crashed holder blocks the others.
pub const DEFAULT_TTL: Duration = Duration::from_secs(10);

/// The shortest TTL of a lease that a handle keeps alive, which bounds the rate of keep-alives.
pub const MIN_HANDLE_TTL: Duration = Duration::from_millis(100);

/// The pause before a failed write of a lease or a lock is repeated.
pub const LEASE_RETRY: Duration = Duration::from_millis(50);

/// Bytes of results after which a client acknowledges them. The group has room for about 2,000 idle
/// clients with this much each.
pub(crate) const ACKNOWLEDGE_BYTES: usize = 16 << 10;

/// The pause after an acknowledgement, so that a busy client adds few entries to the log.
pub(crate) const ACKNOWLEDGE_PAUSE: Duration = Duration::from_millis(50);

/// The longest time for which the holder of a lease does not notice that its machine has slept.
pub(crate) const SUSPEND_CHECK: Duration = Duration::from_secs(1);

/// How long a job is left to the worker that was woken for it: a client's round trip and a commit.
pub(crate) const CLAIM_TURN: Duration = Duration::from_millis(500);

/// The longest delay before a claim, on a peer whose last claims have lost to other peers.
pub(crate) const CLAIM_BACKOFF: Duration = Duration::from_millis(250);

/// The longest wait of a closing backup for a quorum to confirm the last acknowledged write.
#[cfg(feature = "backup")]
pub(crate) const BACKUP_CLOSE_READ: Duration = Duration::from_secs(1);

pub use quorate_state::limits::{EXPIRY_BATCH, LOCK_VALUE, LOCK_WAITERS, MAX_TTL};

/// Entries that the driver copies or scans for a backup in one request: about 0.3 ms of work.
pub const BACKUP_READ_ENTRIES: usize = 16_384;

/// Bytes of entries that a backup reads from the log for one upload.
pub const BACKUP_READ_BYTES: usize = 8 << 20;

/// The memory of a peer for each part that its backup uploads at once, and for each MiB of a
/// segment. Both exist in several copies while they are compressed and encrypted.
#[cfg(feature = "backup")]
pub(crate) const MEMORY_PER_UPLOAD: u64 = 128 << 20;

/// How long a blocking thread of the checkpoints stays idle. A thread keeps pages of the allocator.
pub(crate) const IDLE_THREAD: Duration = Duration::from_millis(100);

/// The default size up to which the log grows while it keeps entries for a backup.
pub const BACKUP_HELD_BYTES: u64 = quorate_core::limits::PINNED_BYTES;

/// Ranges in the progress report of a catch-up: about one for every two pixels of a progress bar.
pub const PROGRESS_RANGES: usize = 512;

/// The time between two polls of the group by a backup, and so the resolution of its time marks.
pub const BACKUP_POLL: Duration = Duration::from_millis(100);

/// Time marks that wait for an upload. Beyond this number, every second mark is dropped.
pub const BACKUP_MARKS: usize = 16_384;

/// The delay beyond which a time mark is stored as late, so that a restore does not rely on it.
#[cfg(feature = "backup")]
pub(crate) const BACKUP_MARK_DELAY: Duration = Duration::from_secs(1);

/// Entries that are stored before a snapshot after a gap. They let the next writer check that the
/// snapshot is of its own log.
#[cfg(feature = "backup")]
pub(crate) const BACKUP_TAIL_ENTRIES: u64 = 16;

/// The least time between two audits of the newest point, and so the longest delay after an upload.
#[cfg(feature = "backup")]
pub(crate) const BACKUP_AUDIT_NEWEST: Duration = Duration::from_secs(20);

/// The time between two audits of all points while they fail.
#[cfg(feature = "backup")]
pub(crate) const BACKUP_AUDIT_RETRY: Duration = Duration::from_secs(60);

/// How long the log stays held after a backup has stopped. A peer that is shutting down thus keeps
/// the entries that the store lacks for its next start.
#[cfg(feature = "backup")]
pub(crate) const BACKUP_HOLD_GRACE: Duration = Duration::from_secs(60);

/// The longest backoff after a failed upload.
pub const BACKUP_BACKOFF: Duration = Duration::from_secs(10);

/// How long the start of a backup waits for the store, to detect a wrong key or a foreign store.
pub const BACKUP_CHECK: Duration = Duration::from_secs(3);

/// The bytes of the name of a procedure or a schedule.
pub(crate) const PROCEDURE_NAME: usize = 64;

/// The closures of one procedure that run at once, so that one procedure which blocks does not take
/// all of tokio's 512 blocking threads.
pub(crate) const PROCEDURE_THREADS: usize = 16;

/// The time after which different versions of an application are a problem. A deployment takes
/// less.
pub(crate) const MIXED_VERSIONS_TIME: Duration = Duration::from_secs(60 * 60);

/// How long a newer member still counts after its link has ended. A restart takes less.
pub(crate) const NEWER_MEMBER_GRACE: Duration = Duration::from_secs(10);

/// The dropped fields that a peer reports at a time.
pub(crate) const DROPPED_FIELDS: usize = 16;

/// How long a dropped field is reported, so that an operator sees it on the next day.
pub(crate) const DROPPED_FIELD_TIME: Duration = Duration::from_secs(24 * 60 * 60);

/// The values whose types one run of a closure remembers. A commit checks half as many keys.
pub(crate) const TYPED_VALUES: usize = 1 << 17;

/// The characters of a call's failure that are stored.
pub(crate) const FAILURE_CHARACTERS: usize = 1_000;

/// The calls that one peer commits with one request for precedence. A request costs one more write.
pub(crate) const CONTENDED_COMMITS: u32 = 32;

/// The longest time for which one request for precedence delays other writes: that of a job.
pub(crate) const LONGEST_PRECEDENCE: Duration = Duration::from_secs(60);

/// The time that a request for precedence asks for, beyond two attempts.
pub(crate) const PRECEDENCE_MARGIN: Duration = Duration::from_millis(250);

/// The TTL of a request for precedence, which removes those of dead peers.
pub(crate) const PRECEDENCE_TTL: Duration = Duration::from_secs(120);

/// The requests for precedence that a peer follows in one group.
pub(crate) const PRECEDENCE_REQUESTS: usize = 256;

/// The requests for precedence that one peer has in one group at a time.
pub(crate) const OWN_PRECEDENCE_REQUESTS: usize = 16;

/// The ranges that a request for precedence reads, and those that it writes.
pub(crate) const FOOTPRINT_SPANS: usize = 64;

/// The bytes of those ranges, above which they become whole collections.
pub(crate) const FOOTPRINT_BYTES: usize = 8 << 10;

/// The processes that may end during the runs of one job, schedule or queued call.
pub(crate) const CRASHES: u32 = 3;

/// The pause after such an end. It outlasts a restart that begins after 5 s.
pub(crate) const CRASH_PAUSE: Duration = Duration::from_secs(8);

/// The pause of a schedule that has reached [`CRASHES`].
pub(crate) const SCHEDULE_SUSPENSION: Duration = Duration::from_secs(60 * 60);

/// The claims of one queue that a peer holds, including those of jobs that wait after a crash.
pub(crate) const HELD_JOBS: usize = 4 * PROCEDURE_THREADS;

/// The jobs that one write moves between collections.
pub(crate) const MOVED_JOBS: usize = 256;

/// The bytes of those jobs, unless there is only one.
pub(crate) const MOVED_JOB_BYTES: usize = 256 << 10;

/// The TTL of a timer's claim, and so the delay of its job if the peer dies.
pub(crate) const JOB_TTL: Duration = Duration::from_secs(5);

/// The delivery from which a failure is a job's last. The delays before it add up to half an hour,
/// which outlasts a rolling change of code.
pub(crate) const LAST_DELIVERY: u32 = 12;

/// The first and the longest delay after the failure of a job or a schedule.
pub(crate) const FAILURE_BACKOFF: Range<Duration> =
    Duration::from_secs(1)..Duration::from_secs(1_024);

/// The shortest period of a schedule: several commits.
pub(crate) const SHORTEST_PERIOD: Duration = Duration::from_millis(100);

/// The longest sleep of a schedule, after which it notices a suspend or a jump of the clock.
pub(crate) const SCHEDULE_CHECK: Duration = Duration::from_secs(5);

/// The time before the first log line about a group that does not serve yet, and the longest time
/// between two such lines.
pub(crate) const WAIT_NOTICES: Range<Duration> = Duration::from_secs(3)..Duration::from_secs(60);

/// The timeout of a job or of a schedule's run. No caller waits for it, so the closure may be slow.
pub(crate) const BACKGROUND_TIMEOUT: Duration = Duration::from_secs(80);
