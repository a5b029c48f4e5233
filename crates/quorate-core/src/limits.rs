//! Every limit of the core, with the reason for its number.

#[allow(deprecated)]
pub use crate::compat::limits::*;

/// The terms from which a new history's first term is drawn; see
/// [`crate::Peer::with_distinct_terms`]. They fit into a varint of three bytes.
pub(crate) const FIRST_TERMS: std::ops::Range<u64> = 100_000..900_000;

/// The most terms that a lone voter skips at an election. A copy of its data directory then picks
/// the same term once in this many cases, and terms still grow slowly.
pub(crate) const SKIPPED_TERMS: u64 = 10_000;

/// The most voters in one half of a configuration. Larger quorums cost more than they protect.
pub const VOTERS: usize = 15;

/// Learners of a group. Each costs the leader a replication stream.
pub const LEARNERS: usize = 256;

/// The most members that all have links to each other. A link costs keep-alives on both sides.
pub(crate) const FULL_MESH: usize = 5;

/// Learners up to which the leader sends every member its entries itself.
pub(crate) const FEW_LEARNERS: usize = 4;

/// Children that the leader assigns to one member.
pub(crate) const FAN_OUT: usize = 4;

/// Subscriptions that one member serves. Former children may not have ended theirs yet.
pub(crate) const CHILDREN: usize = 2 * FAN_OUT;

/// The longest delay of an idle learner's heartbeats. With an election timeout of the WAN profile
/// it stays below the time after which a peer without contact refuses tokens.
pub(crate) const IDLE_SLACK: std::time::Duration = std::time::Duration::from_millis(3_500);

/// How far a received term may exceed the local one: more elections than any group will hold, and
/// too few to exhaust the term numbers.
pub const TERM_JUMP: u64 = 1 << 32;

/// The highest index that a snapshot may claim. A higher one would leave too few indexes for later
/// entries.
pub const LAST_INDEX: u64 = 1 << 62;

/// Peers of a network that one peer keeps links to.
pub const PEERS: usize = 1_024;

/// The longest round-trip time that election timeouts are scaled for: four times that of a
/// geostationary satellite link. The cap also limits what a peer can claim.
pub const ROUND_TRIP: std::time::Duration = std::time::Duration::from_millis(2_500);

/// Boots that an incarnation states. A boot that is further ahead of the stored one is accepted
/// unchecked.
pub const LINEAGE: usize = 16;

/// Boots of other peers that one peer stores: voters first, then learners, then former members.
pub const BOOTS: usize = PEERS;

/// Groups one peer takes part in.
pub const GROUPS: usize = 4_096;

/// Bytes of a frame on the control lane: a few packets, so that the frame never waits long.
pub const CONTROL_FRAME: usize = 4 << 10;

/// The first frame of an unauthenticated peer: a handshake with a few proofs.
pub const HELLO_FRAME: usize = 1 << 10;

/// Proofs in a handshake's first frame; more groups are proven after it.
pub const HELLO_PROOFS: usize = 16;

/// The members' secrets that a closed group remembers, and that a peer proves in a handshake.
pub const SECRETS: usize = 8;

/// The proofs of members' secrets on one link, for all groups together.
pub(crate) const SECRET_PROOFS: usize = 256;

/// The largest command that a client may send, in bytes.
pub const COMMAND: usize = 1 << 20;

/// Bytes of entries in one frame: enough to use the link well, and few enough to keep steps short.
pub const APPEND_BYTES: usize = 512 << 10;

/// Entries in one frame.
pub const APPEND_ENTRIES: usize = 8_192;

/// Bytes of entries per second that a process serves to recoveries from history: about a quarter
/// of a gigabit link, so that replication keeps most of it.
pub const LOG_FETCH_RATE: usize = 32 << 20;

/// Bytes waiting to be sent on a link above which a request for entries is refused as busy: far
/// below the size at which the transport closes the link.
pub const LOG_FETCH_QUEUE: usize = 8 << 20;

/// A frame on an entries lane: one batch, or one largest command, and its header.
pub const ENTRIES_FRAME: usize = APPEND_BYTES + COMMAND + (64 << 10);

/// A frame on the bulk lane: a batch rounded up to a leaf, or a piece, with its proof.
pub const BULK_FRAME: usize = 4 << 20;

/// Bytes of one fragment of a large frame: half a second of a 256 kbit/s link.
pub(crate) const FRAGMENT: usize = 16 << 10;

