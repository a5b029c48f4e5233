//! The fetch scheduler, which decides what to request from which provider, and when.
//!
//! The session's [`Window`](crate::sync::window::Window) limits the bytes in flight, and each
//! request goes to the [best free provider](crate::sync::load). A full provider counts as slower
//! than it is for ranks that the swarm can supply.
//!
//! A voter sends chunks on the thread that also handles entries. While the group takes writes, its
//! bytes in flight are therefore [bounded by the path](voter_bytes). That slows a join within one
//! machine or on a LAN above 2 Gbit/s, and no other.
//!
//! | A provider that | is | and |
//! |---|---|---|
//! | has sent nothing for four target delays | *stalled* | no longer occupies the window |
//! | has sent nothing for `fetch_timeout` | timed out | loses its requests, and goes into backoff |
//!
//! When no work can be assigned, an idle provider *steals* the requests of a stalled or much slower
//! one, so that the slowest link does not delay the end.

use std::time::Duration;

use super::{Fetch, Restore};
use crate::{
    id::{Member, SessionId},
    limits,
    selection::{Query, Selection},
    state_op::Part,
    sync::sources::Amount,
    sync::{
        SyncOut,
        load::{Load, PROVIDER_BYTES, Ranking},
        missing::OutlineRequest,
        ranges::Ranges,
        sources::{Route, Sources},
        swarm::SwarmView,
    },
    time::Time,
    wire::{Message, SyncMessage},
};

/// The bytes in flight to a voter for each [`VOTER_PATH`] of its round trip, during writes. The
/// voter sends half of them in well under a millisecond.
const VOTER_BYTES: u64 = 512 << 10;
const VOTER_PATH: Duration = Duration::from_millis(2);

/// The number of fetches that may be in flight, whatever their size, while all of them are late.
/// One more request shows whether the providers are slow or the link is.
const LATE_FETCHES: usize = 3;

/// Steals from providers that still send may cost one byte in this many.
const STEAL_SHARE: u64 = 8;

/// The factor by which such a steal waits longer if it costs more.
const COSTLY_STEAL: u32 = 4;

/// The distance between two runs of small fetches. The checkpoint is written in order while chunks
/// arrive, so the runs stay close to each other.
const RUN_BYTES: u64 = 1 << 20;

/// The mean number of items in a leaf. An answer has at least one leaf.
const LEAF_ITEMS: u64 = 24;

/// The number of items that one leaf in twenty exceeds.
const LONG_LEAF: u64 = 72;

/// The number of leaves in a fetch above which it does not matter that two fetches share one.
const NEGLIGIBLE_LEAF: u64 = 64;

/// The bytes that the fingerprints of a leaf take per item, with their share of its two keys.
const FINGERPRINT_BYTES: u64 = 5;

/// The largest average item of which a leaf's sketch has room for four.
const SKETCHED_ITEM_BYTES: u64 = limits::SKETCH_BYTES / 5;

/// The session's inputs to the scheduler.
pub(in crate::sync) struct ScheduleContext<'a> {
    pub(in crate::sync) session: SessionId,
    pub(in crate::sync) leader: Option<Member>,
    pub(in crate::sync) me: Member,
    /// The providers of the whole snapshot, and the swarm peers.
    pub(in crate::sync) providers: &'a [Member],
    pub(in crate::sync) fetch_timeout: Duration,
    /// Whether the link is thin and has failed before, or the process has ended during a restore.
    pub(in crate::sync) has_fragile_link: bool,
    /// The providers that vote, while the group takes writes.
    pub(in crate::sync) busy_voters: &'a [Member],
}

/// A fetch that is about to be sent.
struct Request {
    to: Member,
    part: Part,
    /// The most items in the answer.
    items: u64,
    /// The most bytes in the answer.
    bytes: u64,
    /// The ranges, if the request is a query.
    selection: Option<Selection>,
}

impl Request {
    /// Returns the request for a selection whose answer should have about `bytes`.
    fn query(to: Member, selection: Selection, bytes: u64) -> Self {
        Self {
            to,
            part: selection.part(),
            items: selection.count(),
            // The size is an estimate, and a short answer costs another round trip.
            bytes: bytes.saturating_mul(2),
            selection: Some(selection),
        }
    }

    fn outline(to: Member, outline: OutlineRequest) -> Self {
        Self {
            to,
            part: outline.part,
            items: outline.max_nodes,
            bytes: outline.max_bytes,
            selection: None,
        }
    }
}

