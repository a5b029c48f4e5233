//! The lagging peer's side of a replay: it fetches the entries that the leader has
//! [delegated](crate::raft::replication::delegate).
//!
//! A replay has the [`Sources`] of a restore, and so its window, its rate limit and its backoffs.
//! Each request goes to the source that should answer soonest. The leader is asked only if the
//! others would take longer than the window's target delay.
//!
//! Entries are appended in order, so one late answer holds up all others. A request therefore moves
//! to another source in these cases:
//!
//! | The source | After |
//! |---|---|
//! | refuses, sends wrong entries or loses its link | no delay |
//! | has sent nothing | four target delays, or `fetch_timeout` if it is the last source |
//! | still sends | two target delays, and four response times of an idle source |
//!
//! No source is asked twice for the same entries. If none is left, the replay gives up.
//!
//! The rate limits cover the entries that were committed when the replay began. A limit on later
//! ones could keep the peer behind for ever.

pub(crate) mod provider;

use std::time::Duration;

use super::{
    SyncOut,
    restore::back_off,
    sources::{LEADER_WEIGHT, Source, Sources},
    window::Sample,
};
use crate::{
    catch_up::ReplayView,
    cursor::{Cursor, Index},
    event::{GroupEvent, Refusal},
    id::{Member, SessionId},
    outbox::Outbox,
    raft::{Raft, replication::delegate::Delivery},
    time::Time,
    wire::{DelegatedAppend, Message, Replayed},
};

/// The size of a request before any answer has shown the size of the entries.
const FIRST_FETCH: u64 = 8 << 10;

/// One replay on the lagging side.
#[derive(Clone, Hash, Debug)]
pub(crate) struct Replay {
    id: SessionId,
    sources: Sources,
    /// All requests for the entries that are still wanted.
    fetches: Vec<Fetch>,
    /// The last index that the rate limit covers.
    limited_upto: Index,
    target: Index,
    /// The mean size of the entries in the latest answer.
    entry_bytes: Option<u64>,
    wake_at: Time,
}

#[derive(Clone, Copy, Hash, Debug)]
struct Fetch {
    previous: Cursor,
    last: Cursor,
    from: Member,
    state: FetchState,
    asked: Time,
    expected: u64,
    delivered_before: u64,
    was_window_used: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum FetchState {
    Waiting,
    /// Another source is asked, but an answer is still taken.
    Overdue,
    Failed,
}

impl Fetch {
    fn is_for(&self, append: &DelegatedAppend) -> bool {
        (self.previous, self.last) == (append.previous, append.last)
    }
}

impl Replay {
    pub(crate) fn new(id: SessionId, raft: &Raft) -> Self {
        Self {
            id,
            sources: Sources::new(raft.profile()),
            fetches: Vec::new(),
            limited_upto: raft.leader_commit(),
            target: raft.leader_commit(),
            entry_bytes: None,
            wake_at: Time::NEVER,
        }
    }

    pub(crate) fn view(&self, raft: &Raft) -> ReplayView {
        ReplayView {
            session: self.id,
            reached: raft.commit(),
            target: self.target,
        }
    }

    /// Returns true once the gap is closed, also if the leader has sent the rest itself.
    pub(crate) fn is_over(&self, raft: &Raft) -> bool {
        !raft.has_delegations() && (raft.commit() >= self.target || raft.is_leader())
    }

    /// Returns when [`Self::advance`] is due.
    pub(crate) fn deadline(&self) -> Time {
        self.wake_at
    }

    /// Records that data is arriving from a peer, which postpones the timeouts of its fetches.
    pub(crate) fn on_arrival(&mut self, now: Time, from: Member) {
        if let Some(source) = self.sources.get_mut(from) {
            source.heard = now;
        }
    }