/// Fragments that one link carries. A link that has lasted for 8 MiB loses little with one frame.
pub(crate) const LINK_FRAGMENTS: usize = 512;

/// Fragments of incomplete frames that a peer keeps for its next links.
pub(crate) const HELD_FRAGMENTS: usize = 128;

const _: () = assert!(HELD_FRAGMENTS * FRAGMENT > ENTRIES_FRAME);

/// Unacknowledged bytes of entries per follower: half the connection's window.
pub const INFLIGHT_BYTES: usize = 8 << 20;

/// The initial window of a replication stream, before any delay is measured: half a second of a
/// slow link.
pub const WINDOW_FIRST: usize = 512 << 10;

/// The smallest window of a replication stream: an eighth of a second of a slow link.
pub const WINDOW_LEAST: usize = 128 << 10;

/// Bytes of the outcome of a forwarded command. A larger outcome does not fit into a frame.
pub const OUTCOME: usize = APPEND_BYTES + COMMAND;

/// Unacknowledged frames of entries per follower.
pub const INFLIGHT_FRAMES: usize = 256;

/// Unacknowledged delegated appends per follower: enough to keep a few providers busy, while the
/// entries that arrive out of order take only a few megabytes.
pub const DELEGATED_APPENDS: usize = 8;

/// Bytes of entries that a provider serves per heartbeat. A request is tiny, so the reply needs a
/// rate limit.
pub const REPLAYED_BYTES: usize = DELEGATED_APPENDS * APPEND_BYTES;

/// Delegated appends that a follower fetches at once if it chooses its providers: a full window.
pub(crate) const REPLAY_APPENDS: usize = INFLIGHT_BYTES / APPEND_BYTES;

/// Delegated appends whose hashes such a follower holds: two minutes of a replay, or 128 MiB.
pub(crate) const REPLAY_HASHES: usize = INFLIGHT_FRAMES;

/// Requests for entries that wait at one provider, for its disk or its rate limits.
pub(crate) const REPLAY_REQUESTS: usize = 8 * REPLAY_APPENDS;

/// Bytes of commands that are uncommitted, or not yet durable on the leader, before the leader
/// answers `Busy`.
pub const UNCOMMITTED_BYTES: usize = 64 << 20;

/// Other histories of a group that a peer tracks. A bootstrap during a partition creates two, and
/// rarely three.
pub const OTHER_HISTORIES: usize = 16;

/// Refused histories of a group that a peer remembers; the oldest is dropped first.
///
/// Each is a genesis that was proposed after the peer had accepted another. An undisturbed
/// bootstrap refuses none.
pub const REFUSED: usize = 256;

/// Refusals that wait for the disk, per group. Further proposals get no answer until then.
pub const REFUSALS_UNDER_WAY: usize = 64;

/// Dissolved histories of a group that a peer remembers. Each split brain adds one.
pub const TOMBSTONES: usize = 64;

/// Commands and reads that wait at one peer for a leader or a commit, per group.
pub const WAITING: usize = 65_536;

/// Proposals of all peers that wait for their entries' commits on the leader, per group: a few
/// peers at their own limits.
pub const ORDERED: usize = 4 * WAITING;

/// Pending requests of each administrative kind, such as leadership transfer or leave. They come
/// from operators and shutdowns, never in bulk.
pub const ADMIN_REQUESTS: usize = 64;

/// Removed and demoted peers that a configuration records. They count toward [`LEARNERS`], and the
/// oldest removal of an absent peer is dropped first.
pub const HOLDS: usize = 128;

/// Answers to membership changes that a leader keeps, to recognize a repeated request.
pub const MEMBER_ANSWERS: usize = 4 * ADMIN_REQUESTS;

/// Bytes of a member's name or zone: as many as a DNS label has.
pub const MEMBER_NAME: usize = 63;

/// Bytes of committed entries handed to the state in one operation: bounds a step's apply.
pub const APPLY_BYTES: usize = 1 << 20;

/// Entries handed to the state in one operation.
pub const APPLY_ENTRIES: usize = 4_096;

/// Snapshots that one peer keeps per group. The oldest idle snapshot is dropped first.
pub const SNAPSHOTS: usize = 4;

/// Anchors for which a peer remembers the voters' digests: twice the number of live snapshots.
pub const TALLIES: usize = 2 * SNAPSHOTS;

/// Bytes of log that live snapshots may pin beyond the retention limit. A joiner needs those
/// entries after its restore.
pub const PINNED_BYTES: u64 = 256 << 20;

