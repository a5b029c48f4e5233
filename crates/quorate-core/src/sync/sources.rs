//! A session's record of each provider: its speed, its batch size and its backoff.
//!
//! A slow or lying provider goes into exponential backoff, but is never banned. The only honest
//! provider may just have had a bad link, and a session that banned all providers would hang.

use std::{collections::BTreeMap, time::Duration};

use super::rate_limiter::RateLimiter;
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

/// The smallest number of items asked for at once: a few leaves.
const LEAST_ITEMS: u64 = 64;

/// The smallest number of bytes asked for at once: a few leaves.
const LEAST_BYTES: u64 = 64 << 10;

/// One provider as one session knows it.
#[derive(Clone, Hash, Debug)]
pub(super) struct Source {
    /// The new, verified items and bytes that the provider has delivered.
    pub(super) brought: (u64, u64),
    /// The most items and bytes per fetch.
    pub(super) batch: (u64, u64),
    /// The smoothed response time in nanoseconds; 0 before the first answer.
    pub(super) typical: u64,
    /// Bytes per second of one fetch, smoothed; 0 before the first answer.
    pub(super) rate: u64,
    /// The end of the backoff, and its reason.
    backoff: Option<(Time, Refusal)>,
    /// The number of timeouts since the last verified answer.
    missed: u32,
    /// The number of consecutive backoffs, per reason.
    strikes: Strikes,
    /// When it last answered anything.
    pub(super) answered: Time,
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
}

impl Sources {
    pub(super) fn new(profile: &GroupProfile) -> Self {
        Self {
            known: BTreeMap::new(),
            limiter: RateLimiter::new(profile.catch_up_rate),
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
            brought: (0, 0),
            batch: (
                profile.batch_items.clamp(1, limits::FETCH_ITEMS),
                profile.batch_bytes.clamp(1, limits::FETCH_BYTES),
            ),
            typical: 0,
            rate: 0,
            backoff: None,
            missed: 0,
            strikes: Strikes::default(),
            answered: Time(0),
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
        self.backoff.is_none_or(|(until, _)| until <= now)
    }

    /// Returns true if the provider is available, or only temporarily busy.
    pub(super) fn is_usable(&self, now: Time) -> bool {
        self.is_open(now) || matches!(self.backoff, Some((_, Refusal::Busy)))
    }

    /// Returns the number of timeouts since the last verified answer.
    pub(super) fn missed(&self) -> u32 {
        self.missed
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
        let missed = u32::from(reason == Refusal::TimedOut);
        self.missed = self.missed.saturating_add(missed);
        let time = first.saturating_mul(1 << (*strikes).min(16)).min(most);
        *strikes = strikes.saturating_add(1);
        let until = now.after(time);
        // A new backoff never shortens a longer one.
        if self.backoff.is_none_or(|(other, _)| other < until) {
            self.backoff = Some((until, reason));
        }
        self.halve();
    }

    /// Ends the backoff of a provider that is responsive again, unless it sent a wrong chunk.
    pub(super) fn revive(&mut self) {
        if !matches!(self.backoff, Some((_, Refusal::WrongChunk))) {
            self.backoff = None;
        }
    }

    /// Records a verified answer and adapts the batch size. An answer within a quarter of the fetch
    /// timeout doubles it, and one that takes more than half of the timeout halves it.
    pub(super) fn on_answer(&mut self, took: Duration, bytes: u64, fetch_timeout: Duration) {
        let nanos = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX).max(1);
        let rate = u64::try_from(u128::from(bytes) * 1_000_000_000 / u128::from(nanos));
        self.typical = smooth(self.typical, nanos);
        self.rate = smooth(self.rate, rate.unwrap_or(u64::MAX));
        (self.strikes.silent, self.strikes.busy) = (0, 0);
        self.missed = 0;
        self.revive();
        if took < fetch_timeout / 4 {
            self.batch.0 = self.batch.0.saturating_mul(2).min(limits::FETCH_ITEMS);
            self.batch.1 = self.batch.1.saturating_mul(2).min(limits::FETCH_BYTES);
        } else if took > fetch_timeout / 2 {
            self.halve();
        }
    }

    fn halve(&mut self) {
        self.batch.0 = (self.batch.0 / 2).max(LEAST_ITEMS.min(self.batch.0));
        self.batch.1 = (self.batch.1 / 2).max(LEAST_BYTES.min(self.batch.1));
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
        let timeout = Duration::from_secs(5);
        let source = sources.get_mut(member(1)).unwrap();
        for _ in 0..20 {
            source.on_answer(Duration::from_millis(1), 1 << 20, timeout);
        }
        assert_eq!(source.batch, (limits::FETCH_ITEMS, limits::FETCH_BYTES));
        for _ in 0..40 {
            source.on_answer(Duration::from_secs(3), 1 << 10, timeout);
        }
        assert_eq!(source.batch, (LEAST_ITEMS, LEAST_BYTES));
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
