//! The lagging peer's side of a replay: it fetches the entries that the leader has
//! [delegated](crate::raft::replication::delegate).
//!
//! A replay has the [`Sources`] of a restore, and so its window, its rate limit and its backoffs.
//! It also has the same [choice of a source](super::load), and asks for no more at once than a
//! restore would: a larger [`Block`] comes in pieces. Two [preferences](preference) narrow the
//! choice.
//!
//! Entries are appended in order, so one late answer holds up all others. A request therefore moves
//! to another source in these cases:
//!
//! | The source | After |
//! |---|---|
//! | refuses, sends wrong entries or loses its link | no delay |
//! | has sent nothing | four target delays, or `fetch_timeout` if it is the last source |
//! | still sends | two target delays, and four times what a tested or much faster idle one needs |
//!
//! A source that was too slow may be asked again after its backoff. If all sources have been asked
//! for some bytes in vain, the replay gives up. Wrong pieces do not show who sent them, so the
//! replay then fetches only whole blocks.
//!
//! Giving up asks the leader to send the entries itself, and discards the answers that are on their
//! way. A peer that hears no leader does not give up, but asks each source again after its backoff.
//! Its last source has the whole `fetch_timeout` once the leader is heard again.
//!
//! An [outage](Sources::note_pause) of this peer's own link delays the answers of all sources, so
//! those answers measure nothing.
//!
//! The rate limits cover the entries that were committed when the replay began. A limit on later
//! ones could keep the peer behind for ever.

mod answers;
mod block;
mod preference;
pub(crate) mod provider;

use std::time::Duration;

use self::{
    block::{Block, Fetch, FetchState, Part},
    preference::{is_much_slower, leader_is_spared, without_thin_sources},
};
use super::{
    SyncOut,
    load::{Load, PROVIDER_BYTES, Ranking},
    restore::back_off,
    sources::{Source, Sources},
    window::{FIRST, LEAST},
};
use crate::{
    catch_up::ReplayView,
    cursor::Index,
    event::Refusal,
    id::{Member, SessionId},
    limits,
    outbox::Outbox,
    raft::Raft,
    time::Time,
    wire::{DelegatedAppend, Message, SyncMessage},
};

/// The size that a released leader's block is taken to have before any answer.
const FIRST_FETCH: u64 = 8 << 10;

/// One replay on the lagging side.
#[derive(Clone, Hash, Debug)]
pub(crate) struct Replay {
    id: SessionId,
    sources: Sources,
    /// The next blocks that Raft waits for, in order.
    blocks: Vec<Block>,
    /// Begun blocks whose delegation has ended with its link. A thin link that keeps failing
    /// delivers a large entry only if the pieces add up.
    interrupted: Vec<Block>,
    /// The id of the latest request.
    last_fetch: u64,
    takes_pieces: bool,
    /// The last index that the rate limit covers.
    limited_upto: Index,
    target: Index,
    /// The bytes of the entries after the newest delegated ones, if the leader has stated them.
    later_bytes: Option<u64>,
    /// The mean size of the entries in the latest answer.
    entry_bytes: Option<u64>,
    /// Since when this peer has had a leader; `Time::NEVER` while it has none.
    has_leader_since: Time,
    wake_at: Time,
}

impl Replay {
    pub(crate) fn new(id: SessionId, raft: &Raft) -> Self {
        Self {
            id,
            sources: Sources::new(raft.profile()),
            blocks: Vec::new(),
            interrupted: Vec::new(),
            last_fetch: 0,
            takes_pieces: true,
            limited_upto: raft.leader_commit(),
            target: raft.leader_commit(),
            later_bytes: None,
            entry_bytes: None,
            has_leader_since: Time(0),
            wake_at: Time::NEVER,
        }
    }

    pub(crate) fn id(&self) -> SessionId {
        self.id
    }

