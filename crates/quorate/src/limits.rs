//! Every limit of the driver and the handles, with the reason for its number.

use std::time::Duration;

pub use quorate_core::limits::{COMMAND, VOTERS as FOUNDERS};
pub use quorate_state::limits::KEY as KEY_BYTES;

#[allow(deprecated)]
pub use crate::compat::limits::*;

/// Items in one [`crate::Map::insert_many`]: the most operations that peers apply as one command.
pub const BATCH_ITEMS: usize = quorate_state::limits::TRANSACTION;

/// Bytes in one [`crate::Map::insert_many`], as [`crate::Map::batch_size`] counts them: the largest
/// command less its header.
pub const BATCH_BYTES: usize = COMMAND - 4;

/// Bytes of encoded keys and values in one [`crate::Page`]: several of the largest values, and
/// little enough that many readers can hold a page each.
pub const PAGE_BYTES: usize = 4 << 20;

/// Requests that wait for the driver's next turn: several turns' worth, so that a burst does not
/// make callers wait; beyond it they wait for room.
pub const MAILBOX_REQUESTS: usize = 16_384;

/// Bytes of commands that wait for the driver's next turn, for the same reason.
pub const MAILBOX_BYTES: usize = 16 << 20;

/// Transport events taken in one turn: enough to batch, few enough that timers stay punctual.
pub const TURN_EVENTS: usize = 2_048;

/// Times one turn goes from finished work to the work that follows from it, before it looks at
/// the network again. A write at a peer without others takes four.
pub const TURN_ROUNDS: usize = 16;

/// Time one turn spends on the states of groups: a small part of an election timeout, a large
/// part of what it costs to switch tasks.
pub const TURN_STATE: Duration = Duration::from_millis(2);

/// A turn after which other tasks come first: long beside a switch of tasks, short beside a round
/// trip between machines.
pub const LONG_TURN: Duration = Duration::from_micros(200);

/// Time that forking a state may take before it is warned of: it is O(1) but for an opaque state
/// whose clones cost something, and then a few network round trips on one machine.
pub const SLOW_FORK: Duration = Duration::from_millis(10);

/// Events that wait for a subscriber before it is told that it lags: a whole catch-up reports
/// fewer.
pub const SUBSCRIBER_EVENTS: usize = 4_096;

/// Changes that wait for a subscriber before it is told that it lags.
pub const SUBSCRIBER_CHANGES: usize = 65_536;

/// Bytes of keys and values of those changes.
pub const SUBSCRIBER_BYTES: usize = 32 << 20;

/// Changes that a group remembers for subscribers who resume from a cursor: as many as the log
/// keeps entries by default.
pub const BUFFERED_CHANGES: usize = 8_192;

/// Bytes of keys and values of those changes.
pub const BUFFERED_CHANGE_BYTES: usize = 8 << 20;

/// Replays of old changes that run at once, per group. Each holds its own copy of the state, so
/// more of them would multiply a peer's memory.
pub const RUNNING_REPLAYS: usize = 2;

/// Replays that run or are queued, per group, and as many subscriptions that wait for a restarted
/// peer to apply its log: enough for all watchers of a peer to reconnect together.
pub const QUEUED_REPLAYS: usize = 1_024;

/// How long a replay waits for its subscriber before a queued replay may take its place: long for a
/// subscriber that reads, short for the subscribers in the queue.
pub const REPLAY_STALL: Duration = Duration::from_secs(1);

/// Differences between two states that are looked up together: each slice costs a look-up of where
/// to go on, and an application gets the first ones soon. A replay applies as many entries at once.
pub const SLICE_DIFFERENCES: usize = 1_024;

/// Bytes of keys and values of those differences, or of those entries.
pub const SLICE_BYTES: usize = 1 << 20;

/// Peers of which a status says how they stand; those out of sight for longest go first. As many as
/// a peer keeps links to.
pub const REMEMBERED_PEERS: usize = quorate_core::limits::PEERS;

/// Providers whose bytes are counted apart, per group: each is a series of its own for whoever
/// collects metrics, and peers without a disk have a new id at every start.
pub const METERED_PROVIDERS: usize = 256;

/// How long an operation waits unless it is told otherwise: many elections, few for a person.
pub const OPERATION_TIMEOUT: Duration = Duration::from_secs(5);

/// How long an orderly stop may take in all.
pub const CLOSE_TIME: Duration = Duration::from_secs(2);

/// Bytes of a network's name: a name is for people.
pub const NETWORK_NAME: usize = 255;

/// Addresses that a ticket carries: more than a machine has interfaces.
pub const TICKET_ADDRESSES: usize = 32;

/// Bytes of a ticket's text: those addresses, with relays among them, and a name, in base 32.
pub const TICKET_TEXT: usize = 16 << 10;

/// How long a peer waits for another one of its own identity to go, which it does if it is the
/// process that this one takes the place of.
pub const IDENTITY_TIME: Duration = Duration::from_millis(700);

/// Addresses of a peer that are tried: where it is by the latest account, and where it was before.
pub const KNOWN_ADDRESSES: usize = 32;

/// Bytes that the address book has for one peer: an id, and as many addresses of usual length.
pub const BOOK_LINE: usize = 4 << 10;

/// Dials in a row after which a peer that was only told of, and is no member of a group here, is
/// forgotten: half a minute if its machine refuses them, and a minute and a half if none answers.
pub const FORGET_DIALS: u32 = 16;

/// Commands that are fed to a group and of which nothing is known yet: as many as keep a leader
/// busy for a few round trips; beyond it whoever feeds waits.
pub const SUBMITTED_COMMANDS: usize = 4_096;

/// Segments of the log that are open at a time: those of a start that reads one after another, and
/// the two that are written. A process has a few hundred files to open, and its sockets first.
pub const OPEN_SEGMENTS: usize = 16;

/// Messages between the driver and the thread of its disk, each way: the store has at most a batch
/// and a rewrite of the superblock under way, and removals of segments.
pub const DISK_MESSAGES: usize = 64;

/// What a keeper of checkpoints may have been asked and not begun: to write one, and then, for
/// another history or a restored snapshot, to go over to that. As many names may wait for it.
pub const CHECKPOINT_JOBS: usize = 8;

/// Chunks of a restore that wait to be written where a restart finds them: some 30 MB at most, and
/// more than a disk is behind for a moment.
pub const STAGED_CHUNKS: usize = 16;

/// Snapshots of which one catch-up keeps chunks for a restart; with more, each would have little.
pub const STAGED_SNAPSHOTS: usize = 4;

/// Answers of keepers that wait for the driver: each keeper has one, and waits for room.
pub const CHECKPOINT_RESULTS: usize = 64;

/// Bytes of entries after which a peer with a data directory keeps its state anew: what a start has
/// to apply once more, and half of what the log takes in memory and on the disk.
pub const CHECKPOINT_BYTES: u64 = 32 << 20;

/// How long a stop tries to hand over and to give up this peer's seats, of [`CLOSE_TIME`]; the
/// rest is for goodbyes.
pub const LEAVE_TIME: Duration = Duration::from_millis(1_200);