impl Restore {
    /// Assigns work until the window is full, all providers are busy or no work is left.
    pub(in crate::sync) fn schedule(
        &mut self,
        now: Time,
        around: &ScheduleContext<'_>,
        sources: &mut Sources,
        next: &mut u64,
        out: &mut Vec<SyncOut>,
    ) {
        self.wake_at = None;
        let unspent = std::mem::take(&mut self.unspent);
        sources.limiter.settle(now, unspent, 0);
        loop {
            let opens = sources.limiter.opens().max(sources.window.opens());
            if opens > now {
                return self.wake(now, opens);
            }
            let loads = self.loads(around, sources);
            let has_room = self.has_room(now, around, sources, &loads);
            let has_work = self.missing.has_work();
            if has_room
                && has_work
                && let Some(request) = self.next_work(now, around, sources, &loads)
            {
                *next += 1;
                self.ask(now, (request, *next), around, sources, out);
                continue;
            }
            for load in loads.iter().filter(|_| has_work) {
                let changes = [load.late_at(), load.stalled_at(around.fetch_timeout)];
                (changes.into_iter().flatten()).for_each(|at| self.wake(now, at));
            }
            if (has_work && !has_room) || !self.steal(now, around, sources, out) {
                return;
            }
        }
    }

    /// Makes the scheduler run again at `at`, if that is in the future.
    fn wake(&mut self, now: Time, at: Time) {
        if at > now {
            self.wake_at = Some(self.wake_at.map_or(at, |other| other.min(at)));
        }
    }

    fn loads<'s>(&self, around: &ScheduleContext<'_>, sources: &'s Sources) -> Vec<Load<'s>> {
        let load = |member: &Member| {
            let fetches = || self.under_way.values().filter(|it| it.from == *member);
            let unanswered = fetches().filter(|it| !it.is_answered());
            let source = sources.get(*member)?;
            let most_bytes = if around.busy_voters.contains(member) {
                voter_bytes(source.round_trip())
            } else {
                PROVIDER_BYTES
            };
            Some(Load {
                member: *member,
                source,
                // With less than a piece, the leader would send most of a short restore.
                most_bytes: most_bytes.min(source.credit(limits::PIECE)),
                is_full: self.swarm.holds(*member).is_none(),
                fetches: fetches().count(),
                bytes: fetches().map(|it| it.expected).sum(),
                oldest: unanswered.map(|it| it.asked).min(),
            })
        };
        around.providers.iter().filter_map(load).collect()
    }

