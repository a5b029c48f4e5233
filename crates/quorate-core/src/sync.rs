//! State sync: a lagging peer fetches a snapshot from many peers at once. It replaces the paper's
//! InstallSnapshot RPC (Raft, section 7).
//!
//! The lagging peer sends a request to the leader, which appends a *marker* entry. Every peer that
//! applies the marker takes a snapshot exactly at the marker's index, so all snapshots with that
//! *anchor* are identical. Each peer offers its snapshot with a digest. The lagging peer fetches
//! ranges from all of them, verifies every chunk against the digest and installs the result. It
//! then continues with the entries after the anchor, which the leader has streamed meanwhile.
//!
//! There are three components: [`Requests`] on the leader, [`Provider`] on every peer and
//! [`Session`] on the lagging peer. They know nothing of links. Each takes events and the time, and
//! pushes its outputs to a list of [`SyncOut`]. A peer that fetches its missed entries instead has
//! a `Replay`, which shares the session's record of the providers, its window and its rate limits.
//!
//! ```text
//! session                leader                     every peer that applies the marker
//!   SnapshotRequest --->  batches, a marker --log--> Cut at its index, Hash in slices
//!   <--- Authorized ----  (with its own offer)
//!   <--------------------------------- Offer ------  {anchor, items, bytes, digest}
//!   Authorize --------->  is the anchor committed, and the log after it retained?
//!   StageFrom --------->  streams the entries after the anchor, to be staged
//!   Fetch {outline} ------------------------------>  first, if there is local data to reuse
//!   Select {fingerprints, then items} ------------>  for the leaves that have changed
//!   Fetch {range} -------------------------------->  clamps, Read
//!   <----------------- chunk, or FetchRefused -----  with the reason
//!   Verify each, Install
//! ```
//!
//! All timers use the local monotonic clock and the local profile:
//!
//! | Timer | Owner | Length |
//! |---|---|---|
//! | interval between markers | leader | a heartbeat, at least 100 ms |
//! | wait for a marker to be applied | leader | the longest election timeout |
//! | lifetime of an unused snapshot | provider | `snapshot_ttl`, from its offer or last use |
//! | the same after an outage | provider | four times the longest outage, up to 360 TTLs |
//! | renewal of the snapshot in use | session | a fifth of `snapshot_ttl` |
//! | retry of a snapshot request | session | `request_timeout`, or a new link to the leader |
//! | retry of an `Authorize` request | session | the longest election timeout |
//! | wait to confirm a digest | session | two election timeouts, at most a third of a TTL |
//! | retry of hashing the local state | session | `fetch_timeout` |
//! | rate limit | session, provider | until the transferred bytes fit the rate |
//! | fetch timeout | session | `fetch_timeout` after the provider's last bytes |
//! | backoff of a busy provider | session | 50 ms, doubling to 1 s |
//! | backoff of a silent provider | session | 1 s, doubling to 30 s |
//! | backoff after a wrong chunk | session | 30 s, doubling to 5 min |
//! | any backoff, if no other provider is left | session | at most 1 s |
//!
//! Failures and special cases:
//!
//! - **The marker cannot be proposed or committed,** for example because the quorum needs the
//!   lagging peer. The leader offers a snapshot of its own applied state. If it has no room for
//!   one, it refuses the request with a retry time.
//! - **Requests flood in.** Waiting requests share one marker or a snapshot in use, markers are
//!   rate-limited, and a repeated request adds no marker.
//! - **Peers apply different batches.** Every batch ends at a marker ([`one_batch`]), so the
//!   snapshots still agree.
//! - **A peer applies the marker very late.** It takes no snapshot, because the requester has other
//!   providers by then.
//! - **A range is reversed, out of bounds or huge.** The provider clamps its end, or refuses it
//!   with the reason. A refused fetch does not extend the snapshot's TTL.
//! - **The link is thin.** One window limits the requests to all providers. A session that makes
//!   progress renews its snapshot at each of them.
//! - **A snapshot has expired all the same.** The fetch is refused. The session asks other
//!   providers, and requests a new snapshot if none is left. Everything received so far counts as
//!   local data then, and the ranges that were never fetched come first. The providers keep the
//!   next snapshot through outages of that length.
//! - **The snapshot cannot fit into the memory.** The session fetches nothing, and repeats its
//!   request until the state has shrunk.
//! - **The local state has most of the snapshot.** Outlines find the leaves that differ, and only
//!   their changed items are fetched.
//! - **A provider is slow, silent or gone.** Others take over its ranges, and it goes into backoff.
//!   A wrong chunk is reported and causes a longer backoff. No provider is banned for ever.
//! - **Many peers lag at once.** Each fetches one stripe from the providers, and the rest from the
//!   other lagging peers.
//! - **An answer is short, late, duplicated or unsolicited.** The rest of a short answer is
//!   requested again. A late answer is still verified, and a duplicate adds nothing. An unsolicited
//!   answer is counted and dropped.
//! - **Two peers state different digests.** An event reports it, and the majority of the voters
//!   wins. The leader's digest alone does not outweigh a voter's. [`DivergenceState`] describes
//!   what happens to the minority.
//! - **The leader changes.** Fetching continues, because the anchor is committed.
//! - **The leader has compacted the entries after the anchor.** The session installs its snapshot
//!   all the same. The next session fetches only what has changed meanwhile, which takes less time
//!   if the link is faster than the writes. The rounds end once the leader's log covers one.
//! - **The assembled parts do not match the digest.** All providers of that digest go into backoff,
//!   and the session starts again.
//! - **A link is lost.** Other providers take over its fetches. Offers are repeated when it
//!   returns.
//!
//! Rejected alternative: the leader sends the snapshot. That loads the one peer that must order
//! writes, and the transfer fails if the leader does.

