//! The transfer of one chosen snapshot from all of its providers.
//!
//! Each free provider gets several ranges, sized by its response time. The leader comes last,
//! because it must order writes. When all work is assigned, a fast idle provider *steals* work: it
//! is also asked for a slow provider's pending range, so the slowest link does not delay the end.
//! This is safe because the replica verifies each chunk against the digest and ignores duplicates.
//!
//! A fetch counts against its provider's limit until the replica has verified the answer, so slow
//! verification applies backpressure.

use std::{collections::BTreeMap, time::Duration};

use super::{
    SyncOut,
    missing::{Kept, Missing, Outline},
    offers::SnapshotMeta,
    ranges::Ranges,
    sources::{Source, Sources},
    swarm::SwarmPeers,
};
use crate::{
    cursor::Cursor,
    event::Refusal,
    id::{Member, SessionId},
    limits,
    state_op::Part,
    time::Time,
    wire::Message,
};

/// The most fetches in flight to the leader while other providers are available. The leader's
/// writes have priority.
const LEADER_CREDIT: usize = 1;

/// The lower bound on a provider's fair share, in items. Smaller fetches cost more in overhead than
/// they gain in parallelism.
const LEAST_SHARE: u64 = 64;

/// About how many bytes a node has in an outline.
const OUTLINE_NODE_BYTES: u64 = 40;

/// The most fetch timeouts that an answer may take while its provider answers other fetches.
const MAX_FETCH_TIMEOUTS: u32 = 4;

/// A fetch that is about to be sent.
struct Request {
    to: Member,
    part: Part,
    /// The most items in the answer.
    items: u64,
    /// The most bytes in the answer.
    bytes: u64,
}

/// One chosen snapshot and what is still missing of it.
#[derive(Clone, Hash, Debug)]
pub(super) struct Restore {
    pub(super) anchor: Cursor,
    pub(super) meta: SnapshotMeta,
    /// Whether enough voters state the digest.
    pub(super) confirmed: bool,
    pub(super) swarm: SwarmPeers,
    missing: Missing,
    under_way: BTreeMap<u64, Fetch>,
    late: BTreeMap<u64, Fetch>,
    /// The next time at which an idle provider may steal work.
    steal_at: Option<Time>,
    /// Requested bytes that will not arrive, to be refunded to the rate limiter.
    unspent: u64,
}

#[derive(Clone, Copy, Hash, Debug)]
struct Fetch {
    from: Member,
    part: Part,
    bytes: u64,
    /// The estimated size of the answer, in bytes.
    expected: u64,
    asked: Time,
    verifying: bool,
}

/// The session's inputs to the scheduler.
pub(super) struct ScheduleContext<'a> {
    pub(super) session: SessionId,
    pub(super) leader: Option<Member>,
    pub(super) me: Member,
    /// The providers of the whole snapshot, and the swarm peers.
    pub(super) providers: &'a [Member],
    pub(super) snapshot_ttl: Duration,
    pub(super) fetch_timeout: Duration,
}

impl Restore {
    pub(super) fn new(now: Time, anchor: Cursor, meta: SnapshotMeta, confirmed: bool) -> Self {
        Self {
            anchor,
            meta,
            confirmed,
            swarm: SwarmPeers::new(now),
            missing: Missing::new(meta.items),
            under_way: BTreeMap::new(),
            late: BTreeMap::new(),
            steal_at: None,
            unspent: 0,
        }
    }

    /// Makes the restore start with outlines, unless fetching has already begun.
    pub(super) fn start_with_outlines(&mut self) {
        if self.missing.verified() == 0 && self.under_way.is_empty() {
            self.missing.start_with_outlines();
        }
    }

    /// Records an outline. Returns the number of newly verified items, and whether the outline
    /// answers `part`.
    pub(super) fn keep_outline(&mut self, part: Part, outline: &Outline) -> (u64, bool) {
        let before = self.missing.verified();
        let answers = self.missing.keep_outline(part, outline, &self.elsewhere());
        (self.missing.verified() - before, answers)
    }

    /// Returns how many items are verified.
    pub(super) fn verified(&self) -> u64 {
        self.missing.verified()
    }

    /// Tells whether everything is verified.
    pub(super) fn is_complete(&self) -> bool {
        self.missing.is_complete()
    }

    /// Tells whether any answer is awaited or being verified.
    pub(super) fn is_waiting(&self) -> bool {
        !self.under_way.is_empty()
    }

    /// Returns the number of fetches in flight to `member`, including those being verified.
    pub(super) fn busy(&self, member: Member) -> usize {
        self.under_way.values().filter(|f| f.from == member).count()
    }