    /// Returns true if the window has room for another fetch.
    fn has_room(
        &self,
        now: Time,
        around: &ScheduleContext<'_>,
        sources: &Sources,
        loads: &[Load<'_>],
    ) -> bool {
        let window = &sources.window;
        let is_stalled = |load: &Load<'_>| load.is_stalled(now, around.fetch_timeout);
        let active = || (loads.iter()).filter(|load| load.fetches > 0 && !is_stalled(load));
        let fetches: usize = active().map(|it| it.fetches).sum();
        let bytes: u64 = active().map(|it| it.bytes).sum();
        let fits = bytes < window.size();
        let are_late = fetches < LATE_FETCHES && active().all(|it| it.is_late(now));
        // One fetch may be larger than the window, and a second one keeps a fast link busy.
        let wants_more = are_late || (fetches < 2 && window.has_grown());
        // Large answers that share a link all end late, so one outage would take all of them.
        let is_risky = around.has_fragile_link && (are_late || bytes >= limits::PIECE / 2);
        let has_room = fits || (wants_more && !is_risky);
        has_room && self.under_way.values().map(|it| it.bytes).sum::<u64>() < limits::ASKED_BYTES
    }

    /// Returns the next request, for the best free provider that has a missing part.
    fn next_work(
        &mut self,
        now: Time,
        around: &ScheduleContext<'_>,
        sources: &Sources,
        loads: &[Load<'_>],
    ) -> Option<Request> {
        let stripe = self.open_stripe(now, around, sources);
        let swarm = self.swarm.view(now, around.me, sources);
        let are_small = sources.window.fetch_bytes() / NEGLIGIBLE_LEAF < self.leaf_bytes();
        // If a long leaf fills a piece, two fetches in it waste a whole one, so they keep twice the
        // distance.
        let fills_piece = self.average().saturating_mul(LONG_LEAF) >= limits::PIECE;
        let long_leaf = LONG_LEAF << u32::from(fills_piece);
        let reserved = are_small.then(|| self.missing.near(&self.elsewhere(), long_leaf));
        let reserved = reserved.unwrap_or_default();
        let wanted = swarm.as_ref().map(|_| self.missing.wanted(&reserved));
        let weight = swarm.as_ref().filter(|_| stripe.is_none());
        let weight = weight.map_or(1, SwarmView::size);
        let average = self.average();
        let answers_queries = |load: &Load<'_>| {
            load.is_full && load.source.route == Route::Queries && load.source.is_usable(now)
        };
        let can_query = loads.iter().any(answers_queries);
        let ranking = Ranking {
            session: around.session,
            leader: around.leader,
            fetch_timeout: around.fetch_timeout,
            full_weight: weight,
        };
        for load in ranking.free(now, loads) {
            let to = load.member;
            if load.is_full
                && !can_query
                && let Some(sketch) =
                    (self.missing).take_leaf_sketch(average <= SKETCHED_ITEM_BYTES)
            {
                return Some(Request::outline(to, sketch));
            }
            let ranks = match (swarm.as_ref().zip(wanted.as_ref()), &stripe) {
                (_, Some(stripe)) if load.is_full => stripe.clone(),
                (Some(_), _) if load.is_full && now < self.swarm.waits_until => Ranges::default(),
                (Some((swarm, wanted)), _) => {
                    swarm.rarest(to, wanted, self.missing.verified_ranks())
                }
                (None, _) => Ranges::of(0, u64::MAX),
            };
            let Amount { items, bytes } = load.source.batch;
            let bytes = bytes.min(sources.window.fetch_bytes());
            let bytes = sources.limiter.portion(bytes.min(load.most_bytes / 2));
            let items = items.min((bytes / average).max(1));
            let apart = RUN_BYTES / average;
            if let Some(part) = self.missing.take_within(&ranks, items, apart, &reserved) {
                return Some(Request {
                    to,
                    part,
                    items,
                    bytes,
                    selection: None,
                });
            }
            if answers_queries(&load) {
                // Both sides hash the items of which they compare fingerprints.
                let compared = (bytes / FINGERPRINT_BYTES).min(limits::FETCH_BYTES / average);
                let fetched = (bytes / self.item_bytes).min(limits::FETCH_ITEMS);
                let repairs = &mut self.missing.repairs;
                let items = repairs.take_items(fetched);
                if let Some(selection) = items.or_else(|| repairs.take_fingerprints(compared)) {
                    return Some(Request::query(to, selection, bytes));
                }
            }
            // Outlines would only add to the repairs that wait for another provider.
            if load.is_full
                && self.missing.repairs.is_empty()
                && let Some(outline) = self.missing.take_outline()
            {
                return Some(Request::outline(to, outline));
            }
        }
        None
    }

    /// Returns what the full providers still have to send of this session's stripe, if anything.
    ///
    /// After the stripe, they are left alone for one target delay. The other peers' stripes are
    /// probably about to be announced.
    fn open_stripe(
        &mut self,
        now: Time,
        around: &ScheduleContext<'_>,
        sources: &Sources,
    ) -> Option<Ranges> {
        let swarm = self.swarm.view(now, around.me, sources)?;
        let stripe = swarm.stripe(&self.missing.complete(), self.meta.items);
        if !stripe.is_empty() {
            // A begun leaf may start outside the stripe, and the ranks near it wait for it.
            return Some(stripe.iter().chain(self.missing.resumable()).collect());
        }
        if self.swarm.waits_until == Time(0) {
            let delay = sources.iter().map(|(_, it)| it.target()).min();
            self.swarm.waits_until = now.after(delay.unwrap_or_default());
        }
        self.wake(now, self.swarm.waits_until);
        None
    }

    /// Sends a fetch with the id `fetch`.
    fn ask(
        &mut self,
        now: Time,
        (request, fetch): (Request, u64),
        around: &ScheduleContext<'_>,
        sources: &mut Sources,
        out: &mut Vec<SyncOut>,
    ) {
        let Request {
            to, part, bytes, ..
        } = request;
        let query = request.selection.as_ref().map(|selection| selection.query);
        let (max_items, expected) = match part {
            _ if query == Some(Query::Items) => (0, request.items.saturating_mul(self.item_bytes)),
            _ if query == Some(Query::Fingerprints) => (0, request.items * FINGERPRINT_BYTES),
            Part::Items { start, end, offset } => {
                let items = request.items.min(end.saturating_sub(start));
                let leaf = match offset {
                    0 => self.leaf_bytes().min(limits::PIECE),
                    _ => limits::PIECE,
                };
                // The provider rounds the range outwards to whole leaves.
                let size = items.saturating_mul(self.average()).saturating_add(leaf);
                (items, size.min(bytes).max(leaf))
            }
            Part::Outline { .. } => (request.items, self.outline_bytes),
            Part::Piece { .. } => (1, self.piece_bytes),
        };
        let in_flight = self.under_way.values().map(|it| it.expected).sum::<u64>() + expected;
        let asked = Fetch {
            from: to,
            part,
            bytes,
            expected,
            asked: now,
            delivered_before: sources.window.delivered(),
            was_used: in_flight >= sources.window.size() / 2,
            received: None,
        };
        self.under_way.insert(fetch, asked);
        sources.on_request(now, to, expected);
        if let Some(selection) = request.selection {
            let message = SyncMessage::Select {
                session: around.session,
                fetch,
                anchor: self.anchor,
                query: selection.query,
                runs: selection.runs(),
                max_bytes: bytes,
            };
            self.queries.push((to, message));
            self.selections.insert(fetch, selection);
            return out.push(SyncOut::Mark("session.query"));
        }
        out.push(SyncOut::Send {
            to,
            message: Message::Fetch {
                session: around.session,
                fetch,
                anchor: self.anchor,
                part,
                max_items,
                max_bytes: bytes,
            },
        });
    }

    /// Returns how many bytes an item has on average.
    fn average(&self) -> u64 {
        (self.meta.bytes / self.meta.items.max(1)).max(1)
    }

    /// Returns how many bytes a leaf has on average, if its values are stored in it.
    fn leaf_bytes(&self) -> u64 {
        self.average().saturating_mul(LEAF_ITEMS)
    }

    /// Takes the requests of stalled and slow providers back, if a full provider is idle. Returns
    /// true if there were any.
    ///
    /// A provider is slow if it needs twice as long as the session's link would for everything in
    /// flight. The wait doubles with each steal that brings no answer. It is also longer for
    /// a steal beyond [`STEAL_SHARE`], because in a crowd every provider is slow at times.
    fn steal(
        &mut self,
        now: Time,
        around: &ScheduleContext<'_>,
        sources: &mut Sources,
        out: &mut Vec<SyncOut>,
    ) -> bool {
        let loads = self.loads(around, sources);
        let idle = loads.iter().filter(|it| it.is_full && it.fetches == 0);
        let idle = idle.filter(|it| it.source.is_open(now));
        let Some(thief) = idle.map(|it| it.source.missed()).min() else {
            return false;
        };
        let in_flight = loads.iter().map(|it| it.bytes).sum::<u64>();
        let needed = sources.window.time_for(in_flight.max(limits::PIECE));
        let (mut victims, backoff) = (Vec::new(), 1 << self.steals.min(16));
        let budget = sources.window.delivered() / STEAL_SHARE;
        for load in loads.iter().filter(|it| it.source.missed() >= thief) {
            let Some(oldest) = load.oldest else { continue };
            let stall_time = load.stall_time(around.fetch_timeout);
            let stalled = (oldest.max(load.source.heard), stall_time);
            let is_cheap = self.stolen + load.bytes <= budget;
            let factor = if is_cheap { 1 } else { COSTLY_STEAL };
            let slow = needed.map(|it| (load.source.target() + it * 2).saturating_mul(factor));
            let slow = slow.map(|wait| (oldest.max(self.answered_at), wait));
            let due = |(since, wait): (Time, Duration)| since.after(wait.saturating_mul(backoff));
            match slow.into_iter().chain([stalled]).map(due).min() {
                Some(at) if at <= now => {
                    self.stolen += load.bytes;
                    victims.push(load.member);
                }
                Some(at) => self.wake(now, at),
                None => {}
            }
        }
        self.steals = self.steals.saturating_add(u32::from(!victims.is_empty()));
        for &victim in &victims {
            out.push(SyncOut::Mark("session.stole_work"));
            self.release(victim);
            if let Some(source) = sources.get_mut(victim) {
                source.miss(now);
            }
        }
        !victims.is_empty()
    }
}

/// Returns the most bytes in flight to a voter at this distance while the group takes writes.
fn voter_bytes(round_trip: Duration) -> u64 {
    let paths = (round_trip.as_micros() / VOTER_PATH.as_micros()) as u64;
    VOTER_BYTES.saturating_mul(paths.max(1)).min(PROVIDER_BYTES)
}
