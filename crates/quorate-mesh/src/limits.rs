//! Every limit of the mesh, with the reason for its value.

use std::time::Duration;

/// Peers in a catalog, including this peer and the peers that are remembered as gone.
pub const CATALOG_PEERS: usize = quorate_core::limits::PEERS;

/// Bytes of all signed records in a catalog: 4 KiB for each of [`CATALOG_PEERS`].
pub const CATALOG_BYTES: usize = 4 << 20;

/// Bytes of one signed record.
pub const RECORD_BYTES: usize = 16 << 10;

/// Bytes of a record's name, tags, streams and functions. The rest of [`RECORD_BYTES`] is reserved
/// for addresses and groups, so that neither can make a record too large.
pub const RECORD_OFFER_BYTES: usize = 8 << 10;

/// Streams, subscriptions and functions in one record, together.
pub const RECORD_OFFERS: usize = 256;

/// Addresses in one record. Relays come first, and further addresses are left out.
pub const RECORD_ADDRESSES: usize = 16;

/// Bytes of an address in a record. A longer relay URL is left out.
pub const RECORD_ADDRESS_BYTES: usize = 128;

/// Groups in one record. Further groups are left out.
pub const RECORD_GROUPS: usize = 64;

/// Bytes of a group's name in a record. A longer name is cut.
pub const RECORD_GROUP_NAME_BYTES: usize = 64;

/// Tags of one peer.
pub const TAGS: usize = 64;

/// Bytes of the name of a peer, a stream or a function, and of a tag's key.
pub const NAME_BYTES: usize = 128;

/// Bytes of a tag's value.
pub const TAG_VALUE_BYTES: usize = 256;

/// The shortest time between two versions of a peer's record. Changes within it share a version.
pub const PUBLISH_INTERVAL: Duration = Duration::from_millis(50);

/// The least time in which the peers of a catalog renew their records after one of them has
/// expired. A peer that does not is suspected.
pub const RECORD_LIFETIME: Duration = Duration::from_secs(60);

/// That time per peer in the catalog, if the product exceeds [`RECORD_LIFETIME`]. A peer thus
/// receives about one renewal per second at most, whatever the size of the network.
pub const RECORD_LIFETIME_PER_PEER: Duration = Duration::from_secs(3);

/// The lifetime that a record states, which is the longest that any release accepts. Its peer
/// renews it after a third of the lifetime.
pub(crate) const STATED_LIFETIME: Duration =
    RECORD_LIFETIME_PER_PEER.saturating_mul(CATALOG_PEERS as u32);

/// How long a suspected peer has to publish a new record before it expires.
pub const SUSPICION_TIME: Duration = Duration::from_secs(5);

/// How long a peer that is gone is remembered, to reject its old records and to redial it.
pub const TOMBSTONE_TIME: Duration = Duration::from_secs(3_600);

/// The time from a change to the next digest to the neighbors, which repairs what gossip has lost.
pub const DIGEST_INTERVAL: Duration = Duration::from_secs(10);

/// The time between digests while nothing changes.
pub(crate) const IDLE_DIGEST_INTERVAL: Duration = Duration::from_secs(60);

/// The delay of the digest that passes repaired records on, so that one digest covers many.
pub const DIGEST_DELAY: Duration = Duration::from_millis(100);

/// The time between checks for expired records and for peers to join through.
pub const CATALOG_TICK: Duration = Duration::from_millis(250);

/// Joins that may start in one [`CATALOG_TICK`]. One join finds all peers that its contact knows.
pub const JOINS_PER_TICK: usize = 3;

/// How long an unanswered dial counts against [`JOINS_PER_TICK`]. More handshakes would only slow
/// an overloaded machine down, but a dead peer must not hold its slot for the whole dial.
pub const JOIN_PATIENCE: Duration = Duration::from_secs(2);

/// The longest backoff between attempts to join through one peer.
pub const JOIN_BACKOFF: Duration = Duration::from_secs(30);

/// Peers with a catalog session. Only 5 are neighbors, and the others close after
/// [`SESSION_LINGER`].
pub const SESSIONS: usize = 256;

/// How long a session with a peer that is not a neighbor stays open.
pub const SESSION_LINGER: Duration = Duration::from_secs(5);

/// Bytes of one catalog message: a summary of [`CATALOG_PEERS`] peers.
pub const SESSION_MESSAGE_BYTES: usize = 64 << 10;

/// Bytes that wait to be sent on one session: a whole catalog, and the gossip meanwhile. A peer
/// that falls further behind loses the session.
pub const SESSION_QUEUE_BYTES: usize = CATALOG_BYTES + (1 << 20);

/// The least that a message counts towards a session's limits, which bounds their number too.
pub const SESSION_MESSAGE_COST: usize = 256;

/// Bytes per second that are read from one session. Gossip keeps each message for 30 seconds.
pub const SESSION_RATE: usize = 1 << 20;

/// Received catalog messages that wait to be handled, over all sessions.
pub const SESSION_INBOX: usize = 256;

/// How long a closing peer waits for its neighbors to receive its departure.
pub const DEPARTURE_TIME: Duration = Duration::from_millis(500);