    /// Passes a source's answer to Raft, if this replay has asked for it.
    pub(crate) fn on_replayed(
        &mut self,
        now: Time,
        (from, replayed): (Member, Replayed),
        raft: &mut Raft,
        effects: &mut Vec<SyncOut>,
        out: &mut Outbox,
    ) {
        self.on_arrival(now, from);
        let asked = (from, replayed.previous, replayed.last);
        let mut open = (self.fetches.iter_mut()).filter(|it| it.state != FetchState::Failed);
        let Some(fetch) = open.find(|it| (it.from, it.previous, it.last) == asked) else {
            return out.mark("referral.late_answer");
        };
        fetch.state = FetchState::Failed;
        let fetch = *fetch;
        let entries = replayed.entries.len() as u64;
        let bytes = replayed.entries.bytes() as u64;
        self.sources.limiter.settle(now, fetch.expected, bytes);
        match raft.on_replayed(replayed, out) {
            Delivery::Verified => {
                let sample = Sample {
                    bytes,
                    took: now.since(fetch.asked),
                    delivered_before: fetch.delivered_before,
                    was_used: fetch.was_window_used,
                };
                // A new link may not have been measured yet, and a window for no distance is small.
                if let Some(source) = self.sources.get_mut(from)
                    && raft.round_trip_to(from).is_zero()
                {
                    source.note_round_trip(sample.took);
                }
                self.sources.on_answer(from, sample);
                self.entry_bytes = Some(bytes / entries);
                out.event(GroupEvent::Replayed {
                    from: from.peer,
                    entries,
                    bytes,
                });
            }
            Delivery::Refused => {
                out.mark("referral.refused");
                back_off(now, from, Refusal::Busy, &mut self.sources, effects);
            }
            Delivery::Wrong => {
                back_off(now, from, Refusal::WrongChunk, &mut self.sources, effects);
                for fetch in self.fetches.iter_mut().filter(|fetch| fetch.from == from) {
                    fetch.state = FetchState::Failed;
                }
            }
            Delivery::Late => out.mark("referral.late_answer"),
        }
    }

    /// Requests the entries that Raft waits for, as far as the window and the rate limit allow.
    pub(crate) fn advance(
        &mut self,
        now: Time,
        raft: &mut Raft,
        effects: &mut Vec<SyncOut>,
        out: &mut Outbox,
    ) {
        self.wake_at = Time::NEVER;
        let wanted = Vec::from_iter(raft.wanted_delegations().copied());
        (self.fetches).retain(|fetch| wanted.iter().any(|append| fetch.is_for(append)));
        let Some(newest) = wanted.last() else {
            return;
        };
        self.target = raft.leader_commit().max(newest.last.index);
        self.note_sources(&wanted, raft);
        let fetch_timeout = raft.profile().fetch_timeout;
        self.end_overdue(now, fetch_timeout, effects);
        for (place, append) in wanted.iter().enumerate() {
            if self.waiting().any(|fetch| fetch.is_for(append)) {
                continue;
            }
            let Some(to) = self.best_source(now, append.last, raft.leader()) else {
                out.mark("referral.provider_out_of_reach");
                self.fetches.clear();
                return raft.give_up_delegations(append.last, out);
            };
            // The window may be full of entries that wait for the first ones.
            if (place > 0 && !self.has_room()) || !self.is_paced(now, append) {
                break;
            }
            self.ask(now, to, append, out);
        }
        let due = (self.waiting()).map(|fetch| self.overdue_at(now, fetch, fetch_timeout));
        self.wake_at = due.fold(self.wake_at, Time::min);
    }

    /// Adds the leader and the providers that it has named, and notes which of them have a link.
    fn note_sources(&mut self, wanted: &[DelegatedAppend], raft: &Raft) {
        let named = wanted.iter().map(|append| append.provider);
        for member in named.chain(raft.leader()) {
            if self.sources.get(member).is_none() {
                (self.sources).admit(member, raft.leader() == Some(member), raft.profile());
            }
        }
        for (member, source) in self.sources.iter_mut() {
            source.is_gone = !raft.linked().contains(&member);
            source.note_round_trip(raft.round_trip_to(member));
        }
    }

    fn end_overdue(&mut self, now: Time, fetch_timeout: Duration, effects: &mut Vec<SyncOut>) {
        for place in 0..self.fetches.len() {
            let fetch = self.fetches[place];
            if fetch.state == FetchState::Waiting
                && self.overdue_at(now, &fetch, fetch_timeout) <= now
            {
                self.fetches[place].state = FetchState::Overdue;
                if (self.sources.get(fetch.from)).is_some_and(|source| source.is_open(now)) {
                    let sources = &mut self.sources;
                    back_off(now, fetch.from, Refusal::TimedOut, sources, effects);
                }
            }
        }
    }

