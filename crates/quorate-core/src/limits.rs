//! Every limit of the core, with the reason for its number.

#[allow(deprecated)]
pub use crate::compat::limits::*;

/// The terms from which a new history's first term is drawn; see
/// [`crate::Peer::with_distinct_terms`]. They fit into a varint of three bytes.
pub(crate) const FIRST_TERMS: std::ops::Range<u64> = 100_000..900_000;

/// The most voters in one half of a configuration. Larger quorums cost more than they protect.
pub const VOTERS: usize = 15;

/// Learners of a group: each costs the leader a conversation.
pub const LEARNERS: usize = 256;

/// How far a term may be ahead of the one known here: more elections than any group will hold, and
/// few enough that what is left of the numbers cannot be used up.
pub const TERM_JUMP: u64 = 1 << 32;

/// The last index that a log is taken to reach: a snapshot of a later one is nobody's, and would
/// leave too few numbers for what comes after it.
pub const LAST_INDEX: u64 = 1 << 62;

/// Peers of a network that one peer keeps links to.
pub const PEERS: usize = 1_024;

/// The longest round-trip time that election timeouts are scaled for: four times that of a
/// geostationary satellite link. The cap also limits what a peer can claim.
pub const ROUND_TRIP: std::time::Duration = std::time::Duration::from_millis(2_500);

/// Boots of one incarnation that are told apart: one that is further ahead of the boot that a peer
/// remembers is believed.
pub const LINEAGE: usize = 16;

/// Boots of others that one peer remembers, voters first, then learners, then who was a member
/// once: as many as it has links to.
pub const BOOTS: usize = PEERS;

/// Groups one peer takes part in.
pub const GROUPS: usize = 4_096;

/// A frame on the control lane: what fits a few packets, so that it never waits long.
pub const CONTROL_FRAME: usize = 4 << 10;

/// A stranger's first frame: a handshake with a few proofs.
pub const HELLO_FRAME: usize = 1 << 10;

/// Proofs in a handshake's first frame; more groups are proven after it.
pub const HELLO_PROOFS: usize = 16;

/// The largest command that a client may send, in bytes.
pub const COMMAND: usize = 1 << 20;

/// Bytes of entries in one frame: large enough for the wire, small enough to keep time slices.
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

/// Bytes of entries on their way to one follower without an ack: half the connection's window.
pub const INFLIGHT_BYTES: usize = 8 << 20;

/// Bytes of entries that a leader begins with, before it knows how long an answer takes: half a
/// second of a slow link.
pub const WINDOW_FIRST: usize = 512 << 10;

/// Bytes of entries that may always be on their way: an eighth of a second of a slow link.
pub const WINDOW_LEAST: usize = 128 << 10;

/// Bytes of what a machine answers to a command that came through another peer: what is larger does
/// not fit into a frame.
pub const OUTCOME: usize = APPEND_BYTES + COMMAND;

/// Frames of entries on their way to one follower without an ack.
pub const INFLIGHT_FRAMES: usize = 256;

/// Referrals on their way to one follower: enough to keep a few providers busy, and a few megabytes
/// where their entries wait for those before them.
pub const DELEGATED_APPENDS: usize = 8;

/// Bytes of entries that a peer replays to others within a heartbeat: a few bytes ask for them.
pub const REPLAYED_BYTES: usize = DELEGATED_APPENDS * APPEND_BYTES;

/// Bytes of commands a leader holds without a commit, or that its own disk has not taken, before it
/// answers Busy.
pub const UNCOMMITTED_BYTES: usize = 64 << 20;

/// Other histories of a group that a peer keeps in mind: there are two where a network was split
/// when the group was founded, hardly ever three.
pub const OTHER_HISTORIES: usize = 16;

/// Histories of a group that a peer remembers to have refused, the oldest forgotten first.
///
/// Each stands for one genesis that was proposed where another one held; a group that forms in
/// peace refuses none.
pub const REFUSED: usize = 256;

/// Refusals that wait for the disk, per group; more proposals are not answered until then.
pub const REFUSALS_UNDER_WAY: usize = 64;

/// Dissolved histories of a group that a peer remembers; a peer goes from one history to another
/// once for each time that the group was founded apart.
pub const TOMBSTONES: usize = 64;

/// Commands and reads that wait here for a leader or a commit, per group.
pub const WAITING: usize = 65_536;

/// Proposals of all peers that wait for their entries' commits on the leader, per group: a few
/// peers at their own limits.
pub const ORDERED: usize = 4 * WAITING;

/// Wishes to hand the lead over that wait here, and as many to leave: what people and programs that
/// stop ask for, never what clients do in bulk.
pub const ADMIN_REQUESTS: usize = 64;

/// Removed and demoted peers that a configuration records. They count toward [`LEARNERS`], and the
/// oldest removal of an absent peer is dropped first.
pub const HOLDS: usize = 128;

