//! The limits of this crate, each with the reason for its value.

use std::time::Duration;

/// The delay before the failed checkpoint of an installed snapshot is written again. The usual
/// cause is a full disk, which does not clear within milliseconds.
pub const CHECKPOINT_RETRY: Duration = Duration::from_secs(1);

/// Bytes of a key. Inner nodes repeat keys as separators, so longer data belongs in the value.
pub const KEY: usize = 8 << 10;

/// Bytes of a value: four times the largest command, so that no command reaches the limit.
pub const VALUE: u64 = 64 << 20;

/// Bytes of a value that is stored inside its leaf. Larger values are stored outside it in pieces,
/// so that a leaf stays cheap to copy and to hash when one item changes.
pub const INLINE_VALUE: u64 = 32 << 10;

/// Bytes of an item's trailer, whose length is stored in one byte. A map key's revisions and lease
/// take at most 72.
pub(crate) const TRAILER: usize = 127;

/// Bytes of a piece of a large value or an oversize leaf. A piece always fits into one reply, and
/// takes well under a millisecond to hash.
pub const PIECE: usize = quorate_core::limits::PIECE as usize;

/// Bytes of a block of an opaque state: one piece, so that it fits into one reply.
pub const OPAQUE_BLOCK: usize = PIECE;

/// The most bytes of encoded items in one chunk, whatever size a fetch asks for.
pub const CHUNK_BYTES: u64 = quorate_core::limits::FETCH_BYTES;

/// Items or children of a node that travels as a sketch. One node in a billion is wider by chance.
pub(crate) const SKETCH_ELEMENTS: usize = 512;

/// Bytes of a sketch: the limit that its request states.
pub(crate) const SKETCH_BYTES: usize = quorate_core::limits::SKETCH_BYTES as usize;

/// Bytes of keys and values in a section. It trades the bytes that a checkpoint rewrites for one
/// changed item against the number of files per checkpoint.
pub const SECTION_BYTES: u64 = 1 << 20;

/// Bytes of one part of a section. A section that is longer, usually because of a large value, is
/// split into several parts.
pub const SECTION_PART: usize = 4 << 20;

/// Bytes of the buffer for a part, which fits a full section with the lengths of its items.
pub(crate) const PART_BUFFER: usize = SECTION_BYTES as usize / 8 * 9;

/// Bytes of a part from which it gets such a buffer. Allocators serve smaller ones from their
/// pools.
pub(crate) const SMALL_PART: usize = 64 << 10;

/// Bytes that a restore receives before it offers more sections to the checkpoint's writer.
pub(crate) const PREPARED_BYTES: u64 = 4 * SECTION_BYTES;

/// Bytes of a collection's name: it is repeated in every key of the collection.
pub const NAME: usize = 128;

/// Operations in one transaction. This bounds the decoded list to a few hundred kilobytes, even for
/// a hostile command.
pub const TRANSACTION: usize = 4_096;

// The next six limits decide what is applied, so changing one needs a new machine version.

/// Keys and values in the lists of one command, such as `extend`: some 20 ms of work.
pub const COMMAND_ITEMS: usize = 16_384;

/// Bytes of the outcomes of one transaction or range read. The client table can remember that much
/// for a retry, with the outcome's header.
pub const OUTCOME: usize = CLIENT_OUTCOME_BYTES as usize - 16;

/// Bytes of a work queue's job. The outcome of its claim must fit into [`OUTCOME`], or the job
/// would block the queue for ever.
pub const JOB: usize = OUTCOME - 112;

/// Keys that the range conditions of one transaction cover: a few milliseconds of work.
pub const SCANNED_KEYS: u64 = 65_536;

/// Values on each side of an insert that a list moves at most, to keep its keys short.
pub const LIST_MOVES: u64 = 1_024;

/// Bytes of the values that a list moves for one insert.
pub const LIST_MOVED_BYTES: u64 = 4 << 20;

/// Changes of one command up to which a range removal reports each key. A larger removal is
/// reported as one range, because listing a million keys would stall the group.
pub const REPORTED_REMOVALS: u64 = 4_096;

/// Bytes of a change's key and value up to which [`crate::PackedChanges`] copies them into its
/// buffer. A larger change has its own allocations, which its readers share.
pub(crate) const PACKED_CHANGE: usize = 1 << 10;