    /// Assigns work until all providers are at their limits or no work is left.
    pub(super) fn schedule(
        &mut self,
        now: Time,
        around: &ScheduleContext<'_>,
        sources: &mut Sources,
        next: &mut u64,
        out: &mut Vec<SyncOut>,
    ) {
        self.steal_at = None;
        let unspent = std::mem::take(&mut self.unspent);
        sources.limiter.settle(now, unspent, 0);
        let stripe = self.swarm.stripe(now, around.me, self.meta.items, sources);
        while self.missing.has_work() && self.may_ask(now, sources) {
            let Some(work) = self.next_work(now, around, sources, stripe.as_ref()) else {
                let of_swarm = |fetch: &Fetch| self.swarm.holds(fetch.from).is_some();
                if stripe.is_some() && self.under_way.values().all(of_swarm) {
                    self.swarm.stripe_is_here(now, around.snapshot_ttl / 2);
                }
                return;
            };
            let asked = self.ask(now, work, around, next, out);
            sources.limiter.spend(now, asked);
        }
        while self.may_ask(now, sources) {
            let Some(request) = self.steal(now, around, sources) else {
                return;
            };
            out.push(SyncOut::Mark("session.stole_work"));
            let asked = self.ask(now, request, around, next, out);
            sources.limiter.spend(now, asked);
        }
    }

    /// Returns the next request, for the best free provider that has a missing part.
    fn next_work(
        &mut self,
        now: Time,
        around: &ScheduleContext<'_>,
        sources: &Sources,
        stripe: Option<&Ranges>,
    ) -> Option<Request> {
        let mut free = self.free(now, around, sources).into_iter();
        free.find_map(|(member, source)| {
            let holds = self.swarm.holds(member);
            if holds.is_none()
                && let Some(outline) = self.missing.take_outline()
            {
                return Some(Request {
                    to: member,
                    part: outline.part,
                    items: outline.max_nodes,
                    bytes: outline.max_bytes,
                });
            }
            let share = self.share(now, around, sources, source);
            let part = match holds.or(stripe) {
                Some(ranks) => self.missing.take_within(ranks, share),
                None => self.missing.take(share),
            };
            let (items, bytes) = source.batch;
            Some(Request {
                to: member,
                part: part?,
                items,
                bytes,
            })
        })
    }

    /// Returns the message that announces the verified ranges to the swarm.
    pub(super) fn holds(&self) -> Message {
        Message::Holds {
            anchor: self.anchor,
            digest: self.meta.digest,
            ranks: self.missing.held(),
        }
    }

    /// Matches a chunk to its fetch. Returns the requested part and its expected size, or `None` if
    /// the chunk is unsolicited or a duplicate.
    pub(super) fn on_chunk(
        &mut self,
        from: Member,
        fetch: u64,
        out: &mut Vec<SyncOut>,
    ) -> Option<(Part, u64)> {
        if let Some(known) = self.under_way.get_mut(&fetch) {
            let fresh = known.from == from && !known.verifying;
            known.verifying |= fresh;
            return fresh.then_some((known.part, known.expected));
        }
        match self.late.get(&fetch) {
            Some(known) if known.from == from => {
                let known = Fetch {
                    verifying: true,
                    ..*known
                };
                self.late.remove(&fetch);
                self.under_way.insert(fetch, known);
                out.push(SyncOut::Mark("session.late_answer"));
                Some((known.part, known.expected))
            }
            _ => None,
        }
    }

    /// Ends a fetch whose chunk was verified. Returns its provider, its part and its request time.
    pub(super) fn end(&mut self, fetch: u64) -> Option<(Member, Part, Time)> {
        let ended = self.under_way.get(&fetch).filter(|f| f.verifying)?;
        let ended = (ended.from, ended.part, ended.asked);
        self.under_way.remove(&fetch);
        Some(ended)
    }

    /// Records the data that was kept from the answer to `part`. Returns the number of new items,
    /// and whether the chunk answers `part`.
    pub(super) fn keep(&mut self, part: Part, kept: &Kept) -> (u64, bool) {
        let before = self.missing.verified();
        self.missing.keep(part, kept, &self.elsewhere());
        let answers = self.missing.is_answered(part, kept.unfinished);
        (self.missing.verified() - before, answers)
    }

    /// Records that the chunk for `part` added nothing new. Returns true if an earlier chunk has
    /// already answered `part`.
    pub(super) fn known(&mut self, part: Part) -> bool {
        self.missing.known(part, &self.elsewhere());
        self.missing.is_answered(part, None)
    }

    /// Returns `part` to the pool, so that it is requested again.
    pub(super) fn put_back(&mut self, part: Part) {
        self.missing.put_back(part, &self.elsewhere());
    }