/// Answers to membership changes that a leader keeps, to recognize a repeated request.
pub const MEMBER_ANSWERS: usize = 4 * ADMIN_REQUESTS;

/// Bytes of a member's name: as many as a DNS label has.
pub const MEMBER_NAME: usize = 63;

/// Bytes of committed entries handed to the state in one operation: bounds a step's apply.
pub const APPLY_BYTES: usize = 1 << 20;

/// Entries handed to the state in one operation.
pub const APPLY_ENTRIES: usize = 4_096;

/// Snapshots one peer keeps per group; the oldest idle one goes first.
pub const SNAPSHOTS: usize = 4;

/// Anchors of which one peer remembers the voters' digests: those of live snapshots, and as many.
pub const TALLIES: usize = 2 * SNAPSHOTS;

/// Bytes of log that live snapshots may pin beyond the reserve: what joins must replay at the end.
pub const PINNED_BYTES: u64 = 256 << 20;

/// Entries that are dropped from a log at once: some milliseconds' work.
pub const PRUNED_ENTRIES: u64 = 16_384;

/// Bytes of the longest log that is written once more for the sake of old segments: it goes into
/// one write, and a peer has thousands of groups.
///
/// More than the reserve of [`crate::GroupProfile::lan`] and the quarter that it may exceed that
/// by, so that a longer log is one that a checkpoint makes shorter.
pub const COPIED_LOG: u64 = 12 << 20;

/// Requesters one marker names; the rest waits for the next.
pub const REQUESTERS: usize = 64;

/// Fetches one provider works on for one peer at a time.
pub const FETCHES_PER_PEER: usize = 16;

/// Fetches a session has under way at one provider: the credit that keeps bulk below half of the
/// connection's window.
pub const FETCHES_IN_FLIGHT: usize = 4;

/// Bytes of a piece of a large value: the largest part of a snapshot that comes at once or not at
/// all.
pub const PIECE: u64 = 256 << 10;

/// Items one fetch may ask for, whatever it says.
pub const FETCH_ITEMS: u64 = 65_536;

/// Bytes one fetch may ask for, whatever it says.
pub const FETCH_BYTES: u64 = 2 << 20;

/// Bytes of entries after the anchor that a session stages; beyond, it asks for a newer anchor.
///
/// More than a leader holds without a commit: that commit may wait for the very voter that stages,
/// and no anchor is newer than what is committed.
pub const STAGED_BYTES: usize = 128 << 20;

const _: () = assert!(STAGED_BYTES > UNCOMMITTED_BYTES + COMMAND);

/// Providers one session asks; the leader and the voters find room beyond that.
pub const PROVIDERS: usize = 64;

/// Other late peers that one session shares the work with: each is told of every chunk.
pub const SWARM_PEERS: usize = 32;

/// Ranges of which a late peer says that it holds them: about two for each stripe, in a kilobyte.
pub const HELD_RANGES: usize = 2 * SWARM_PEERS;

/// Anchors one session remembers: what so many providers may keep.
pub const ANCHORS: usize = PROVIDERS * SNAPSHOTS;

/// Bytes one session has asked for and not yet verified, over all providers: what it holds in
/// memory beside the parts that the state keeps.
pub const ASKED_BYTES: u64 = 32 << 20;

/// Fetches a session remembers after their time, so that late answers are still of use.
pub const LATE_FETCHES: usize = 256;

/// Requests for snapshots that wait on a leader; one per peer.
pub const SNAPSHOT_REQUESTS: usize = PEERS;

/// Reads of snapshots handed to the state at once: enough that it never waits for the next step,
/// few enough that an apply behind them does not wait long.
pub const READS: usize = 2;

/// Bytes of what a machine said when it failed: a line for people.
pub const FAILURE_TEXT: usize = 1 << 10;

const _: () = assert!(HELLO_FRAME <= CONTROL_FRAME);
const _: () = assert!(APPEND_BYTES < ENTRIES_FRAME && COMMAND < ENTRIES_FRAME);
const _: () = assert!(FETCH_BYTES < BULK_FRAME as u64);

/// Nodes in an outline: where most of what was looked at is here, the next ones are told in small
/// steps, a few kilobytes each.
pub const OUTLINE_NODES: u64 = 256;

/// Nodes in an outline where most is not here: so many at once that few questions are left.
pub const WIDE_OUTLINE_NODES: u64 = 1_024;

/// Bytes of an outline: its nodes have some forty each, and those beside them count for few.
pub const OUTLINE_BYTES: u64 = 64 << 10;

/// Bytes of a sketch, which has room for four items of almost 4 KiB. A request for an outline with
/// exactly this `max_bytes` accepts a sketch instead. Release 0.1.0 always sends [`OUTLINE_BYTES`].
pub const SKETCH_BYTES: u64 = 16 << 10;
