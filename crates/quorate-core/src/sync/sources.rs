//! A session's record of each provider: its distance, its speed, its batch size and its backoff.
//!
//! A slow or lying provider goes into exponential backoff, but is never banned. The only honest
//! provider may just have had a bad link, and a session that banned all providers would hang.

use std::{collections::BTreeMap, time::Duration};

use super::{
    rate_limiter::RateLimiter,
    window::{self, EFFICIENT_FETCH, Sample, Window},
};
use crate::{event::Refusal, id::Member, limits, profile::GroupProfile, time::Time};

/// The initial and the maximum backoff after a wrong chunk.
const WRONG: (Duration, Duration) = (Duration::from_secs(30), Duration::from_secs(300));

/// The longest remaining backoff when no other provider is left. A retry costs only one chunk,
/// because chunks are verified, and the group may be waiting for its only provider.
const LAST_RESORT_BACKOFF: Duration = Duration::from_secs(1);

/// The initial and the maximum backoff after a timeout.
const SILENT: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(30));

/// The initial and the maximum backoff after a `Busy` refusal.
const BUSY: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(1));

/// The factor by which the leader counts as slower than it is.
pub(super) const LEADER_WEIGHT: u64 = 2;

/// The smallest number of items asked for at once: a few leaves.
const LEAST_ITEMS: u64 = 64;

/// The smallest number of bytes asked for at once: about one leaf.
const LEAST_BYTES: u64 = 8 << 10;

/// An idle provider's response time is forgotten after this many times its length, so that a
/// provider that was slow is tried again.
const FORGOTTEN_AFTER: u64 = 8;

/// The most fetch timeouts for which a provider's silence is excused, because a lost request looks
/// the same as one that waits.
const EXCUSED_TIMEOUTS: u32 = 3;

/// The bytes after which an idle connection has left its slow start, as far as one fetch needs.
const SLOW_START_BYTES: u64 = 256 << 10;

/// The round trips that a fetch takes during slow start, on a path without a queue.
const SLOW_START_ROUND_TRIPS: u32 = 3;

/// The requests that can reach a provider.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Route {
    /// None, because chunks do not use a tunnel. The provider's offer only confirms a digest.
    Tunnel,
    /// Fetches. The provider runs a release that answers no queries.
    Fetches,
    /// Fetches and queries.
    Queries,
}

/// One provider as one session knows it.
#[derive(Clone, Hash, Debug)]
pub(super) struct Source {
    /// The new, verified items and bytes that the provider has delivered.
    pub(super) brought: Amount,
    /// The bytes of all its verified answers.
    delivered: u64,
    /// The value of `delivered` at the latest outage, from which its connection starts anew.
    restarted_at: Option<u64>,
    /// When it last ended a [pause](Sources::note_pause), until an answer comes without one.
    resumed_at: Option<Time>,
    /// The most items and bytes per fetch.
    pub(super) batch: Amount,
    /// The smoothed response time in nanoseconds; 0 before the first answer.
    typical: u64,
    /// The round-trip time without queueing.
    round_trip: Duration,
    /// The shortest round trip that the link has reported. Unlike `round_trip`, it never grows.
    distance: Option<Duration>,
    /// Bytes per second of one fetch, smoothed; 0 before the first answer.
    pub(super) rate: u64,
    latest: Option<Sample>,
    /// The nanoseconds per KiB with all of its fetches together, smoothed; 0 if unknown. Unlike a
    /// rate, this does not remember the first bytes through a token bucket for long.
    pace: u64,
    /// Whether the link is down. Backoffs alone would not do: among many providers that are gone,
    /// one would always be out of its backoff, and the session would never ask for a new snapshot.
    pub(super) is_gone: bool,
    pub(super) route: Route,
    /// The end of the backoff, and its reason.
    backoff: Option<(Time, Refusal)>,
    /// The number of timeouts, steals and refused entries since the last verified answer.
    missed: u32,
    /// When the last timeout or steal among them happened.
    missed_at: Option<Time>,
    /// The number of consecutive backoffs, per reason.
    strikes: Strikes,
    /// When the provider was last sent a fetch, if ever.
    asked: Option<Time>,
    /// When bytes of a chunk, or a refusal, last arrived from the provider.
    pub(super) heard: Time,
    /// When bytes of entries last arrived from the provider.
    pub(super) sent_entries: Time,
}

