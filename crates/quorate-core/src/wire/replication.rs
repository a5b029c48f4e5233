//! Messages of the entries lanes and of the bulk lane.
//!
//! The codec is custom so that decoded entries are slices of their frame, and not copies.

use bytes::Bytes;

use super::{
    Address, Padding, Tunneled,
    codec::{
        Malformed, Reader, decode_entry, encode_entry, put_bytes, put_name, put_varint, take_name,
    },
};
use crate::{
    cursor::{Cursor, Index, Term},
    entries::Entries,
    entry::Command,
    id::{GenesisId, GroupId, Incarnation, SessionId},
    limits,
};

/// One message of an entries lane.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Replication {
    /// AppendEntries, from the leader.
    Append(Append),
    /// Commands of a follower's clients, to the leader.
    Forward(Forward),
    /// The outcomes of forwarded commands, from the leader.
    Outcomes(Outcomes),
    /// Committed entries, from a member to which the leader has delegated an append.
    Replayed(Replayed),
}

/// The answer to [`super::Message::FetchEntries`]. It is trusted only if it matches the leader's
/// hash.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Replayed {
    /// The cursor before the first entry that was asked for.
    pub previous: Cursor,
    /// The cursor of the last entry.
    pub last: Cursor,
    /// The entries. Empty if the sender does not have them.
    pub entries: Entries,
}

/// AppendEntries request (Raft, section 5.3). The response is [`super::Message::Ack`] or
/// [`super::Message::Reject`].
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Append {
    /// The leader's term.
    pub term: Term,
    /// The stream id.
    pub run: u64,
    /// The paper's `prevLogTerm` and `prevLogIndex`.
    pub previous: Cursor,
    /// The leader's commit index.
    pub commit: Index,
    /// The read sequence to confirm.
    pub read: u64,
    /// The entries. An empty request probes whether the follower has `previous`.
    pub entries: Entries,
}

/// Proposals that a follower forwards for its clients.
///
/// Only the leader of `term` may append them. Any other receiver refuses them, so the follower
/// knows that they were not appended.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Forward {
    /// The term of the intended leader.
    pub term: Term,
    /// The number of the first proposal. The others are numbered consecutively.
    pub first: u64,
    /// The proposals.
    pub proposals: Vec<Proposal>,
}

/// A client's request that needs a log entry.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Proposal {
    /// A command.
    Command(Command),
    /// A registration of a client.
    Register,
}

impl Proposal {
    /// Returns an upper bound on the encoded size, in bytes.
    pub fn size(&self) -> usize {
        match self {
            Self::Command(command) if command.client.is_anonymous() => command.bytes.len() + 32,
            Self::Command(command) => command.bytes.len() + 64,
            Self::Register => 32,
        }
    }
}

/// The outcomes of forwarded proposals.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Outcomes {
    /// The leader's term.
    pub term: Term,
    /// Each proposal's number and outcome.
    pub outcomes: Vec<(u64, ForwardOutcome)>,
}

/// The outcome of one forwarded proposal.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum ForwardOutcome {
    /// The command was applied, by this entry or by an earlier one with the same idempotency key.
    Committed {
        /// The cursor at which the command was applied.
        cursor: Cursor,
        /// The state machine's result.
        outcome: Bytes,
    },
    /// The client is registered.
    Registered {
        /// The cursor of the registration.
        cursor: Cursor,
    },
    /// It was not applied: the leader or the client table is full.
    Busy,
    /// Not appended: the receiver of the proposal is not the leader of that term.
    NotLeader,
    /// The leader appended the proposal but cannot report its outcome, for example because a
    /// snapshot skipped the entry or the outcome exceeds a frame.
    Unknown,
    /// The entry was overwritten or its history was dissolved, so this copy cannot take effect.
    Superseded,
    /// Not applied: the client is unknown or has expired.
    Expired,
    /// Not applied: it was answered before, and the answer is no longer kept.
    Dropped,
}