    /// Ends a refused fetch. Returns false if `from` has no such fetch pending.
    pub(super) fn on_refused(&mut self, from: Member, fetch: u64) -> bool {
        if self.late.get(&fetch).is_some_and(|f| f.from == from) {
            self.late.remove(&fetch);
            return true;
        }
        match self.under_way.get(&fetch) {
            Some(f) if f.from == from && !f.verifying => {
                let part = f.part;
                self.unspent += f.expected;
                self.under_way.remove(&fetch);
                self.put_back(part);
                true
            }
            _ => false,
        }
    }

    /// Returns all of a provider's unanswered fetches to the pool. Late answers are still accepted.
    pub(super) fn release(&mut self, member: Member) {
        let owed: Vec<u64> = self
            .under_way
            .iter()
            .filter(|(_, f)| f.from == member && !f.verifying)
            .map(|(fetch, _)| *fetch)
            .collect();
        for fetch in owed {
            if let Some(mut owed) = self.under_way.remove(&fetch) {
                self.unspent += std::mem::take(&mut owed.expected);
                self.put_back(owed.part);
                self.late.insert(fetch, owed);
            }
        }
        while self.late.len() > limits::LATE_FETCHES {
            self.late.pop_first();
        }
    }

    /// Returns the providers that have an overdue fetch.
    pub(super) fn overdue(
        &self,
        now: Time,
        sources: &Sources,
        fetch_timeout: Duration,
    ) -> Vec<Member> {
        let mut overdue: Vec<Member> = self
            .under_way
            .values()
            .filter(|f| !f.verifying && f.due(sources, fetch_timeout) <= now)
            .map(|f| f.from)
            .collect();
        overdue.sort_unstable();
        overdue.dedup();
        overdue
    }

    /// Returns when the next fetch is overdue, or more work may be assigned or stolen.
    pub(super) fn deadline(
        &self,
        now: Time,
        sources: &Sources,
        fetch_timeout: Duration,
    ) -> Option<Time> {
        self.under_way
            .values()
            .filter(|f| !f.verifying)
            .map(|f| f.due(sources, fetch_timeout))
            .chain(self.steal_at)
            .chain(self.swarm.deadline(now))
            .chain(Some(sources.limiter.opens()).filter(|at| *at > now))
            .min()
    }

    /// Returns true if the limit on bytes in flight and the rate limit allow another fetch.
    fn may_ask(&self, now: Time, sources: &Sources) -> bool {
        self.asked_bytes() < limits::ASKED_BYTES && sources.limiter.is_open(now)
    }

    /// Sends a fetch, and returns the estimated size of its answer.
    fn ask(
        &mut self,
        now: Time,
        request: Request,
        around: &ScheduleContext<'_>,
        next: &mut u64,
        out: &mut Vec<SyncOut>,
    ) -> u64 {
        *next += 1;
        let Request {
            to,
            part,
            items,
            bytes,
        } = request;
        let (max_items, each) = match part {
            Part::Items { start, end, .. } => {
                (items.min(end.saturating_sub(start)), self.average())
            }
            Part::Outline { .. } => (items, OUTLINE_NODE_BYTES),
            Part::Piece { .. } => (1, limits::PIECE),
        };
        let expected = max_items.saturating_mul(each).min(bytes);
        let fetch = Fetch {
            from: to,
            part,
            bytes,
            expected,
            asked: now,
            verifying: false,
        };
        self.under_way.insert(*next, fetch);
        out.push(SyncOut::Send {
            to,
            message: Message::Fetch {
                session: around.session,
                fetch: *next,
                anchor: self.anchor,
                part,
                max_items,
                max_bytes: bytes,
            },
        });
        expected
    }