/// Bytes up to which the log on disk grows for a slow reader of evicted entries, if there is space.
pub(crate) const READ_LOG_BYTES: u64 = 4 << 30;

/// Segments of evicted entries that a leader keeps in memory, for followers at different indexes.
pub(crate) const CACHED_SEGMENTS: u64 = 4;

/// Entries that are dropped from a log at once: some milliseconds' work.
pub const PRUNED_ENTRIES: u64 = 16_384;

/// Bytes of the longest log that is rewritten to free old segments. The copy is one write, and a
/// peer may have thousands of groups.
///
/// It exceeds the retention of [`crate::GroupProfile::lan`] plus its slack of a quarter, so a
/// checkpoint can shorten any longer log.
pub const COPIED_LOG: u64 = 12 << 20;

/// Requesters that one snapshot marker names. The others wait for the next marker.
pub const REQUESTERS: usize = 64;

/// Fetches one provider works on for one peer at a time.
pub const FETCHES_PER_PEER: usize = 16;

/// Fetches that a session has in flight at one provider: enough to fill a long link with small
/// answers, and fewer than the provider accepts.
pub const FETCHES_IN_FLIGHT: usize = 12;

/// Bytes of one piece of a large value, which is the largest indivisible part of a snapshot.
pub const PIECE: u64 = 256 << 10;

/// Items that a provider serves for one fetch, whatever the fetch requests.
pub const FETCH_ITEMS: u64 = 65_536;

/// Bytes that a provider serves for one fetch, whatever the fetch requests.
pub const FETCH_BYTES: u64 = 2 << 20;

/// Bytes of entries after the anchor that a session stages at most. It stops asking for more at
/// half of this, or earlier, and drops them all if a leader sends this much all the same.
pub const STAGED_BYTES: usize = 128 << 20;

const _: () = assert!(STAGED_BYTES / 2 > INFLIGHT_BYTES + ENTRIES_FRAME);

/// Providers that one session asks, not counting the leader and the voters.
pub const PROVIDERS: usize = 64;

/// Other restoring peers with which a session shares the work. A larger crowd forms several
/// swarms.
pub const SWARM_PEERS: usize = 32;

/// Ranges that a restoring peer announces: about two per stripe, in one kilobyte.
pub const HELD_RANGES: usize = 2 * SWARM_PEERS;

/// Anchors that one session remembers: as many as all its providers may keep.
pub const ANCHORS: usize = PROVIDERS * SNAPSHOTS;

/// Bytes that one session has requested and not yet verified, over all providers: its largest
/// window. This bounds its memory, apart from the restored state.
pub const ASKED_BYTES: u64 = 32 << 20;

/// Ranges in one request for fingerprints or items. They fit into a control frame.
pub(crate) const SELECTED_RANGES: usize = 256;

/// Timed-out fetches that a session remembers, so that it can still use late answers.
pub const LATE_FETCHES: usize = 256;

/// Requests for snapshots that wait on a leader; one per peer.
pub const SNAPSHOT_REQUESTS: usize = PEERS;

/// Snapshot reads that are queued at the state: enough to keep it busy, and few enough not to delay
/// an apply.
pub const READS: usize = 2;

/// Bytes of a failed state machine's error message.
pub const FAILURE_TEXT: usize = 1 << 10;

const _: () = assert!(HELLO_FRAME <= CONTROL_FRAME);
const _: () = assert!(APPEND_BYTES < ENTRIES_FRAME && COMMAND < ENTRIES_FRAME);
const _: () = assert!(FETCHES_IN_FLIGHT < FETCHES_PER_PEER);
const _: () = assert!(FETCH_BYTES < BULK_FRAME as u64);

/// Nodes in an outline while most nodes are found locally, so that each step costs a few kilobytes.
pub const OUTLINE_NODES: u64 = 256;

/// Nodes in an outline while most nodes are missing, so that few requests are needed.
pub const WIDE_OUTLINE_NODES: u64 = 1_024;

/// Bytes of an outline. A node takes about 40 bytes, and the proof adds little.
pub const OUTLINE_BYTES: u64 = 64 << 10;

/// Bytes of a sketch, which has room for four items of almost 4 KiB. A request for an outline with
/// exactly this `max_bytes` accepts a sketch instead. Release 0.1.0 always sends [`OUTLINE_BYTES`].
pub const SKETCH_BYTES: u64 = 16 << 10;