    pub(crate) fn view(&self, raft: &Raft) -> ReplayView {
        let wanted = raft.missing_delegated_bytes();
        ReplayView {
            missing_bytes: self.later_bytes.map(|later| later.saturating_add(wanted)),
            ..ReplayView::new(self.id, raft.commit(), self.target)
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

    /// Requests the entries that Raft waits for, as far as the window and the rate limit allow.
    pub(crate) fn advance(
        &mut self,
        now: Time,
        raft: &mut Raft,
        effects: &mut Vec<SyncOut>,
        out: &mut Outbox,
    ) {
        self.wake_at = Time::NEVER;
        self.has_leader_since = match raft.leader() {
            Some(_) => self.has_leader_since.min(now),
            None => Time::NEVER,
        };
        self.note_blocks(raft);
        // The leader's entries have priority on the link, so any source would seem slow.
        if self.blocks.is_empty() || raft.awaits_direct_entries() {
            return;
        }
        self.note_sources(raft);
        let fetch_timeout = raft.profile().fetch_timeout;
        self.end_overdue(now, fetch_timeout, effects);
        while let Some((place, part)) = self.first_unasked() {
            let append = self.blocks[place].delegation.append;
            if self.untried(&self.blocks[place], part).next().is_none() {
                if raft.leader().is_some() {
                    out.mark("referral.provider_out_of_reach");
                    raft.give_up_delegations(append.last, out);
                    return self.note_blocks(raft);
                }
                self.allow_retry(now, place, part);
            }
            match self.next_source(now, (place, part), raft) {
                Some(to) if self.is_paced(now, &append) => {
                    self.ask(now, to, (place, part), raft, out);
                }
                _ => break,
            }
        }
        self.probe(now, raft, out);
        let overdue = self.blocks.iter().flat_map(|block| {
            (block.waiting()).map(|fetch| self.overdue_at(now, block, fetch, fetch_timeout))
        });
        let late = self.loads().filter_map(|load| load.late_at());
        let due = overdue.chain(late.filter(|at| *at > now));
        self.wake_at = due.fold(self.wake_at, Time::min);
    }

    /// Makes the blocks those that Raft waits for.
    fn note_blocks(&mut self, raft: &Raft) {
        let mut earlier = std::mem::take(&mut self.blocks);
        earlier.append(&mut self.interrupted);
        for delegation in raft.wanted_delegations() {
            let known = earlier.iter().position(|block| block.is_for(delegation));
            let block = match known {
                Some(place) => earlier.remove(place).delegated_as(*delegation),
                None => Block::new(*delegation),
            };
            self.blocks.push(block);
        }
        if let Some(newest) = raft.newest_delegation() {
            self.target = raft.leader_commit().max(newest.append.last.index);
            self.later_bytes = newest.sizes.map(|sizes| sizes.later);
        }
        let is_ahead = |block: &Block| block.delegation.append.previous.index >= raft.commit();
        earlier.retain(|block| block.has_pieces() && is_ahead(block));
        earlier.truncate(limits::REPLAY_APPENDS);
        earlier.iter_mut().for_each(|block| block.fetches.clear());
        self.interrupted = earlier;
    }

    /// Adds the leader and the providers that it has named, and notes which of them have a link.
    /// Forgets the requests on earlier links.
    fn note_sources(&mut self, raft: &Raft) {
        let named = (self.blocks.iter()).map(|block| block.delegation.append.provider);
        for member in named.chain(raft.leader()) {
            if self.sources.get(member).is_none() {
                (self.sources).admit(member, raft.leader() == Some(member), raft.profile());
            }
        }
        for (member, source) in self.sources.iter_mut() {
            source.is_gone = !raft.linked().contains(&member);
            // The first requests fill a thin uplink's queue, which would pass for distance. The
            // leader is asked last, so its round trip shows the queue of this peer's own link.
            let (round_trip, known) = (raft.round_trip_to(member), source.round_trip());
            let is_loaded = source.was_asked_since(Time(0)) && raft.leader() != Some(member);
            if !is_loaded || known.is_zero() || round_trip < known {
                source.note_round_trip(round_trip);
            }
        }
        // A restarted source may replace its link before this peer has noticed the loss.
        let is_lost = |fetch: &Fetch| {
            fetch.state != FetchState::Failed && fetch.asked < raft.linked_at(fetch.from)
        };
        for block in &mut self.blocks {
            block.fetches.retain(|fetch| !is_lost(fetch));
        }
    }

    fn end_overdue(&mut self, now: Time, fetch_timeout: Duration, effects: &mut Vec<SyncOut>) {
        for place in 0..self.blocks.len() {
            for number in 0..self.blocks[place].fetches.len() {
                let block = &self.blocks[place];
                let fetch = block.fetches[number];
                if fetch.state != FetchState::Waiting
                    || self.overdue_at(now, block, &fetch, fetch_timeout) > now
                {
                    continue;
                }
                self.blocks[place].fetches[number].state = FetchState::Overdue;
                if (self.sources.get(fetch.from)).is_some_and(|source| source.is_open(now)) {
                    let sources = &mut self.sources;
                    back_off(now, fetch.from, Refusal::TimedOut, sources, effects);
                }
            }
        }
    }

    /// Returns when another source is asked for the bytes of `fetch`.
    fn overdue_at(&self, now: Time, block: &Block, fetch: &Fetch, fetch_timeout: Duration) -> Time {
        let Some(source) = self.sources.get(fetch.from).filter(|it| it.is_linked()) else {
            return now;
        };
        let silent_since = fetch.asked.max(source.heard);
        let mut due = source.due(fetch.asked, self.has_leader_since, fetch_timeout);
        let others = self.untried(block, fetch.part);
        for (member, other) in others.filter(|(_, other)| other.is_open(now)) {
            due = due.min(silent_since.after(source.target() * 4));
            // This peer's own link may have slowed down since an earlier answer. That does not
            // explain a source that has been much slower all along.
            let late_at = fetch.asked.after(source.target() * 2);
            if self.owed_bytes(member) == 0
                && (other.was_asked_since(late_at) || is_much_slower(source, other))
                && let Some(needed) = other.time_for(self.owed_bytes(fetch.from))
            {
                due = due.min(late_at.max(fetch.asked.after(needed.saturating_mul(4))));
            }
        }
        due
    }

    /// Asks an idle source for a small piece of the first request, if that is late. The answer
    /// shows whether the late source is slow, or this peer's own link.
    fn probe(&mut self, now: Time, raft: &Raft, out: &mut Outbox) {
        let Some(block) = self.blocks.first().filter(|_| self.takes_pieces) else {
            return;
        };
        let Some(fetch) = block.waiting().min_by_key(|fetch| fetch.asked) else {
            return;
        };
        let Some(source) = self.sources.get(fetch.from) else {
            return;
        };
        let late_at = fetch.asked.after(source.target() * 2);
        if now < late_at {
            self.wake_at = self.wake_at.min(late_at);
            return;
        }
        // An idle source's measurement may be forgotten by then.
        self.wake_at = self.wake_at.min(now.after(source.target()));
        let other = self.untried(block, fetch.part).find(|(member, other)| {
            let is_idle = other.is_open(now) && self.owed_bytes(*member) == 0;
            is_idle && other.is_forgotten(now) && raft.serves_pieces(*member)
        });
        if let Some((to, _)) = other.filter(|_| block.size().is_some()) {
            out.mark("referral.probe");
            self.ask(now, to, (0, block.portion(fetch.part, LEAST)), raft, out);
        }
    }

    /// Makes a source count as not asked for `part` of a block, once its backoff has ended.
    fn allow_retry(&mut self, now: Time, place: usize, part: Part) {
        for (member, source) in self.sources.iter() {
            if source.is_open(now) {
                self.blocks[place].forget_requests(member, part);
            } else if let Some(until) = source.backoff_until(now) {
                self.wake_at = self.wake_at.min(until);
            }
        }
    }

    /// Returns the first part that nobody is asked for, and the place of its block.
    fn first_unasked(&self) -> Option<(usize, Part)> {
        let mut blocks = self.blocks.iter().enumerate();
        blocks.find_map(|(place, block)| Some((place, block.unasked()?)))
    }

    /// Returns the source to ask for `part` of a block, unless that must wait for an answer.
    fn next_source(&self, now: Time, (place, part): (usize, Part), raft: &Raft) -> Option<Member> {
        let block = &self.blocks[place];
        let ranking = Ranking {
            session: self.id,
            leader: raft.leader(),
            fetch_timeout: raft.profile().fetch_timeout,
            full_weight: 1,
        };
        let is_able = |member| part == Part::Whole || raft.serves_pieces(member);
        let able = |load: &Load<'_>| is_able(load.member) && !block.has_failed(load.member, part);
        let loads = Vec::from_iter(self.loads().filter(able));
        let loads = without_thin_sources(now, &ranking, &loads);
        let is_spared = leader_is_spared(now, &ranking, &loads, raft);
        let mut free = ranking.free(now, &loads).into_iter();
        let best = free.find(|it| !(ranking.leads(it) && is_spared));

        let mut earlier = self.blocks[..place].iter().flat_map(Block::waiting);
        let is_earlier = |fetch: &Fetch| fetch.part.start() < part.start();
        if earlier.next().is_some() || block.waiting().any(is_earlier) {
            return Some(best.filter(|load| self.has_room(now, load))?.member);
        }
        // Everything in the window waits for this part, so even a source in backoff will do.
        let untried = self.untried(block, part);
        let last_resort = untried.min_by_key(|(member, source)| {
            let is_leader = raft.leader() == Some(*member);
            (!source.is_open(now), is_leader == is_spared)
        });
        (best.map(|load| load.member)).or(last_resort.map(|(member, _)| member))
    }

    /// Returns the linked sources that were not asked for `part` of a block.
    fn untried(&self, block: &Block, part: Part) -> impl Iterator<Item = (Member, &Source)> {
        let sources = self.sources.iter();
        sources.filter(move |(member, it)| it.is_linked() && !block.was_asked(*member, part))
    }

    fn waiting(&self) -> impl Iterator<Item = &Fetch> {
        self.blocks.iter().flat_map(Block::waiting)
    }

    fn loads(&self) -> impl Iterator<Item = Load<'_>> {
        self.sources.iter().map(|(member, source)| {
            let owed = || self.waiting().filter(move |fetch| fetch.from == member);
            Load {
                member,
                source,
                is_full: true,
                fetches: owed().count(),
                bytes: self.owed_bytes(member),
                most_bytes: source.credit(FIRST).min(PROVIDER_BYTES),
                oldest: owed().map(|fetch| fetch.asked).min(),
            }
        })
    }

    fn owed_bytes(&self, member: Member) -> u64 {
        let owed = self.waiting().filter(|fetch| fetch.from == member);
        owed.map(|fetch| fetch.expected).sum()
    }

    fn asked_bytes(&self) -> u64 {
        self.waiting().map(|fetch| fetch.expected).sum()
    }

    /// Returns true if the window has room for a request to `next`.
    fn has_room(&self, now: Time, next: &Load<'_>) -> bool {
        let window = &self.sources.window;
        // A whole block may be larger than the window, and a second one keeps a fast link busy.
        let wants_second = self.waiting().count() < 2 && window.has_grown();
        // A request to another source shows whether the late ones are slow or the link is.
        let is_idle_or_late = |load: Load<'_>| load.fetches == 0 || load.is_late(now);
        let tries_another = next.fetches == 0 && self.loads().all(is_idle_or_late);
        self.asked_bytes() < window.size() || wants_second || tries_another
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

    /// Asks a source for as much of `part` as it should get at once.
    fn ask(
        &mut self,
        now: Time,
        to: Member,
        (place, part): (usize, Part),
        raft: &Raft,
        out: &mut Outbox,
    ) {
        let (block, window) = (&self.blocks[place], &self.sources.window);
        let DelegatedAppend { previous, last, .. } = block.delegation.append;
        let source = self.sources.get(to);
        let part = match source {
            Some(source) if self.takes_pieces && raft.serves_pieces(to) => {
                block.portion(part, source.batch.bytes.min(window.fetch_bytes()))
            }
            _ => Part::Whole,
        };
        let expected = match part {
            Part::Whole => self.expected_size(block),
            Part::Piece((start, end)) => end - start,
        };
        self.last_fetch += 1;
        let fetch = Fetch {
            id: self.last_fetch,
            part,
            from: to,
            state: FetchState::Waiting,
            asked: now,
            expected,
            delivered_before: window.delivered(),
            brought_before: source.map_or(0, |source| source.brought.bytes),
            was_forgotten: source.is_some_and(|source| source.is_forgotten(now)),
            was_window_used: self.asked_bytes() + expected >= window.size() / 2,
        };
        self.blocks[place].fetches.push(fetch);
        self.sources.on_request(now, to, expected);
        match part {
            Part::Whole => out.send(to, Message::FetchEntries { previous, last }),
            Part::Piece(range) => {
                let message = SyncMessage::FetchPiece {
                    session: self.id,
                    fetch: fetch.id,
                    previous,
                    last,
                    range,
                };
                out.sync_messages.push((to, message));
            }
        }
    }

    /// Returns the size of a block. That of a released leader is guessed from the latest answer.
    fn expected_size(&self, block: &Block) -> u64 {
        let DelegatedAppend { previous, last, .. } = block.delegation.append;
        let count = last.index.since(previous.index);
        let guess = self.entry_bytes.map_or(FIRST_FETCH, |bytes| {
            (bytes.saturating_mul(count)).min(limits::ENTRIES_FRAME as u64)
        });
        block.size().unwrap_or(guess)
    }
}
