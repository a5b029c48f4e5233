//! What reading may cost, and how long peers are watched.

use crate::room::Room;

/// Inputs that follow from each other within one peer at one time: far more than anything needs.
pub(crate) const ROUNDS: usize = 10_000;

/// Wakes of a peer that lives on what its disk held: some seconds.
pub(crate) const LIVES: usize = 30;

/// Wakes within one wait of an input: those of a second, some times over.
pub(crate) const WAKES: usize = 200;

/// Wakes in a row while no time passes.
pub(crate) const WAKES_AT_ONCE: usize = 20;

/// Frames of a real conversation in one input: enough for the start of everything.
pub(crate) const TOLD: usize = 40;

// What is read is larger in memory than on the wire, by the size of the smallest thing of its kind:
// `times` is that, with some more for a list that grows, which is there in two sizes for a moment.

/// A peer that takes a frame: what it answers, and what it writes and applies.
pub(crate) const PEER: Room = Room {
    times: 200,
    constant: 64 << 10,
};

/// A control frame: the smallest message is one byte.
pub(crate) const CONTROL: Room = Room {
    times: 400,
    constant: 1 << 10,
};

/// An entries frame: a list has room for as many elements as there are bytes left, at most.
pub(crate) const ENTRIES: Room = Room {
    times: 100,
    constant: 1 << 10,
};

/// A bulk frame: its chunk is a part of it.
pub(crate) const BULK: Room = Room {
    times: 0,
    constant: 256,
};

/// A stream: the smallest frame is five bytes.
pub(crate) const STREAM: Room = Room {
    times: 20,
    constant: 4 << 10,
};

/// An introduction: the smallest peer is 33 bytes, but an address is a text of a few.
pub(crate) const INTRODUCTION: Room = Room {
    times: 60,
    constant: 4 << 10,
};

/// A compressed bulk message: a few bytes may expand to the largest frame, and no further.
pub(crate) const COMPRESSED: Room = Room {
    times: 0,
    constant: quorate_core::limits::BULK_FRAME as u64 + (4 << 10),
};

/// A command: the smallest operation is two bytes.
pub(crate) const COMMAND: Room = Room {
    times: 200,
    constant: 1 << 10,
};

/// An admission: a listed key takes 34 bytes, and a map has room for more than it holds.
pub(crate) const ADMISSION: Room = Room {
    times: 20,
    constant: 8 << 10,
};

/// An edit: the smallest write is two bytes, and each goes into two trees.
pub(crate) const EDIT: Room = Room {
    times: 200,
    constant: 16 << 10,
};

/// Records: as for an entries frame.
pub(crate) const RECORD: Room = Room {
    times: 100,
    constant: 1 << 10,
};

/// A superblock: a group's facts are in a map.
pub(crate) const SUPERBLOCK: Room = Room {
    times: 20,
    constant: 4 << 10,
};

/// A start: records, and what is written anew of them, some times over.
pub(crate) const LOG: Room = Room {
    times: 200,
    constant: 64 << 10,
};

/// Chunks of a tree, and the tree.
pub(crate) const CHUNK: Room = Room {
    times: 60,
    constant: 16 << 10,
};

/// Parts of a tree, and the tree.
pub(crate) const SECTION: Room = Room {
    times: 60,
    constant: 16 << 10,
};