/// Changes for which a replica keeps its buffers allocated between batches, at 64 bytes of key and
/// value each.
pub(crate) const RETAINED_CHANGES: usize = 512;

/// Previous values of any size that a transaction can log for a rollback. It logs more small ones.
pub const UNDO_ITEMS: usize = 128;

/// Bytes of that log, after which the transaction takes a snapshot instead.
pub(crate) const UNDO_BYTES: usize = UNDO_ITEMS * (KEY + INLINE_VALUE as usize);

/// Levels of nesting in a `Cbor` value: as many as `serde_json` parses, and few enough for the
/// stack. The limit decides which rows decode, so all peers must use the same.
pub const CBOR_DEPTH: usize = 128;

/// Bytes hashed in one slice of a snapshot's digest: a few hundred microseconds.
pub const HASH_SLICE: usize = 256 << 10;

/// Slices that a worker runs in one job: about ten milliseconds. A job keeps its snapshot in memory
/// and cannot be cancelled, but each further job waits for a turn of the driver.
pub(crate) const JOB_SLICES: usize = 32;

/// Bytes of leaves up to which a query or an outline needs no worker: at most about 100
/// microseconds, for their fingerprints.
pub(crate) const SHORT_READ: usize = 32 << 10;

/// Nodes freed in one slice: a few hundred microseconds.
pub const SWEEP_SLICE: usize = 256;

/// Nodes checked in one slice, when measuring a snapshot's memory: a few hundred microseconds.
pub const WEIGH_SLICE: usize = 256;

// The next four limits decide what is applied, so they change only with the machine's version.

/// The longest TTL of a lease or a key: ten years.
pub const MAX_TTL: Duration = Duration::from_secs(3_650 * 24 * 60 * 60);

/// Timers or attachments in one batch of expiry work, which takes about a millisecond. One entry
/// runs at most six batches.
pub const EXPIRY_BATCH: usize = 512;

/// Bytes of the value that a lock's contender announces: enough for a name and some addresses.
pub const LOCK_VALUE: usize = 4 << 10;

/// Waiters for one lock or election, besides the holder.
pub const LOCK_WAITERS: u64 = 4_096;

/// The shortest time between two ticks of the lease clock, unless there is a backlog. An expiry is
/// late by up to twice this time.
pub const MIN_TICK_INTERVAL: Duration = Duration::from_millis(50);

/// The longest time between two ticks while a timer runs, and so the most that one election adds to
/// a TTL besides its own duration.
pub const MAX_TICK_INTERVAL: Duration = Duration::from_secs(5);

/// The delay of a tick, beyond the usual commit latency, that still counts against leases. A longer
/// delay is taken for an outage.
pub const TICK_TOLERANCE: Duration = Duration::from_millis(100);

/// The time after which the leader proposes an uncommitted tick again.
pub const TICK_RESEND: Duration = Duration::from_millis(500);

// The page limits determine a sequence's stored bytes, so other values would change digests.

/// The most entries in a page of a sequence. A page is then about 250 bytes to rewrite, and a
/// million items need four levels.
pub const SEQUENCE_PAGE: usize = 64;

/// The fewest entries in a page other than the root. It is well below half, so that alternating
/// inserts and removals do not split and merge the page each time.
pub const SEQUENCE_PAGE_LEAST: usize = SEQUENCE_PAGE / 4;

/// The maximum height of a page. A higher page would hold more items than a `u64` can count.
pub const SEQUENCE_HEIGHT: u8 = 15;

// The limits of the client table decide what is applied, so a peer with other values would diverge.
// Changing one changes the meaning of existing logs.

/// Clients in the client table: about 8 MB of state when full, and more than one group should have.
pub const CLIENTS: u64 = 65_536;

/// How far above its lowest open number a client may go. This covers the commands that a pipelining
/// client has in flight at 100,000 per second.
pub const CLIENT_WINDOW: u64 = 4_096;

/// Applied numbers stored for all clients: 64 clients with full windows, or all clients with four
/// each. That is about 30 MB of state.
pub const CLIENT_NUMBERS: u64 = 262_144;

/// Bytes of stored outcomes of all clients: the full shares of 16 clients. The limit is low because
/// every snapshot includes the outcomes.
pub const OUTCOME_BYTES: u64 = 16 << 20;

/// Bytes of stored outcomes of one client. This is at least the size of a command, so that a
/// retried exchange of the largest value can still return the previous value.
pub const CLIENT_OUTCOME_BYTES: u64 = 1 << 20;