/// How long a connection for streams or functions stays open without being used.
pub const CONNECTION_IDLE: Duration = Duration::from_secs(60);

/// The time between readings of the RTT of open connections, and between failed RTT probes.
pub const RTT_INTERVAL: Duration = Duration::from_secs(5);

/// The age at which the RTT of an unconnected peer is measured again, if it is read.
pub const RTT_AGE: Duration = Duration::from_secs(300);

/// RTT probes in progress. Each costs one handshake.
pub const RTT_PROBES: usize = 16;

const _: () = assert!(RECORD_BYTES + 256 <= quorate_net::limits::GOSSIP_MESSAGE);
const _: () = assert!(quorate_net::limits::GOSSIP_MESSAGE < SESSION_MESSAGE_BYTES);
const _: () = assert!(CATALOG_PEERS * 52 + 16 <= SESSION_MESSAGE_BYTES);
const _: () = assert!(
    RECORD_OFFER_BYTES
        + RECORD_ADDRESSES * (RECORD_ADDRESS_BYTES + 2)
        + RECORD_GROUPS * (RECORD_GROUP_NAME_BYTES + 17)
        + 256
        <= RECORD_BYTES
);

/// Bytes of an encoded request, reply or application error.
pub const CALL_PAYLOAD: usize = 4 << 20;

/// The default time from the start of a call to its deadline.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(30);

/// The longest timeout of a call. A longer one is shortened to this.
pub const LONGEST_CALL: Duration = Duration::from_secs(365 * 24 * 3_600);

/// The default number of calls that a handler runs at a time.
pub const CALL_CONCURRENCY: u32 = 64;

/// The highest concurrency limit of a handler. A higher one is lowered to this.
pub const CALL_SLOTS: u32 = 1 << 20;

/// Calls that wait at a handler for a slot. Further calls wait at their callers.
pub const CALL_QUEUE: usize = 64;

/// How long a call waits at one handler for a slot before its caller chooses again.
pub const CALL_QUEUE_TIME: Duration = Duration::from_millis(500);

/// Streamed replies that a caller has not consumed. Well below the number of unread packets at
/// which QUIC fails a connection.
pub const CALL_WINDOW: u32 = 256;

/// Bytes of a panic message or another description that a handler sends.
pub(crate) const CALL_DETAIL: usize = 1 << 10;

/// Idle streams that the callers of one peer keep open to each other peer.
pub(crate) const CALL_IDLE_STREAMS: usize = 64;

/// The pause before a call tries the same handler again.
pub(crate) const CALL_BACKOFF: Duration = Duration::from_millis(100);

/// A call is not sent to the same handler again this close to its deadline.
pub(crate) const CALL_RETRY_MARGIN: Duration = Duration::from_millis(200);

/// How long a call waits for a dial, beyond four round trips, before it tries other handlers.
pub(crate) const CALL_DIAL_WAIT: Duration = Duration::from_millis(250);

/// The pause between two dials to an unreachable handler.
pub(crate) const CALL_REDIAL: Duration = Duration::from_millis(500);

/// How long the load that a handler reported counts.
pub(crate) const CALL_LOAD_AGE: Duration = Duration::from_secs(1);

/// The least time that a handler's shutdown takes, so that its last replies leave.
pub(crate) const CALL_LINGER: Duration = Duration::from_millis(100);

/// The resolution at which the round trips of handlers are compared.
pub(crate) const RTT_STEP: Duration = Duration::from_millis(5);

/// Bytes of one encoded stream item. A receiver holds a whole item in memory before it decodes it.
pub const STREAM_ITEM: usize = 4 << 20;

/// Bytes of an item's subject or of a subject filter: the length fits in one byte.
pub const SUBJECT_BYTES: usize = 255;

/// Subject filters of one consumer. A producer evaluates them for every item.
pub const STREAM_FILTERS: usize = 16;

/// Bytes at which a batch of items ends: large enough that the cost per frame is negligible.
pub const STREAM_BATCH: usize = 64 << 10;

/// Default bytes of a producer's buffer: several times [`STREAM_QUEUE`], so that a consumer that
/// keeps up never counts as slow.
pub const STREAM_BUFFER: usize = 8 << 20;

/// Bytes that an item takes in a producer's buffer, beyond its subject and its value.
pub const STREAM_ITEM_OVERHEAD: usize = 96;

/// Default bytes that a consumer queues for each producer: about one QUIC stream window.
pub const STREAM_QUEUE: usize = 1 << 20;

/// Consumers of one producer, including those that may still reconnect. Further consumers wait.
pub const STREAM_CONSUMERS: usize = 1_024;

/// Producers whose positions one consumer remembers. A new producer replaces the disconnected one
/// that was tried longest ago, or waits if there is none.
pub const STREAM_PRODUCERS: usize = 1_024;

/// Default time for which a producer waits for a consumer that lost its connection.
pub const STREAM_RECONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a flush waits for consumers that the catalog lists and that have not connected.
pub const STREAM_CONNECT_GRACE: Duration = Duration::from_secs(3);

/// How long a producer's peer waits for the first frame of a consumer's QUIC stream.
pub const STREAM_REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
