//! Every limit of the transport, with the reason for its number.
//!
//! Frame sizes are the core's; what is here bounds memory per link and time per unauthenticated
//! peer. What bounds queues holds for links within a process too, until the other driver has taken
//! the frame.

use std::time::Duration;

pub use quorate_core::limits::{BULK_FRAME, CONTROL_FRAME, ENTRIES_FRAME, HELLO_FRAME};

#[allow(deprecated)]
pub use crate::compat::limits::*;

/// Bytes that wait to be written on a link's control lane: hundreds of the largest frames, or a
/// minute of heartbeats; a peer that far behind is of no use to a quorum.
pub const CONTROL_QUEUE: usize = 1 << 20;

/// Bytes that wait to be written on one entries lane: several times what the core keeps unacked
/// towards one follower, so that only a peer that has stopped reading reaches it.
pub const ENTRIES_QUEUE: usize = 32 << 20;

/// Bytes that wait to be written on a link's bulk lane: an answer to every fetch the core allows
/// one peer to have under way, and one more.
pub const BULK_QUEUE: usize = (quorate_core::limits::FETCHES_PER_PEER + 1) * BULK_FRAME;

/// Bytes handed to QUIC in one write: long enough to fill many packets, short enough that the
/// queue's accounting follows what was really written.
pub const WRITE_BATCH: usize = 1 << 20;

/// Frames up to this size are copied together into blocks: one block of many frames costs QUIC
/// one segment, and a copy of this size costs less than a segment of its own.
pub const COALESCE_FRAME: usize = 8 << 10;

/// Size at which a block of small frames is closed.
pub const COALESCE_BLOCK: usize = 64 << 10;

/// Chunks taken from a stream in one go: about one GSO burst, so a lock is paid per burst and
/// not per packet.
pub const READ_CHUNKS: usize = 64;

/// What may be reserved for a frame before its bytes have come, beyond what has come already.
pub const RESERVE_AHEAD: usize = 64 << 10;

/// What one frame in a queue of received frames is charged beyond its bytes.
pub const FRAME_OVERHEAD: usize = 64;

/// Bytes of control frames received and not yet taken by the driver, per link.
pub const CONTROL_INBOX: usize = 1 << 20;

/// Bytes of other frames received and not yet taken by the driver, per link; beyond it the
/// stream is not read and QUIC holds the peer back.
pub const DATA_INBOX: usize = 8 << 20;

/// Parcels (events, or frames read in one go) that wait for the driver, per class. The links'
/// budgets bound memory; this only bounds their number, and must not be what stops a reader: a
/// stream left unread for some 2,000 small packets costs the connection, see [`STREAM_WINDOW`].
pub const INBOX_PARCELS: usize = 1 << 20;

/// Control events taken in a row while others wait: keeps a talkative peer from starving the
/// entries of all.
pub const CONTROL_STREAK: u32 = 64;

/// Bulk messages of one link that are put together at a time; the others wait in QUIC's window.
pub const BULK_READERS: usize = 4;

/// Bytes of one introduction: the addresses of many hundred peers.
pub const INTRODUCTION: usize = 64 << 10;

/// Bytes of introductions that wait to be written on a link; beyond it they are left out, as they
/// are hints.
pub const INTRODUCTION_QUEUE: usize = 4 * INTRODUCTION;

/// Addresses of one peer in an introduction: more than a machine has interfaces.
pub const INTRODUCTION_ADDRESSES: usize = 32;

/// Entries lanes a peer may have open on one link: as many as the core has groups.
pub const ENTRIES_LANES: usize = quorate_core::limits::GROUPS;

/// How long the entries lane of a group may still be open here once its next one begins.
pub const LANE_END: Duration = Duration::from_secs(1);

/// Bulk messages a peer may have on the way at a time.
pub const BULK_STREAMS: usize = 256;

/// Bytes a peer may send on one stream before we have read them.
///
/// noq 1.4 fails the whole connection once a stream holds more than 2,048 received pieces that it
/// cannot join, which on a loaded LAN one lost packet in front of a larger window is enough for.
/// This many bytes are some 900 full packets, each with a small one behind it still within the
/// bound.
pub const STREAM_WINDOW: u32 = 1_250_000;

/// Connection window of an unauthenticated peer: enough for its first frame, little enough that a
/// thousand unauthenticated peers cost less than one member.
pub const HANDSHAKE_WINDOW: u32 = 8 << 10;

/// Bytes of control frames taken from an unauthenticated peer: its first one, and the proofs of as
/// many groups as a peer may have. All unauthenticated peers there may be cost about what one
/// member does.
pub const HANDSHAKE: usize = HELLO_FRAME + quorate_core::limits::GROUPS * 48;

/// How long an unauthenticated peer has to prove itself, streams and first frame included.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// Links of one peer, whoever made them; further ones are turned away at once. Twice as many as
/// there are peers, since two that dial each other have two for a moment.
pub const LINKS: usize = 2 * quorate_core::limits::PEERS + UNAUTHENTICATED_LINKS;

/// Incoming links that have not proven themselves; further ones are turned away at once.
pub const UNAUTHENTICATED_LINKS: usize = 256;

/// Dials under way: one for each peer the core keeps.
pub const DIALS: usize = quorate_core::limits::PEERS;

/// How long one dial may take.
pub const DIAL_TIME: Duration = Duration::from_secs(5);

/// How long an orderly shutdown waits for the last control frames to be acknowledged.
pub const FLUSH_TIME: Duration = Duration::from_millis(500);

/// Bytes of a close reason that travel to the peer: fits a packet with room to spare.
pub const REASON: usize = 512;

/// Peers of one network read from a rendezvous directory.
pub const RENDEZVOUS_PEERS: usize = quorate_core::limits::PEERS;

/// Bytes of one peer's record in a rendezvous directory.
pub const RENDEZVOUS_CARD: usize = 16 << 10;

/// Data directories with a history of one group that have a bootstrap guard: more
/// than there are voters. One is enough to keep them from bootstrapping the group again.
pub const BOOTSTRAP_GUARDS: usize = 64;

/// Bytes of one guard: no system has longer paths.
pub const BOOTSTRAP_GUARD_BYTES: usize = 64 << 10;

/// Discovery events that wait for the driver; the watcher itself waits beyond that.
pub const SIGHTINGS: usize = 256;

/// How long a key probe may take: several round trips across the world, with one lost packet.
pub const PROBE_TIME: Duration = Duration::from_secs(2);

/// How long a starting peer waits for its relay before it prints a ticket without one.
pub const RELAY_WAIT: Duration = Duration::from_secs(5);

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