/// A chunk of a snapshot: the counterpart of the data in the paper's InstallSnapshot.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct BulkChunk {
    /// The group, history and incarnation that the chunk is for.
    pub address: Address,
    /// The session that asked.
    pub session: SessionId,
    /// The session's id for the fetch.
    pub fetch: u64,
    /// The snapshot's cursor.
    pub anchor: Cursor,
    /// The chunk, for the state to verify.
    pub chunk: Bytes,
}

const APPEND: u8 = 1;
const FORWARD: u8 = 2;
const OUTCOMES: u8 = 3;
const CHUNK: u8 = 4;
const REPLAYED: u8 = 5;
const RELAYED: u8 = 6;
const TUNNELED: u8 = 7;
pub(super) const FRAGMENT: u8 = 8;
pub(super) const PADDING: u8 = 9;

/// A frame of an entries lane. [`Replication`] is exhaustive, and has only the released messages.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum EntriesFrame {
    Released(Replication),
    /// Committed entries from a parent. `run` is the id of the subscription.
    Relayed(Append),
    Tunneled(Tunneled),
    Padding(Padding),
}

/// Encodes a frame of an entries lane that a voter passes on.
pub(crate) fn encode_tunneled(address: &Address, tunneled: &Tunneled) -> Bytes {
    let mut out = Vec::with_capacity(tunneled.frame.len() + HEAD);
    put_address(&mut out, address);
    out.push(TUNNELED);
    tunneled.encode(&mut out);
    out.into()
}

/// Encodes one message of an entries lane.
pub fn encode_replication(address: &Address, message: &Replication) -> Bytes {
    Encoder::default().encode(address, message.clone())
}

/// Encodes messages of an entries lane, one after the other.
///
/// A leader sends the same entries to every follower: they are encoded once, and copied into the
/// frames of all.
#[derive(Debug, Default)]
pub(crate) struct Encoder {
    /// The encoded entries of the last append, followed by scratch space for the rest of a frame.
    buffer: Vec<u8>,
    encoded: usize,
    entries: Option<Entries>,
}

impl Encoder {
    /// Creates an encoder that reuses `buffer`; see [`Encoder::into_room`].
    pub(crate) fn with_room(buffer: Vec<u8>) -> Self {
        Self {
            buffer,
            ..Self::default()
        }
    }

    /// Returns the buffer for reuse.
    pub(crate) fn into_room(self) -> Vec<u8> {
        self.buffer
    }

    /// Encodes one message.
    pub(crate) fn encode(&mut self, address: &Address, message: Replication) -> Bytes {
        match message {
            Replication::Append(append) => self.append(address, APPEND, append),
            Replication::Forward(forward) => self.other(address, |out| put_forward(out, &forward)),
            Replication::Replayed(replayed) => {
                self.other(address, |out| put_replayed(out, &replayed))
            }
            Replication::Outcomes(outcomes) => {
                self.other(address, |out| put_outcomes(out, &outcomes))
            }
        }
    }

    /// Encodes a parent's entries.
    pub(crate) fn relayed(&mut self, address: &Address, append: Append) -> Bytes {
        self.append(address, RELAYED, append)
    }

    fn append(&mut self, address: &Address, kind: u8, append: Append) -> Bytes {
        let known = self.entries.as_ref();
        if known.is_none_or(|known| !known.are_same(&append.entries)) {
            self.buffer.clear();
            self.buffer.reserve(append.entries.bytes() + HEAD);
            for entry in &append.entries {
                encode_entry(&mut self.buffer, entry);
            }
            self.encoded = self.buffer.len();
        }
        let out = &mut self.buffer;
        out.truncate(self.encoded);
        put_address(out, address);
        out.push(kind);
        put_varint(out, append.term.0);
        put_varint(out, append.run);
        put_cursor(out, append.previous);
        put_varint(out, append.commit.0);
        put_varint(out, append.read);
        put_varint(out, append.entries.len() as u64);
        self.entries = Some(append.entries);
        let (entries, head) = out.split_at(self.encoded);
        // Allocate the exact size: `Bytes` needs a second allocation for a vector with spare
        // capacity.
        Bytes::from([head, entries].concat())
    }