#[derive(Clone, Copy, Hash, Debug, Default)]
struct Strikes {
    wrong: u32,
    silent: u32,
    busy: u32,
}

/// All providers that a session knows.
#[derive(Clone, Hash, Debug, Default)]
pub(super) struct Sources {
    known: BTreeMap<Member, Source>,
    /// The rate limit for all providers together.
    pub(super) limiter: RateLimiter,
    pub(super) window: Window,
    /// The latest time at which this peer's own link may have been down.
    outage_at: Time,
}

/// A quantity of snapshot data.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Amount {
    pub(super) items: u64,
    pub(super) bytes: u64,
}

impl Sources {
    pub(super) fn new(profile: &GroupProfile) -> Self {
        Self {
            known: BTreeMap::new(),
            limiter: RateLimiter::new(profile.catch_up_rate),
            window: Window::default(),
            outage_at: Time(0),
        }
    }

    /// Adds a provider, or returns false if there are too many. The leader and the voters
    /// (`counts`) have extra room, because no digest is trusted without them.
    ///
    /// An offer shows that the provider is alive, so it ends a backoff for a timeout or for `Busy`.
    pub(super) fn admit(&mut self, member: Member, counts: bool, profile: &GroupProfile) -> bool {
        let most = limits::PROVIDERS + if counts { 2 * limits::VOTERS } else { 0 };
        if !self.known.contains_key(&member) && self.known.len() >= most {
            return false;
        }
        let source = self.known.entry(member).or_insert_with(|| Source {
            brought: Amount::default(),
            delivered: 0,
            restarted_at: None,
            resumed_at: None,
            batch: Amount {
                items: profile.batch_items.clamp(1, limits::FETCH_ITEMS),
                bytes: profile.batch_bytes.clamp(1, EFFICIENT_FETCH),
            },
            typical: 0,
            round_trip: Duration::ZERO,
            distance: None,
            rate: 0,
            latest: None,
            pace: 0,
            is_gone: false,
            route: Route::Fetches,
            backoff: None,
            missed: 0,
            missed_at: None,
            strikes: Strikes::default(),
            asked: None,
            heard: Time(0),
            sent_entries: Time(0),
        });
        source.revive();
        true
    }

    pub(super) fn get(&self, member: Member) -> Option<&Source> {
        self.known.get(&member)
    }