/// The room for awaited outcomes, as a multiple of [`OUTCOME_BYTES`]. One client gets a third of
/// it, which is ten of the largest outcomes.
pub(crate) const AWAITED_FACTOR: u64 = 2;

/// The silence after which a client no longer awaits its outcomes, as a multiple of
/// [`CLIENT_CLOCK_STEP`]. One jump of a clock is not enough, and a waiting client retries sooner.
pub(crate) const AWAITED_STEPS: u64 = 2;

/// Bytes of an awaited outcome that needs no room. That covers counts, flags, leases and locks, and
/// [`CLIENT_NUMBERS`] limits the sum.
pub(crate) const SMALL_OUTCOME: u64 = 128;

/// Entries for which a client must be idle before it expires. A busy group applies them within a
/// second, so [`CLIENT_IDLE_TIME`] decides there. In a stalled group, time alone expires no client.
pub const CLIENT_IDLE_ENTRIES: u64 = 10_000;

/// Milliseconds for which a client must be idle before it expires. This is longer than any program
/// automatically retries one write.
pub const CLIENT_IDLE_TIME: u64 = 15 * 60 * 1_000;

/// The most milliseconds by which one entry advances the client table's clock. A clock jump thus
/// costs a client at most a fifteenth of its idle time.
pub const CLIENT_CLOCK_STEP: u64 = 60 * 1_000;

/// The most numbers and records of expired clients that one entry removes. That takes well under a
/// millisecond, and is more than one entry adds.
pub const CLIENT_SWEEP: u64 = 64;

/// Bytes above the quota up to which leases are still granted, because a worker needs one to drain
/// a queue: about a thousand leases.
pub(crate) const LEASE_RESERVE_BYTES: u64 = 128 << 10;

/// Live leases that a group may have however far its state is above the quota, as it is after the
/// quota was lowered.
pub(crate) const RESERVED_LEASES: u64 = 1_024;

/// Clients and commands in the client table's cache before it is flushed: one client with a full
/// window, or 2,500 clients with one command each. The limit changes no result.
pub const CLIENT_CHANGES: usize = 5_000;

/// Bytes that the cached commands will have in the tree.
pub const CLIENT_CHANGED_BYTES: usize = 1 << 20;

const _: () = assert!(CLIENT_CLOCK_STEP * 15 <= CLIENT_IDLE_TIME);
const _: () = assert!(CLIENT_OUTCOME_BYTES <= OUTCOME_BYTES && OUTCOME_BYTES < VALUE);
const _: () = assert!(CLIENT_WINDOW <= CLIENT_NUMBERS && CLIENTS <= CLIENT_NUMBERS);
const _: () = assert!(INLINE_VALUE < PIECE as u64);
const _: () = assert!(PIECE + KEY < quorate_core::limits::BULK_FRAME);

/// The tokens that a group stores.
pub(crate) const TOKENS: usize = 100_000;

/// The milliseconds for which an expired token stays listed. If the group's time is ahead by less
/// than this week, no valid token is removed.
pub(crate) const EXPIRED_TOKEN_TIME: u64 = 7 * 24 * 60 * 60 * 1_000;

/// The expired tokens that one edit removes, which keeps the edit near 100 KiB.
pub(crate) const EXPIRED_TOKENS: usize = 1_024;

/// The grants of one token.
pub(crate) const GRANTS: usize = 64;

/// The bytes of a token's name.
pub(crate) const TOKEN_NAME: usize = 64;

/// The bytes of the collection's name and the prefix in one grant.
pub(crate) const GRANT_BYTES: usize = 1_024;

/// The invitations that have not expired.
pub(crate) const INVITATIONS: usize = 1_024;

/// The listed keys of a group, and also its revoked keys. The oldest revoked key is forgotten, and
/// is then merely unlisted.
pub(crate) const LISTED_PEERS: usize = 1_024;

/// The devices whose outboxes a group remembers. Retired devices do not count.
pub(crate) const DEVICES: u64 = 1 << 20;

/// The receipts that one device has not acknowledged.
pub(crate) const RECEIPTS: u64 = 1_024;

/// The bytes of the outcome in one receipt. The receipt of a longer outcome has only the verdict.
pub(crate) const RECEIPT_BYTES: usize = 16 << 10;