    fn other(&mut self, address: &Address, put: impl FnOnce(&mut Vec<u8>)) -> Bytes {
        self.buffer.truncate(self.encoded);
        put_address(&mut self.buffer, address);
        put(&mut self.buffer);
        Bytes::copy_from_slice(&self.buffer[self.encoded..])
    }
}

/// The most bytes of an append frame, excluding its entries.
const HEAD: usize = 128;

fn put_forward(out: &mut Vec<u8>, forward: &Forward) {
    out.push(FORWARD);
    put_varint(out, forward.term.0);
    put_varint(out, forward.first);
    put_varint(out, forward.proposals.len() as u64);
    for proposal in &forward.proposals {
        put_proposal(out, proposal);
    }
}

fn put_replayed(out: &mut Vec<u8>, replayed: &Replayed) {
    out.push(REPLAYED);
    put_cursor(out, replayed.previous);
    put_cursor(out, replayed.last);
    put_varint(out, replayed.entries.len() as u64);
    for entry in &replayed.entries {
        encode_entry(out, entry);
    }
}

fn put_outcomes(out: &mut Vec<u8>, outcomes: &Outcomes) {
    out.push(OUTCOMES);
    put_varint(out, outcomes.term.0);
    put_varint(out, outcomes.outcomes.len() as u64);
    for (number, outcome) in &outcomes.outcomes {
        put_varint(out, *number);
        put_outcome(out, outcome);
    }
}

/// Decodes one message of an entries lane.
pub fn decode_replication(frame: Bytes) -> Result<(Address, Replication), Malformed> {
    match decode_entries_frame(frame)? {
        (address, EntriesFrame::Released(message)) => Ok((address, message)),
        _ => Err(Malformed("unknown kind of entries frame")),
    }
}

/// Decodes any frame of an entries lane.
pub(crate) fn decode_entries_frame(frame: Bytes) -> Result<(Address, EntriesFrame), Malformed> {
    use EntriesFrame::Released;
    if frame.len() > limits::ENTRIES_FRAME {
        return Err(Malformed("entries frame too large"));
    }
    let mut reader = Reader::new(frame);
    let address = take_address(&mut reader)?;
    let message = match reader.u8()? {
        APPEND => Released(Replication::Append(take_append(&mut reader)?)),
        FORWARD => Released(Replication::Forward(take_forward(&mut reader)?)),
        REPLAYED => Released(Replication::Replayed(take_replayed(&mut reader)?)),
        OUTCOMES => Released(Replication::Outcomes(take_outcomes(&mut reader)?)),
        RELAYED => EntriesFrame::Relayed(take_append(&mut reader)?),
        PADDING => EntriesFrame::Padding(Padding::decode(&mut reader)?),
        TUNNELED => EntriesFrame::Tunneled(Tunneled::decode(&mut reader)?),
        _ => return Err(Malformed("unknown kind of entries frame")),
    };
    reader.finish()?;
    Ok((address, message))
}

/// Returns true if a frame holds a [`Replayed`]. The bulk lane carries those too, so that they are
/// compressed and never delay the entries that a quorum waits for.
pub(crate) fn is_replayed(frame: &Bytes) -> bool {
    let mut reader = Reader::new(frame.clone());
    take_address(&mut reader).is_ok() && reader.u8() == Ok(REPLAYED)
}

/// Encodes a chunk.
pub fn encode_bulk(message: &BulkChunk) -> Bytes {
    Bytes::from([&bulk_header(message), &message.chunk[..]].concat())
}

/// As [`encode_bulk`], but within the chunk's own buffer if that has room and is not shared. Fresh
/// pages for a second buffer cost more than moving the bytes.
pub(crate) fn into_bulk_frame(message: BulkChunk) -> Bytes {
    let (header, len) = (bulk_header(&message), message.chunk.len());
    let mut frame = Vec::from(message.chunk);
    frame.reserve_exact(header.len());
    frame.resize(header.len() + len, 0);
    frame.copy_within(..len, header.len());
    frame[..header.len()].copy_from_slice(&header);
    Bytes::from(frame)
}