    pub(super) fn get_mut(&mut self, member: Member) -> Option<&mut Source> {
        self.known.get_mut(&member)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (Member, &Source)> {
        self.known.iter().map(|(member, source)| (*member, source))
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (Member, &mut Source)> {
        self.known.iter_mut().map(|(member, it)| (*member, it))
    }

    /// Records a fetch whose answer should have `expected` bytes.
    pub(super) fn on_request(&mut self, now: Time, to: Member, expected: u64) {
        self.limiter.spend(now, expected);
        if let Some(source) = self.known.get_mut(&to) {
            source.asked = Some(now);
            self.window.on_request(now, expected, source.round_trip);
        }
    }

    /// Records that a provider has owed an answer, and sent nothing, for two target delays.
    ///
    /// Such a pause is taken for an outage, after which any connection may start slowly again. If
    /// the provider's previous answer had one too, the delay is its own.
    pub(super) fn note_pause(&mut self, now: Time, member: Member, has_ended: bool) {
        let Some(source) = self.known.get_mut(&member) else {
            return;
        };
        let is_outage = source.resumed_at.is_none();
        if has_ended {
            source.resumed_at = Some(now);
        }
        if is_outage {
            self.outage_at = now;
            for source in self.known.values_mut() {
                source.restarted_at = Some(source.delivered);
            }
        }
    }

    /// Records an answer to a fetch from the time `asked`. Returns true if an outage has delayed
    /// it. The answer then shows that the provider works, and says nothing about its speed.
    pub(super) fn excuses(&mut self, now: Time, from: Member, asked: Time) -> bool {
        let Some(source) = self.known.get_mut(&from) else {
            return false;
        };
        source.resumed_at.take_if(|resumed_at| *resumed_at <= asked);
        let is_excused = asked < self.outage_at && now.since(asked) > source.target();
        if is_excused {
            source.forgive();
        }
        is_excused
    }

    /// Records a verified answer, and adapts the provider's batch size and the window.
    pub(super) fn on_answer(&mut self, from: Member, sample: Sample) {
        let Some(source) = self.known.get_mut(&from) else {
            return;
        };
        source.round_trip = source.round_trip.min(sample.took);
        // The smallest window causes no queue. So the path has become longer, or other traffic
        // fills its queue.
        let is_small = self.window.is_smallest() && sample.bytes <= EFFICIENT_FETCH;
        if is_small && sample.took > source.target() {
            source.round_trip = (sample.took / 3 * 2).min(limits::ROUND_TRIP);
        }
        source.latest = Some(sample);
        source.on_answer(sample.took, sample.bytes);
        // The window would otherwise follow the slow start after each outage, and prolong it.
        let round_trip = if source.is_restarting() {
            source.round_trip.max(source.slow_start_time())
        } else {
            source.round_trip
        };
        self.window.on_answer(sample, round_trip);
    }

    /// Shortens all backoffs. The session calls this when it has no usable provider and requests a
    /// snapshot.
    pub(super) fn shorten_backoffs(&mut self, now: Time) {
        let soon = now.after(LAST_RESORT_BACKOFF);
        for (until, _) in self
            .known
            .values_mut()
            .filter_map(|one| one.backoff.as_mut())
        {
            *until = soon.min(*until);
        }
    }

    /// Returns when the next backoff ends.
    pub(super) fn next_return(&self, now: Time) -> Option<Time> {
        let until = |source: &Source| source.backoff.map(|(until, _)| until);
        self.known
            .values()
            .filter_map(until)
            .filter(|until| *until > now)
            .min()
    }
}

impl Source {
    /// Returns true if the provider is not in backoff.
    pub(super) fn is_open(&self, now: Time) -> bool {
        self.is_linked() && self.backoff.is_none_or(|(until, _)| until <= now)
    }

    /// Returns true if a link to the provider is up.
    pub(super) fn is_linked(&self) -> bool {
        !self.is_gone && self.route != Route::Tunnel
    }

    /// Returns true if the provider is available, or only temporarily busy.
    pub(super) fn is_usable(&self, now: Time) -> bool {
        self.is_open(now) || (self.is_linked() && matches!(self.backoff, Some((_, Refusal::Busy))))
    }

    /// Returns the number of timeouts, steals and refused entries since the last verified answer.
    pub(super) fn missed(&self) -> u32 {
        self.missed
    }

    /// Returns true if the last timeout or steal is at most `time` ago, and no answer has followed.
    pub(super) fn has_missed_within(&self, now: Time, time: Duration) -> bool {
        self.missed_at.is_some_and(|at| now.since(at) <= time)
    }

    /// Records a timeout or a steal.
    pub(super) fn miss(&mut self, now: Time) {
        self.missed = self.missed.saturating_add(1);
        self.missed_at = Some(now);
    }

    /// Records a refusal of entries. The provider probably lacks the next ones too, but keeps its
    /// rank, because a refusal takes only a round trip.
    pub(super) fn refuse_entries(&mut self) {
        self.missed = self.missed.saturating_add(1);
    }

    /// Takes the link's round-trip time, unless the session's own requests may have lengthened it.
    pub(super) fn note_round_trip(&mut self, time: Duration) {
        if self.typical == 0 {
            self.round_trip = time;
        }
        if !time.is_zero() && self.distance.is_none_or(|distance| time < distance) {
            self.distance = Some(time);
        }
    }

    pub(super) fn round_trip(&self) -> Duration {
        self.round_trip
    }

    /// Returns the response time that the window aims at.
    pub(super) fn target(&self) -> Duration {
        window::target(self.round_trip)
    }

    /// Returns the most bytes in flight that the provider's own answers justify, starting with
    /// `first`.
    ///
    /// The window grows by up to twice the size of each answer, whoever sent it. Without this
    /// limit, a fast provider's answers would let megabytes queue at one whose thin uplink has not
    /// shown yet.
    pub(super) fn credit(&self, first: u64) -> u64 {
        first.saturating_add(self.delivered.saturating_mul(2))
    }

    /// Returns the smoothed response time, or the target before the first answer.
    pub(super) fn response_time(&self) -> Duration {
        match self.typical {
            0 => self.target(),
            typical => Duration::from_nanos(typical),
        }
    }

    /// Returns true if this provider's answers wait in a queue that `other`'s do not. Its own
    /// link is then the bottleneck, and not the one that all answers share.
    pub(super) fn is_slower_than(&self, other: &Self) -> bool {
        let is_slower = self.typical > other.typical.saturating_mul(LEADER_WEIGHT);
        let is_other_free = is_slower || other.is_in_slow_start();
        self.has_queue(self.round_trip) && other.typical > 0 && is_other_free
    }

    /// Returns true if this provider's answers take longer than a path of this length explains.
    pub(super) fn has_queue(&self, round_trip: Duration) -> bool {
        self.typical > 0 && window::has_queued(self.response_time(), round_trip)
    }

    /// Returns true if slow start explains this provider's response time, which then says nothing
    /// about its link. Only further requests end a slow start.
    pub(super) fn is_in_slow_start(&self) -> bool {
        let delivered = self.delivered - self.restarted_at.unwrap_or(0);
        delivered < SLOW_START_BYTES
            && !window::has_queued(self.response_time(), self.slow_start_time())
    }

    /// Returns true during the slow start that follows an outage.
    fn is_restarting(&self) -> bool {
        self.restarted_at.is_some() && self.is_in_slow_start()
    }

    fn slow_start_time(&self) -> Duration {
        self.distance.unwrap_or_default() * SLOW_START_ROUND_TRIPS
    }

    /// Records an answer, during which this provider has delivered `delivered` bytes in all.
    pub(super) fn note_pace(&mut self, sample: Sample, delivered: u64, replaces: bool) {
        let per_kib = |time: Duration, bytes: u64| (time.as_nanos() << 10) / u128::from(bytes + 1);
        // A lone fetch leaves the link idle for a round trip, which further ones would use.
        let transfer = (sample.took.saturating_sub(self.round_trip)).max(sample.took / 4);
        let pace = per_kib(sample.took, delivered).min(per_kib(transfer, sample.bytes));
        let before = if replaces { 0 } else { self.pace };
        self.pace = smooth(before, u64::try_from(pace).unwrap_or(u64::MAX));
    }

    /// Returns the rate that this provider has shown, in percent of `other`'s, if both have one.
    pub(super) fn percent_of(&self, other: &Self) -> Option<u64> {
        let percent = other.pace.saturating_mul(100).checked_div(self.pace);
        percent.filter(|_| other.pace > 0)
    }

    /// Returns true if the provider has been idle for so long that its speed may have changed.
    pub(super) fn is_forgotten(&self, now: Time) -> bool {
        let took = self.latest.map_or(Duration::ZERO, |latest| latest.took);
        let lasts = took.max(self.target()) * FORGOTTEN_AFTER as u32;
        self.asked.is_none_or(|asked| now.since(asked) >= lasts)
    }

    /// Returns true if the provider was sent a fetch at or after `time`.
    pub(super) fn was_asked_since(&self, time: Time) -> bool {
        self.asked.is_some_and(|asked| asked >= time)
    }

    /// Returns how long `bytes` would take at the pace of the provider's latest answer.
    pub(super) fn time_for(&self, bytes: u64) -> Option<Duration> {
        let latest = self.latest?;
        let transfer = latest.took.saturating_sub(self.round_trip);
        let answers = u32::try_from(bytes / latest.bytes.max(1)).unwrap_or(u32::MAX);
        Some((latest.took).saturating_add(transfer.saturating_mul(answers.saturating_sub(1))))
    }

    /// Returns the estimated nanoseconds until the provider would answer a fetch after `fetches`
    /// others, times `weight`. A provider that was never asked costs nothing.
    pub(super) fn cost(&self, now: Time, fetches: u64, weight: u64) -> u64 {
        let typical = self.response_time().as_nanos() as u64;
        let idle = self.asked.map_or(u64::MAX, |at| now.0.saturating_sub(at.0));
        let forgotten = if fetches == 0 { idle } else { 0 } / FORGOTTEN_AFTER;
        let cost = typical.saturating_mul((fetches + 1) * weight);
        cost.saturating_sub(forgotten)
    }

    /// Returns when a fetch that was sent at `asked` times out, if something else explains the
    /// provider's silence up to `explained`.
    pub(super) fn due(&self, asked: Time, explained: Time, fetch_timeout: Duration) -> Time {
        let silent_since = asked.max(self.heard);
        let excused = silent_since.after(fetch_timeout.saturating_mul(EXCUSED_TIMEOUTS));
        explained.clamp(silent_since, excused).after(fetch_timeout)
    }

    /// Returns the end of the current backoff, if any.
    pub(super) fn backoff_until(&self, now: Time) -> Option<Time> {
        self.backoff
            .map(|(until, _)| until)
            .filter(|until| *until > now)
    }

    /// Starts a backoff, which doubles with each repetition, and halves the batch size.
    pub(super) fn back_off(&mut self, now: Time, reason: Refusal) {
        let (strikes, (first, most)) = match reason {
            Refusal::WrongChunk => (&mut self.strikes.wrong, WRONG),
            Refusal::Busy => (&mut self.strikes.busy, BUSY),
            _ => (&mut self.strikes.silent, SILENT),
        };
        let time = first.saturating_mul(1 << (*strikes).min(16)).min(most);
        *strikes = strikes.saturating_add(1);
        let until = now.after(time);
        // A new backoff never shortens a longer one.
        if self.backoff.is_none_or(|(other, _)| other < until) {
            self.backoff = Some((until, reason));
        }
        if reason == Refusal::TimedOut {
            self.miss(now);
        }
        self.halve();
    }

    /// Ends the backoff of a provider that is responsive again, unless it sent a wrong chunk.
    pub(super) fn revive(&mut self) {
        self.is_gone = false;
        if !matches!(self.backoff, Some((_, Refusal::WrongChunk))) {
            self.backoff = None;
        }
    }

    /// Records a verified answer and adapts the batch size. An answer within the target delay
    /// doubles it, and one that takes twice that delay halves it.
    fn on_answer(&mut self, took: Duration, bytes: u64) {
        let nanos = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX).max(1);
        let rate = u64::try_from(u128::from(bytes) * 1_000_000_000 / u128::from(nanos));
        self.delivered = self.delivered.saturating_add(bytes);
        self.typical = smooth(self.typical, nanos);
        self.rate = smooth(self.rate, rate.unwrap_or(u64::MAX));
        self.forgive();
        if took < self.target() {
            self.batch.items = self.batch.items.saturating_mul(2).min(limits::FETCH_ITEMS);
            // A small answer says little about a large one.
            let proven = (self.batch.bytes * 2).min(bytes.saturating_mul(4));
            self.batch.bytes = self.batch.bytes.max(proven).min(limits::FETCH_BYTES);
        } else if took > self.target() * 2 {
            self.batch.bytes = self.batch.bytes.min(bytes.max(LEAST_BYTES));
            self.halve();
        }
    }

    /// Forgets the timeouts and refusals of a provider that has answered.
    fn forgive(&mut self) {
        (self.strikes.silent, self.strikes.busy) = (0, 0);
        self.missed = 0;
        self.missed_at = None;
        self.revive();
    }

    fn halve(&mut self) {
        self.batch.items = (self.batch.items / 2).max(LEAST_ITEMS.min(self.batch.items));
        self.batch.bytes = (self.batch.bytes / 2).max(LEAST_BYTES.min(self.batch.bytes));
    }
}

/// Moves a quarter of the way from `before` to `new`.
fn smooth(before: u64, new: u64) -> u64 {
    if before == 0 {
        new.max(1)
    } else {
        (before - before / 4).saturating_add(new / 4).max(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::{Incarnation, PeerId};

    fn member(n: u8) -> Member {
        Member {
            peer: PeerId([n; 32]),
            incarnation: Incarnation(u64::from(n)),
        }
    }

    fn one() -> Sources {
        let mut sources = Sources::default();
        assert!(sources.admit(member(1), false, &GroupProfile::lan()));
        sources
    }

    #[test]
    fn a_time_aside_doubles_up_to_its_bound_and_always_ends() {
        let mut sources = one();
        let source = sources.get_mut(member(1)).unwrap();
        let mut now = Time(0);
        let mut last = Duration::ZERO;
        for _ in 0..40 {
            source.back_off(now, Refusal::WrongChunk);
            let until = source.backoff_until(now).unwrap();
            let time = until.since(now);
            assert!(time >= last && time <= WRONG.1);
            assert!(!source.is_open(now) && source.is_open(until));
            (now, last) = (until, time);
        }
        assert_eq!(last, WRONG.1);
    }

    #[test]
    fn a_new_offer_brings_the_silent_back_but_not_the_liar() {
        let mut sources = one();
        let source = sources.get_mut(member(1)).unwrap();
        source.back_off(Time(0), Refusal::TimedOut);
        assert!(!source.is_open(Time(1)));
        assert!(sources.admit(member(1), false, &GroupProfile::lan()));
        let source = sources.get_mut(member(1)).unwrap();
        assert!(source.is_open(Time(1)));
        source.back_off(Time(1), Refusal::WrongChunk);
        source.back_off(Time(1), Refusal::Busy);
        assert!(sources.admit(member(1), false, &GroupProfile::lan()));
        assert!(!sources.get(member(1)).unwrap().is_open(Time(1)));
        assert_eq!(sources.next_return(Time(1)), Some(Time(1).after(WRONG.0)));
    }

    #[test]
    fn a_liar_returns_soon_if_nobody_else_is_left() {
        let mut sources = one();
        let back_off = |sources: &mut Sources, now| {
            let source = sources.get_mut(member(1)).unwrap();
            source.back_off(now, Refusal::WrongChunk);
        };
        back_off(&mut sources, Time(0));
        sources.shorten_backoffs(Time(0));
        let back = Time(0).after(LAST_RESORT_BACKOFF);
        assert_eq!(sources.next_return(Time(0)), Some(back));
        // The next wrong chunk still doubles the backoff, and shortening never extends one.
        back_off(&mut sources, back);
        assert_eq!(sources.next_return(back), Some(back.after(2 * WRONG.0)));
        sources.shorten_backoffs(back);
        sources.shorten_backoffs(back.after(LAST_RESORT_BACKOFF / 2));
        assert_eq!(
            sources.next_return(back),
            Some(back.after(LAST_RESORT_BACKOFF))
        );
    }

    #[test]
    fn ranges_grow_for_the_fast_and_shrink_for_the_slow_within_the_limits() {
        let mut sources = one();
        let source = sources.get_mut(member(1)).unwrap();
        for _ in 0..20 {
            source.on_answer(Duration::from_millis(1), 1 << 20);
        }
        assert_eq!(
            source.batch,
            Amount {
                items: limits::FETCH_ITEMS,
                bytes: limits::FETCH_BYTES
            }
        );
        for _ in 0..40 {
            source.on_answer(Duration::from_secs(3), 1 << 10);
        }
        assert_eq!(
            source.batch,
            Amount {
                items: LEAST_ITEMS,
                bytes: LEAST_BYTES
            }
        );
    }

    #[test]
    fn only_a_lone_pause_excuses_the_slow_answers_of_all_providers() {
        let at = |seconds| Time(0).after(Duration::from_secs(seconds));
        let mut sources = one();
        assert!(sources.admit(member(2), false, &GroupProfile::lan()));
        assert!(!sources.excuses(at(2), member(2), at(1)));
        // The other provider may be the first to answer after an outage.
        sources.note_pause(at(3), member(1), false);
        assert!(sources.excuses(at(3), member(2), at(2)));
        sources.note_pause(at(4), member(1), true);
        assert!(sources.excuses(at(4), member(1), at(2)));
        // A second pause in a row is the provider's own delay.
        sources.note_pause(at(6), member(1), true);
        assert!(!sources.excuses(at(6), member(1), at(5)));
        assert!(!sources.excuses(at(7), member(1), at(7)));
        sources.note_pause(at(9), member(1), true);
        assert!(sources.excuses(at(9), member(1), at(8)));
    }

    #[test]
    fn the_number_of_providers_is_bounded() {
        let mut sources = Sources::default();
        let profile = GroupProfile::lan();
        let admitted = (0..200)
            .filter(|n| sources.admit(member(*n), false, &profile))
            .count();
        assert_eq!(admitted, limits::PROVIDERS);
        assert!(sources.admit(member(3), false, &profile));
        // The leader and the voters are still admitted, because no digest is trusted without them.
        assert!(!sources.admit(member(255), false, &profile));
        assert!(sources.admit(member(255), true, &profile));
    }
}