    /// Returns the providers that can take a fetch, best first. The order is: fewest timeouts, not
    /// the leader, fewest fetches in flight, fastest.
    ///
    /// Timeouts come first because each new offer ends a silent provider's backoff. If such
    /// providers were always tried before the leader, the leader's snapshot would keep expiring
    /// before its turn.
    fn free<'s>(
        &self,
        now: Time,
        around: &ScheduleContext<'_>,
        sources: &'s Sources,
    ) -> Vec<(Member, &'s Source)> {
        let open = |member: &Member| sources.get(*member).filter(|s| s.is_open(now));
        let leads = |member: &Member| around.leader == Some(*member);
        let others = around
            .providers
            .iter()
            .any(|m| !leads(m) && self.swarm.holds(*m).is_none() && open(m).is_some());
        let first = around.session.0;
        let mut free: Vec<_> = around
            .providers
            .iter()
            .enumerate()
            .filter_map(|(at, member)| {
                let source = open(member)?;
                let busy = self.busy(*member);
                let credit = if leads(member) && others {
                    LEADER_CREDIT
                } else {
                    limits::FETCHES_IN_FLIGHT
                };
                // Sessions start with different providers.
                let turn = (at as u64).wrapping_add(first) % around.providers.len() as u64;
                let order = (source.missed(), leads(member), busy, source.typical, turn);
                (busy < credit).then_some((order, *member, source))
            })
            .collect();
        free.sort_by_key(|(order, ..)| *order);
        free.into_iter()
            .map(|(_, member, source)| (member, source))
            .collect()
    }

    /// Returns how many items to request from `source`: its batch size, capped so that work remains
    /// for the other providers.
    fn share(
        &self,
        now: Time,
        around: &ScheduleContext<'_>,
        sources: &Sources,
        source: &Source,
    ) -> u64 {
        let open = |member: &&Member| sources.get(**member).is_some_and(|s| s.is_open(now));
        let helpers = around.providers.iter().filter(open).count().max(1) as u64;
        let fair = (self.missing.waiting() / (2 * helpers)).max(LEAST_SHARE);
        let (items, bytes) = source.batch;
        let bytes = sources.limiter.portion(bytes);
        items.min((bytes / self.average()).max(1)).min(fair)
    }

    /// Returns how many bytes an item has on average.
    fn average(&self) -> u64 {
        (self.meta.bytes / self.meta.items.max(1)).max(1)
    }

    /// Returns a request that makes an idle provider duplicate an old fetch of a slower one.
    fn steal(
        &mut self,
        now: Time,
        around: &ScheduleContext<'_>,
        sources: &Sources,
    ) -> Option<Request> {
        let mut soonest: Option<Time> = None;
        for (thief, source) in self.free(now, around, sources) {
            if self.busy(thief) > 0 || self.swarm.holds(thief).is_some() {
                continue;
            }
            for owed in self.under_way.values() {
                let rest = self
                    .missing
                    .rest_of(owed.part)
                    .filter(|rest| self.has_no_duplicate(*rest));
                let Some(rest) = rest.filter(|_| !owed.verifying) else {
                    continue;
                };
                let at = owed.asked.after(timeout(source, around.fetch_timeout));
                if at <= now {
                    let batch = match rest {
                        Part::Outline { .. } => (limits::OUTLINE_NODES, limits::OUTLINE_BYTES),
                        _ => source.batch,
                    };
                    let (items, bytes) = batch;
                    return Some(Request {
                        to: thief,
                        part: rest,
                        items,
                        bytes,
                    });
                }
                soonest = Some(soonest.map_or(at, |other| other.min(at)));
            }
        }
        self.steal_at = soonest;
        None
    }

    /// Returns true if at most one fetch in flight covers the start of `rest`.
    ///
    /// A stolen fetch requests only missing data, and only if this check passes. So each duplicate
    /// either makes progress or finds that the original just did. Otherwise two slow providers
    /// could be asked in turn, for ever, for the half that has already arrived.
    fn has_no_duplicate(&self, rest: Part) -> bool {
        let copies = self.under_way.values().filter(|f| match (f.part, rest) {
            (Part::Items { start, end, .. }, Part::Items { start: rank, .. }) => {
                (start..end).contains(&rank)
            }
            (part, rest) => part == rest,
        });
        copies.count() <= 1
    }

    fn asked_bytes(&self) -> u64 {
        self.under_way.values().map(|f| f.bytes).sum()
    }

    fn elsewhere(&self) -> Vec<Part> {
        self.under_way.values().map(|f| f.part).collect()
    }
}

impl Fetch {
    /// Returns when the answer is overdue. A provider that keeps answering other fetches is working
    /// through its queue, and gets more time.
    fn due(&self, sources: &Sources, fetch_timeout: Duration) -> Time {
        let answered = sources.get(self.from).map_or(Time(0), |s| s.answered);
        let most = self
            .asked
            .after(fetch_timeout.saturating_mul(MAX_FETCH_TIMEOUTS));
        self.asked.max(answered).after(fetch_timeout).min(most)
    }
}

/// Returns how old a fetch must be before `thief` may steal it: twice the thief's response time,
/// within bounds.
fn timeout(thief: &Source, fetch_timeout: Duration) -> Duration {
    let own = match thief.typical {
        0 => fetch_timeout / 4,
        typical => Duration::from_nanos(typical.saturating_mul(2)),
    };
    own.clamp(
        Duration::from_millis(20).min(fetch_timeout / 2),
        fetch_timeout / 2,
    )
}

/// Puts a provider into backoff and reports the reason.
pub(super) fn back_off(
    now: Time,
    member: Member,
    reason: Refusal,
    sources: &mut Sources,
    out: &mut Vec<SyncOut>,
) {
    if let Some(source) = sources.get_mut(member) {
        source.back_off(now, reason);
        if reason == Refusal::Busy {
            out.push(SyncOut::Mark("session.provider_busy"));
        } else {
            out.push(SyncOut::Event(crate::event::GroupEvent::ProviderSetAside {
                peer: member.peer,
                reason,
            }));
        }
    }
}
