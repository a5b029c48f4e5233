//! Every limit of the transport, with the reason for its number.
//!
//! The core defines the frame sizes. The limits here bound the memory per link and the time per
//! unauthenticated peer. The queue limits also apply to in-process links, where a frame counts
//! until the other driver has taken it.

use std::time::Duration;

pub use quorate_core::limits::{BULK_FRAME, CONTROL_FRAME, ENTRIES_FRAME, HELLO_FRAME};

#[allow(deprecated)]
pub use crate::compat::limits::*;

/// Bytes queued for sending on a link's control lane: hundreds of the largest frames, or a minute
/// of heartbeats. A peer that lags further is of no use to a quorum.
pub const CONTROL_QUEUE: usize = 1 << 20;

/// TCP connections for crash detection that have not sent their proof, per listener. Each costs a
/// file descriptor and no buffer. Apart from these, each link holds at most two.
pub(crate) const CRASH_HANDSHAKES: usize = 32;

/// The time for the handshake of such a connection: two round trips of the longest links, and a
/// lost packet.
pub(crate) const CRASH_HANDSHAKE_TIME: Duration = Duration::from_secs(3);

/// Bytes queued for sending on one entries lane. That is several times the core's limit on
/// unacknowledged entries per follower, so only a peer that has stopped reading reaches it.
pub const ENTRIES_QUEUE: usize = 32 << 20;

/// Bytes queued for sending on a link's bulk lane: one reply for each fetch that the core allows a
/// peer to have in flight, plus one.
pub const BULK_QUEUE: usize = (quorate_core::limits::FETCHES_PER_PEER + 1) * BULK_FRAME;

/// Bytes passed to QUIC in one write: enough to fill many packets, and few enough that the queue's
/// accounting stays close to what was written.
pub const WRITE_BATCH: usize = 1 << 20;

/// Frames up to this size are coalesced into blocks. A block of many frames is one segment for
/// QUIC, and copying a frame of this size costs less than a separate segment.
pub const COALESCE_FRAME: usize = 8 << 10;

/// Size at which a block of small frames is closed.
pub const COALESCE_BLOCK: usize = 64 << 10;

/// Chunks taken from a stream in one read: about one GSO burst, so that the lock is taken per burst
/// and not per packet.
pub const READ_CHUNKS: usize = 64;

/// Spare capacity that a frame's buffer may always reserve. A buffer that has received more may
/// double its size.
pub const RESERVE_AHEAD: usize = 64 << 10;

/// Bytes that each frame in a receive queue is charged in addition to its length.
pub const FRAME_OVERHEAD: usize = 64;

/// Bytes of control frames received and not yet taken by the driver, per link.
pub const CONTROL_INBOX: usize = 1 << 20;

/// Bytes of other frames received and not yet taken by the driver, per link. At the limit the
/// stream is not read, and QUIC applies backpressure to the peer.
pub const DATA_INBOX: usize = 8 << 20;

/// Parcels (events, or the frames of one read) in each of the driver's two queues. The links'
/// budgets bound the memory, so this limit bounds only the count. It must never stop a reader: a
/// stream with about 2,000 unread small packets fails the connection; see [`STREAM_WINDOW`].
pub const INBOX_PARCELS: usize = 1 << 20;

/// Control events that are taken in a row while data events wait. The limit keeps one peer's
/// control traffic from starving the entries of all peers.
pub const CONTROL_STREAK: u32 = 64;

/// Bulk messages of one link that are reassembled at a time. The others wait in QUIC's window.
/// Each of them reserves its announced length, so a link reserves at most 16 MiB.
pub const BULK_READERS: usize = 4;

/// Bytes of one introduction: the addresses of several hundred peers.
pub const INTRODUCTION: usize = 64 << 10;

/// Bytes of introductions queued for sending on a link. Further ones are dropped, because they are
/// only hints.
pub const INTRODUCTION_QUEUE: usize = 4 * INTRODUCTION;

/// Addresses of one peer in an introduction: more than a machine has interfaces.
pub const INTRODUCTION_ADDRESSES: usize = 32;

/// Entries lanes a peer may have open on one link: as many as the core has groups.
pub const ENTRIES_LANES: usize = quorate_core::limits::GROUPS;

/// How long a group's previous entries lane may stay open on the receiver after the next one has
/// begun.
pub const LANE_END: Duration = Duration::from_secs(1);

/// Bulk messages that a peer may have in flight at a time.
pub const BULK_STREAMS: usize = 256;