fn bulk_header(message: &BulkChunk) -> Vec<u8> {
    let mut out = Vec::with_capacity(128);
    put_address(&mut out, &message.address);
    out.push(CHUNK);
    put_varint(&mut out, message.session.0);
    put_varint(&mut out, message.fetch);
    put_cursor(&mut out, message.anchor);
    out
}

/// Decodes a chunk's frame; the chunk itself stays as it came.
pub fn decode_bulk(frame: Bytes) -> Result<BulkChunk, Malformed> {
    if frame.len() > limits::BULK_FRAME {
        return Err(Malformed("bulk frame too large"));
    }
    let mut reader = Reader::new(frame);
    let address = take_address(&mut reader)?;
    if reader.u8()? != CHUNK {
        return Err(Malformed("unknown kind of bulk frame"));
    }
    Ok(BulkChunk {
        address,
        session: SessionId(reader.varint()?),
        fetch: reader.varint()?,
        anchor: take_cursor(&mut reader)?,
        chunk: reader.take_rest(),
    })
}

/// Returns true if `first + len + 2` does not overflow. The margin is for iterators, which compute
/// the next number before they see that the list has ended.
fn ends_in_range(first: u64, len: usize) -> bool {
    first.checked_add(len as u64 + 2).is_some()
}

fn take_append(reader: &mut Reader) -> Result<Append, Malformed> {
    let term = Term(reader.varint()?);
    let run = reader.varint()?;
    let previous = take_cursor(reader)?;
    let commit = Index(reader.varint()?);
    let read = reader.varint()?;
    let entries = take_entries(reader, previous, term)?;
    Ok(Append {
        term,
        run,
        previous,
        commit,
        read,
        entries,
    })
}

fn take_replayed(reader: &mut Reader) -> Result<Replayed, Malformed> {
    let (previous, last) = (take_cursor(reader)?, take_cursor(reader)?);
    Ok(Replayed {
        previous,
        last,
        entries: take_entries(reader, previous, last.term)?,
    })
}

/// Decodes the entries after `previous` up to `last` from their joined pieces.
pub(crate) fn decode_pieces(
    previous: Cursor,
    last: Cursor,
    pieces: &[u8],
) -> Result<Entries, Malformed> {
    let mut count = Vec::new();
    put_varint(&mut count, last.index.since(previous.index));
    let mut reader = Reader::new([&count, pieces].concat().into());
    let entries = take_entries(&mut reader, previous, last.term)?;
    reader.finish()?;
    Ok(entries)
}

/// Reads the entries after `previous`. Their terms must not decrease or exceed `term`.
fn take_entries(reader: &mut Reader, previous: Cursor, term: Term) -> Result<Entries, Malformed> {
    let mut newest = previous.term;
    let mut in_order = true;
    let entries: Entries = take_counted(reader, limits::APPEND_ENTRIES, |reader| {
        let entry = decode_entry(reader)?;
        in_order &= entry.term >= newest && entry.term <= term;
        newest = entry.term;
        Ok(entry)
    })?
    .into();
    if !ends_in_range(previous.index.0, entries.len()) {
        return Err(Malformed("indexes beyond the last possible one"));
    }
    if !in_order {
        return Err(Malformed("terms out of order"));
    }
    Ok(entries)
}

fn take_forward(reader: &mut Reader) -> Result<Forward, Malformed> {
    let term = Term(reader.varint()?);
    let first = reader.varint()?;
    let proposals = take_counted(reader, limits::APPEND_ENTRIES, take_proposal)?;
    if !ends_in_range(first, proposals.len()) {
        return Err(Malformed("numbers beyond the last possible one"));
    }
    Ok(Forward {
        term,
        first,
        proposals,
    })
}

fn take_outcomes(reader: &mut Reader) -> Result<Outcomes, Malformed> {
    let term = Term(reader.varint()?);
    let outcomes = take_counted(reader, limits::APPEND_ENTRIES, |reader| {
        Ok((reader.varint()?, take_outcome(reader)?))
    })?;
    Ok(Outcomes { term, outcomes })
}