mod load;
mod missing;
mod offers;
mod progress;
mod provider;
mod ranges;
mod rate_limiter;
mod repairs;
mod replay;
mod requests;
mod restore;
mod session;
mod sources;
mod swarm;
mod tally;
#[cfg(test)]
mod testing;
mod window;

use bytes::Bytes;

use crate::{
    cursor::{Cursor, Index, Term},
    entry::{Body, Entry, Marker},
    event::{GroupEvent, Refusal},
    id::{Member, SessionId},
    state_op::StateOp,
    wire::Message,
};

pub use crate::event::DivergenceState;
pub use offers::SnapshotMeta;
pub use progress::{Progress, SourceProgress};
pub use provider::{FetchRequest, MarkerApplied, Provider};
pub(crate) use replay::{
    Replay,
    provider::{EntryProvider, Piece},
};
pub use requests::{Requests, pass_on};
pub(crate) use session::Arrival;
pub use session::{Phase, Session, SessionStart};
pub(crate) use sources::Route;
pub(crate) use tally::Tally;

#[allow(deprecated)]
pub use crate::compat::sync::*;

/// An output of state sync, which the caller must execute.
#[derive(Clone, Hash, Debug)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum SyncOut {
    /// Run an operation on the group's state, in order.
    State(StateOp),
    /// Send a message of the control lane.
    Send {
        /// The receiver.
        to: Member,
        /// The message.
        message: Message,
    },
    /// Send a control message to all connected peers.
    Announce(Message),
    /// Send a chunk on the bulk lane.
    Chunk {
        /// The receiver.
        to: Member,
        /// The session that asked.
        session: SessionId,
        /// The session's id for the fetch.
        fetch: u64,
        /// The snapshot's cursor.
        anchor: Cursor,
        /// The chunk.
        chunk: Bytes,
    },
    /// Report an event to the application.
    Event(GroupEvent),
    /// Record a coverage mark: the name of a notable situation that was reached.
    Mark(&'static str),
    /// Propose a marker. Only a leader gets this output. If the marker cannot be appended, call
    /// [`Requests::on_unproposable`].
    Propose(Marker),
    /// Ask the leader for the entries after this anchor, and stage them.
    StageFrom(Cursor),
    /// Resume sending entries to a member if the log reaches back to `after`, because the leader
    /// has no newer state to offer.
    Replay {
        /// The member.
        to: Member,
        /// The member's last applied cursor.
        after: Cursor,
    },
}

/// The data with which a leader authorizes an anchor.
#[derive(Clone, Copy, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Leading<'a> {
    /// The leader's term.
    pub term: Term,
    /// The voters whose digests count.
    pub voters: &'a [Member],
}

/// Returns how many of `entries` one operation may apply: up to and including the first marker.
///
/// Every peer's state is therefore exactly at the marker when it takes the snapshot, however the
/// peer learned of the commits.
pub fn one_batch(entries: &[Entry]) -> usize {
    let marker = |entry: &Entry| matches!(entry.body, Body::Marker(_));
    entries
        .iter()
        .position(marker)
        .map_or(entries.len(), |at| at + 1)
}

/// Answers a session's request to authorize `anchor` for a restore.
///
/// `term_at_anchor` is the term at the anchor's index in the leader's log, which may be the log's
/// base. A new leader whose commit index has not reached the anchor does not answer, and the
/// session asks again.
pub fn authorize(
    to: Member,
    (session, anchor): (SessionId, Cursor),
    term_at_anchor: Option<Term>,
    commit: Index,
    leading: Leading<'_>,
    out: &mut Vec<SyncOut>,
) {
    let held = term_at_anchor == Some(anchor.term) && anchor != Cursor::ZERO;
    if held && anchor.index > commit {
        return out.push(SyncOut::Mark("leader.anchor_not_yet_committed"));
    }
    out.push(SyncOut::Send {
        to,
        message: Message::Authorized {
            term: leading.term,
            session,
            anchor,
            good: held,
            voters: leading.voters.to_vec(),
        },
    });
}

/// Refuses a request for a snapshot.
pub(crate) fn refuse_request(
    to: Member,
    session: SessionId,
    reason: Refusal,
    retry_after: std::time::Duration,
    out: &mut Vec<SyncOut>,
) {
    out.push(SyncOut::Send {
        to,
        message: Message::SnapshotRefused {
            session,
            reason,
            retry_after_ms: u32::try_from(retry_after.as_millis()).unwrap_or(u32::MAX),
        },
    });
}