/// The receive window of one stream, in bytes.
///
/// noq 1.4 fails the whole connection once a stream holds more than 2,048 received pieces that it
/// cannot merge. With a larger window, one lost packet on a loaded LAN is enough for that. This
/// window is about 900 full packets, which stay within the bound even if a small packet follows
/// each.
pub const STREAM_WINDOW: u32 = 1_250_000;

/// The connection window of an unauthenticated peer: enough for its first frame, and so small that
/// a thousand unauthenticated peers cost less than one member.
pub const HANDSHAKE_WINDOW: u32 = 8 << 10;

/// Bytes of control frames that are read from an unauthenticated peer: its first frame, and a proof
/// for each group that a peer may have. All unauthenticated peers together cost about as much as
/// one member.
pub const HANDSHAKE: usize = HELLO_FRAME + quorate_core::limits::GROUPS * 48;

/// The time that a peer has to authenticate, including opening its stream and sending its first
/// frame.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// Links of one peer, in both directions. Further incoming links are refused at once. The limit
/// allows two links per peer, because peers that dial each other briefly have two.
pub const LINKS: usize = 2 * quorate_core::limits::PEERS + UNAUTHENTICATED_LINKS;

/// Incoming links that are not authenticated yet. Further ones are refused at once.
pub const UNAUTHENTICATED_LINKS: usize = 256;

/// Connections of clients that have shown a valid token.
pub(crate) const CLIENT_CONNECTIONS: usize = 512;

/// Connections of clients that have not. A further one closes the oldest, which has then had more
/// than a second at the highest sustained rate of handshakes.
pub(crate) const UNAUTHENTICATED_CLIENTS: usize = 256;

/// Open streams of an authenticated client. The client waits for a further one.
pub(crate) const CLIENT_STREAMS: u32 = 256;

/// The receive window of an authenticated client, over all streams: the largest command.
pub(crate) const CLIENT_WINDOW: u32 = 1 << 20;

/// A client's own receive window over all streams. Only the streams' windows bound its memory,
/// because watches that nobody reads would otherwise block all other requests.
pub(crate) const DIALER_WINDOW: u32 = 2 * CLIENT_STREAMS * STREAM_WINDOW;

/// The time in which clients earn one more handshake: many times what a handshake costs.
pub(crate) const CLIENT_HANDSHAKE_INTERVAL: Duration = Duration::from_millis(10);

/// Handshakes of clients that may arrive at once, which delay a heartbeat by tens of milliseconds.
pub(crate) const CLIENT_HANDSHAKE_BURST: u32 = 32;

/// Dials in progress: one for each peer that the core tracks.
pub const DIALS: usize = quorate_core::limits::PEERS;

/// How long one dial may take.
pub const DIAL_TIME: Duration = Duration::from_secs(5);

/// How long a graceful shutdown waits for the last control frames to be acknowledged.
pub const FLUSH_TIME: Duration = Duration::from_millis(500);

/// Bytes of a close reason that are sent to the peer, which easily fit into one packet.
pub const REASON: usize = 512;

/// Peers of one network read from a rendezvous directory.
pub const RENDEZVOUS_PEERS: usize = quorate_core::limits::PEERS;

/// Bytes of one peer's record in a rendezvous directory.
pub const RENDEZVOUS_CARD: usize = 16 << 10;

/// Bootstrap guards of one group, one per data directory: more than a group has voters. One guard
/// is enough to prevent a second bootstrap.
pub const BOOTSTRAP_GUARDS: usize = 64;

/// Bytes of one guard, which exceeds the longest path on any system.
pub const BOOTSTRAP_GUARD_BYTES: usize = 64 << 10;

/// Discovery events queued for the driver. At the limit, the watcher waits for room.
pub const SIGHTINGS: usize = 256;

/// How long a key probe may take: several round trips across the world, with one lost packet.
pub const PROBE_TIME: Duration = Duration::from_secs(2);

/// How long a starting peer waits for its relay before it prints a ticket without one.
pub const RELAY_WAIT: Duration = Duration::from_secs(5);

/// The time after a transport's start in which a dial through a relay waits for the public address.
pub(crate) const PUBLIC_ADDRESS_WAIT: Duration = Duration::from_secs(2);

/// Attempts to find a port that is free in both IPv4 and IPv6.
pub const PORT_ATTEMPTS: usize = 16;

/// Addresses that a lookup publishes. A signed record holds 1,000 bytes.
pub const PUBLISHED_ADDRESSES: usize = 10;