/// Reads a counted list. Each element takes at least one byte, so the count is checked against the
/// remaining bytes before anything is allocated.
fn take_counted<T>(
    reader: &mut Reader,
    limit: usize,
    mut take: impl FnMut(&mut Reader) -> Result<T, Malformed>,
) -> Result<Vec<T>, Malformed> {
    let count = usize::try_from(reader.varint()?).map_err(|_| Malformed("count too large"))?;
    if count > limit || count > reader.remaining() {
        return Err(Malformed("count too large"));
    }
    let mut list = Vec::with_capacity(count);
    for _ in 0..count {
        list.push(take(reader)?);
    }
    Ok(list)
}

const ANONYMOUS: u8 = 0;
const NAMED: u8 = 1;
const REGISTER: u8 = 2;

fn put_proposal(out: &mut Vec<u8>, proposal: &Proposal) {
    match proposal {
        Proposal::Command(command) => {
            if command.client.is_anonymous() {
                out.push(ANONYMOUS);
            } else {
                out.push(NAMED);
                put_name(out, command.client);
            }
            put_bytes(out, &command.bytes);
        }
        Proposal::Register => out.push(REGISTER),
    }
}

fn take_proposal(reader: &mut Reader) -> Result<Proposal, Malformed> {
    Ok(match reader.u8()? {
        ANONYMOUS => Proposal::Command(Command::anonymous(reader.bytes()?)),
        NAMED => Proposal::Command(Command {
            client: take_name(reader)?,
            bytes: reader.bytes()?,
        }),
        REGISTER => Proposal::Register,
        _ => return Err(Malformed("unknown kind of proposal")),
    })
}

fn put_outcome(out: &mut Vec<u8>, outcome: &ForwardOutcome) {
    match outcome {
        ForwardOutcome::Committed { cursor, outcome } => {
            out.push(0);
            put_cursor(out, *cursor);
            put_bytes(out, outcome);
        }
        ForwardOutcome::Busy => out.push(1),
        ForwardOutcome::NotLeader => out.push(2),
        ForwardOutcome::Unknown => out.push(3),
        ForwardOutcome::Superseded => out.push(4),
        ForwardOutcome::Expired => out.push(5),
        ForwardOutcome::Dropped => out.push(6),
        ForwardOutcome::Registered { cursor } => {
            out.push(7);
            put_cursor(out, *cursor);
        }
    }
}

fn take_outcome(reader: &mut Reader) -> Result<ForwardOutcome, Malformed> {
    Ok(match reader.u8()? {
        0 => ForwardOutcome::Committed {
            cursor: take_cursor(reader)?,
            outcome: reader.bytes()?,
        },
        1 => ForwardOutcome::Busy,
        2 => ForwardOutcome::NotLeader,
        3 => ForwardOutcome::Unknown,
        4 => ForwardOutcome::Superseded,
        5 => ForwardOutcome::Expired,
        6 => ForwardOutcome::Dropped,
        7 => ForwardOutcome::Registered {
            cursor: take_cursor(reader)?,
        },
        _ => return Err(Malformed("unknown outcome")),
    })
}

pub(super) fn put_address(out: &mut Vec<u8>, address: &Address) {
    out.extend_from_slice(&address.group.0);
    out.extend_from_slice(&address.genesis.0);
    out.extend_from_slice(&address.to.0.to_le_bytes());
}

pub(super) fn take_address(reader: &mut Reader) -> Result<Address, Malformed> {
    Ok(Address {
        group: GroupId(reader.array()?),
        genesis: GenesisId(reader.array()?),
        to: Incarnation(u64::from_le_bytes(reader.array()?)),
    })
}

fn put_cursor(out: &mut Vec<u8>, cursor: Cursor) {
    put_varint(out, cursor.term.0);
    put_varint(out, cursor.index.0);
}

fn take_cursor(reader: &mut Reader) -> Result<Cursor, Malformed> {
    Ok(Cursor::new(Term(reader.varint()?), Index(reader.varint()?)))
}