    /// Returns when another source is asked for the entries of `fetch`.
    fn overdue_at(&self, now: Time, fetch: &Fetch, fetch_timeout: Duration) -> Time {
        let Some(source) = self.sources.get(fetch.from).filter(|it| it.is_linked()) else {
            return now;
        };
        let silent_since = fetch.asked.max(source.heard);
        let mut due = silent_since.after(fetch_timeout);
        for (member, other) in self.untried(fetch.last).filter(|(_, it)| it.is_open(now)) {
            due = due.min(silent_since.after(source.target() * 4));
            // A source that has not answered yet may be no faster.
            if self.load(member) == 0 && other.rate > 0 {
                let patience = (source.target() * 2).max(other.response_time() * 4);
                due = due.min(fetch.asked.after(patience));
            }
        }
        due
    }

    /// Returns the source that should deliver the entries up to `last` soonest. A source in backoff
    /// is the last resort.
    fn best_source(&self, now: Time, last: Cursor, leader: Option<Member>) -> Option<Member> {
        let rank = |(member, source): &(Member, &Source)| {
            let is_leader = Some(*member) == leader;
            let cost = if is_leader {
                let cost = source.cost(now, self.load(*member), LEADER_WEIGHT);
                cost.max(source.target().as_nanos() as u64 * LEADER_WEIGHT)
            } else {
                source.cost(now, self.load(*member), 1)
            };
            // Before the first answer, nothing shows that the others are slow.
            let is_spared = is_leader && self.entry_bytes.is_none();
            (!source.is_open(now), is_spared, cost)
        };
        Some(self.untried(last).min_by_key(rank)?.0)
    }

    /// Returns the linked sources that were not asked for the entries up to `last`.
    fn untried(&self, last: Cursor) -> impl Iterator<Item = (Member, &Source)> {
        self.sources.iter().filter(move |(member, source)| {
            let was_asked = |fetch: &Fetch| (fetch.from, fetch.last) == (*member, last);
            source.is_linked() && !self.fetches.iter().any(was_asked)
        })
    }

    fn waiting(&self) -> impl Iterator<Item = &Fetch> {
        (self.fetches.iter()).filter(|fetch| fetch.state == FetchState::Waiting)
    }

    /// Returns the number of fetches that a source owes. The appends grow quickly, so one that is
    /// larger than the source's earlier answers counts as several, if another source has proved
    /// much faster. Without that proof, the excess could go to a leader with a thin uplink.
    fn load(&self, member: Member) -> u64 {
        let owed = || self.waiting().filter(|fetch| fetch.from == member);
        let bytes = owed().map(|fetch| fetch.expected).sum();
        let fastest = self.sources.iter().map(|(_, source)| source.rate).max();
        let is_slow = |source: &&Source| source.rate < fastest.unwrap_or(0) / LEADER_WEIGHT;
        let slow = self.sources.get(member).filter(is_slow);
        let by_size = slow.map_or(0, |source| source.fetches_for(bytes));
        by_size.max(owed().count() as u64)
    }

    fn asked_bytes(&self) -> u64 {
        self.waiting().map(|fetch| fetch.expected).sum()
    }

    /// Returns true if the window has room. One fetch may be larger than the window, and a second
    /// one keeps a fast link busy.
    fn has_room(&self) -> bool {
        let window = &self.sources.window;
        self.asked_bytes() < window.size() || (self.waiting().count() < 2 && window.has_grown())
    }

    /// Returns true if the next request is due, and otherwise sets the timer for it.
    fn is_paced(&mut self, now: Time, append: &DelegatedAppend) -> bool {
        let mut opens = self.sources.window.opens();
        if append.previous.index < self.limited_upto {
            opens = opens.max(self.sources.limiter.opens());
        }
        if opens > now {
            self.wake_at = opens;
        }
        opens <= now
    }

    fn ask(&mut self, now: Time, to: Member, append: &DelegatedAppend, out: &mut Outbox) {
        let DelegatedAppend { previous, last, .. } = *append;
        let count = last.index.since(previous.index);
        let expected = self.entry_bytes.map_or(FIRST_FETCH, |bytes| {
            (bytes.saturating_mul(count)).min(crate::limits::ENTRIES_FRAME as u64)
        });
        let window = &self.sources.window;
        self.fetches.push(Fetch {
            previous,
            last,
            from: to,
            state: FetchState::Waiting,
            asked: now,
            expected,
            delivered_before: window.delivered(),
            was_window_used: self.asked_bytes() + expected >= window.size() / 2,
        });
        self.sources.on_request(now, to, expected);
        out.send(to, Message::FetchEntries { previous, last });
    }
}