/// The time after which a publication to the DHT is first checked, and repeated if it has failed.
pub const DHT_RETRY_MIN: Duration = Duration::from_secs(3);

/// The longest backoff between attempts to publish to the DHT.
pub const DHT_RETRY_MAX: Duration = Duration::from_secs(60);

/// The time between checks that the DHT still has this peer's record. Each costs one lookup.
#[cfg(feature = "dht-lookup")]
pub(crate) const DHT_CHECK: Duration = Duration::from_secs(600);

/// Addresses of one bootstrap node's name that are used. Any one of them leads to the whole DHT.
#[cfg(feature = "dht-lookup")]
pub(crate) const DHT_NODE_RECORDS: usize = 16;

/// DHT nodes that one lookup starts as its bootstrap addresses change. The library cannot stop a
/// node that has published, so each keeps its socket.
#[cfg(feature = "dht-lookup")]
pub(crate) const DHT_STARTS: usize = 16;

/// Peers with a known key that LAN discovery tracks.
pub const LAN_PEERS: usize = quorate_core::limits::PEERS;

/// Peers with an unknown key that LAN discovery counts. They are kept apart from [`LAN_PEERS`], so
/// invented announcements cannot displace a real peer.
pub const LAN_OTHER_PEERS: usize = 256;

/// Distinct group keys that one peer announces on the LAN.
pub const LAN_KEYS: usize = 32;

/// Addresses in one announcement.
pub const LAN_ADDRESSES: usize = 16;

/// Multicast sockets, one per interface and IP version.
pub const LAN_SOCKETS: usize = 64;

/// Bytes of an mDNS packet, as in RFC 6762.
pub const LAN_PACKET: usize = 9_000;

/// The time between attempts to use an interface on which mDNS has failed.
pub const LAN_INTERVAL: Duration = Duration::from_secs(3);

/// The shortest time between unicast responses on one socket, which bounds the traffic that
/// queries can cause.
pub const LAN_MIN_INTERVAL: Duration = Duration::from_millis(250);

/// The shortest time between multicast responses on one socket, and between queries (RFC 6762).
#[cfg(feature = "mdns")]
pub(crate) const LAN_MULTICAST_INTERVAL: Duration = Duration::from_secs(1);

/// How long resolvers keep a member's address for the group's name, and the time between the
/// members' own queries for that name. Chromium keeps an address for another minute.
#[cfg(feature = "mdns")]
pub(crate) const LAN_NAME_TTL: Duration = Duration::from_secs(10);

/// How long a peer listens for an owner of the name before it answers: three queries.
#[cfg(feature = "mdns")]
pub(crate) const LAN_NAME_PROBE: Duration = Duration::from_secs(3);

/// How long the owner of a name must be silent before another group takes it. A restart of the
/// owner's last member takes less.
#[cfg(feature = "mdns")]
pub(crate) const LAN_NAME_VACANCY: Duration = Duration::from_secs(60);

/// The longest time between queries: 80 % of [`LAN_EXPIRY`], when RFC 6762 renews a record.
#[cfg(feature = "mdns")]
pub(crate) const LAN_QUERY_INTERVAL: Duration = Duration::from_secs(12);

/// The age at which a peer has missed a query, and is asked again before it expires.
#[cfg(feature = "mdns")]
pub(crate) const LAN_REFRESH: Duration = Duration::from_millis(12_500);

/// How long an announcement is valid, which is also the TTL of its records.
pub const LAN_EXPIRY: Duration = Duration::from_secs(15);

/// Authenticated mesh connections of one peer, over all protocols and both directions.
pub const MESH_CONNECTIONS: usize = 4_096;

/// Open streams on one mesh connection. The dialer waits for a further one.
pub const MESH_STREAMS: usize = 1_024;

/// Bytes of one gossip message: the largest catalog record, with room for the headers.
pub const GOSSIP_MESSAGE: usize = 17 << 10;

/// Hops of one broadcast. No path through the overlay is longer than the number of peers.
pub const GOSSIP_HOPS: u16 = 4_096;

const _: () = assert!(HELLO_FRAME + 64 <= HANDSHAKE_WINDOW as usize);
const _: () = assert!(CONTROL_FRAME <= COALESCE_FRAME);
const _: () = assert!(CONTROL_FRAME + FRAME_OVERHEAD <= CONTROL_INBOX);
const _: () = assert!(ENTRIES_FRAME * 2 <= ENTRIES_QUEUE);
const _: () = assert!(DATA_INBOX <= u32::MAX as usize);
