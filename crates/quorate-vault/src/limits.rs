//! The limits of a vault, each with the reason for its value.

/// Bytes of the largest part.
///
/// Several whole parts are in memory at once. A state's usual parts are a fraction of this size,
/// which leaves room for a single larger item.
pub const PART_BYTES: usize = 16 << 20;

/// Bytes of each part of a plain value.
///
/// The value is encoded whole in any case, but small parts let checkpoints share the unchanged
/// ones.
pub const VALUE_PART_BYTES: usize = 1 << 20;

/// Parts of one checkpoint. At the usual part size, that is a state of a terabyte.
pub const PARTS: usize = 1 << 20;

/// Parts that are written concurrently.
///
/// Each write waits for an fsync, and file systems combine concurrent fsyncs. The limit bounds
/// memory to this many parts of the largest size.
pub const WRITES_AT_ONCE: usize = 8;

/// Parts that are read ahead, so that reading and restoring overlap.
pub const READ_AHEAD: usize = 4;

/// A new checkpoint verifies one in this many of its reused parts, in rotation.
///
/// A part that rots while the peer runs is thus rewritten from the state within this many
/// checkpoints.
pub const READ_EACH: u64 = 16;

/// Objects that are deleted concurrently: enough to hide the latency of a remote store.
pub const DELETES_AT_ONCE: usize = 16;

/// Checkpoints in the catalog. Garbage collection leaves two, plus the pinned ones.
pub const CHECKPOINTS: usize = 1024;

/// Unpinned checkpoints that garbage collection keeps: the newest, and a fallback in case the
/// newest is damaged.
pub const KEPT: usize = 2;

/// Bytes of an identifier, a fingerprint or the reason for a pin, which are all read by people.
pub const TEXT_BYTES: usize = 1 << 10;

/// Bytes of the largest catalog.
pub const CATALOG_BYTES: u64 = 32 << 20;

/// Bytes of the largest manifest.
pub const MANIFEST_BYTES: u64 = 256 << 20;

/// The upper bound of checkpoint ids and catalog generations. At one per nanosecond they last three
/// centuries. A larger number was not written by a vault, and could overflow.
pub const NUMBERS: u64 = 1 << 63;

/// Attempts to find the newest catalog while another process keeps replacing it.
///
/// An attempt fails only if the catalog changes between its listing and its read.
pub const LOOKS: usize = 16;

/// The most bytes that JSON needs for one byte of text: `\u0000`.
const ESCAPED: usize = 6;

/// Bytes of an entry of the catalog besides its three texts; about half of it is used.
const ENTRY_BYTES: usize = 1 << 10;

/// Bytes of a part's line in a manifest; 169 are used.
const LINE_BYTES: usize = 176;

// The write limits must fit within the read limits.
const _: () =
    assert!(CHECKPOINTS * (3 * TEXT_BYTES * ESCAPED + ENTRY_BYTES) <= CATALOG_BYTES as usize);
const _: () = assert!(PARTS * LINE_BYTES + (1 << 16) <= MANIFEST_BYTES as usize);
const _: () = assert!(VALUE_PART_BYTES <= PART_BYTES);
