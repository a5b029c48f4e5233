//! [`Claim`]: whether and when one peer answers for its group's name on one link. It does no I/O.
//!
//! A peer first listens for an owner. If two groups still have the name, as after a partition, the
//! one that has had it for longer keeps it. Members take over each other's age, so the name stays
//! with its group for as long as any member runs. A host that is no group has to give way when the
//! group defends the name (RFC 6762, section 9). If that host does not, the group does.

use std::time::Duration;

use tokio::time::Instant;

use crate::limits::{
    LAN_MIN_INTERVAL, LAN_MULTICAST_INTERVAL, LAN_NAME_PROBE, LAN_NAME_TTL, LAN_NAME_VACANCY,
};

/// Ages that differ by less count as equal, because each is some time old when it arrives.
const AGE_MARGIN: Duration = Duration::from_secs(2);

/// Healthy members answer a query at least once in this time.
const HEALTHY_SILENCE: Duration = LAN_NAME_TTL.saturating_add(LAN_NAME_PROBE);

/// Identifies a group.
pub(super) type Tag = [u8; 16];

/// What a member says beside its address.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Answer {
    pub(super) tag: Tag,
    /// How long the group has had the name.
    pub(super) age: Duration,
    pub(super) is_healthy: bool,
}

#[derive(Debug)]
pub(super) struct Claim {
    tag: Tag,
    state: State,
    query_at: Instant,
    answer_at: Option<Instant>,
    /// When this peer has last multicast an answer, or would have.
    answered_at: Option<Instant>,
    /// When a host has begun to answer for the name that this peer holds.
    contested_at: Option<Instant>,
    unicast_after: Instant,
    /// When another healthy member has last answered.
    healthy_heard: Option<Instant>,
}

#[derive(Debug)]
enum State {
    Probing {
        until: Instant,
    },
    Holding(Tenure),
    /// `owner` is `None` for a host that is no group.
    Yielded {
        owner: Option<Tenure>,
        until: Instant,
    },
}

/// A group's age as the owner, at one time.
#[derive(Clone, Copy, Debug)]
struct Tenure {
    tag: Tag,
    age: Duration,
    at: Instant,
}

impl Tenure {
    fn age(&self, now: Instant) -> Duration {
        self.age.saturating_add(now - self.at)
    }

    fn beats(&self, other: &Self, now: Instant) -> bool {
        let (own_age, other_age) = (self.age(now), other.age(now));
        if own_age.abs_diff(other_age) > AGE_MARGIN {
            return own_age > other_age;
        }
        self.tag < other.tag
    }
}

impl Claim {
    pub(super) fn new(tag: Tag, now: Instant) -> Self {
        let until = now + LAN_NAME_PROBE;
        Self {
            tag,
            state: State::Probing { until },
            query_at: now,
            answer_at: None,
            answered_at: None,
            contested_at: None,
            unicast_after: now,
            healthy_heard: None,
        }
    }

    pub(super) fn is_holding(&self) -> bool {
        matches!(self.state, State::Holding(_))
    }

    pub(super) fn has_yielded(&self) -> bool {
        matches!(self.state, State::Yielded { .. })
    }

    pub(super) fn deadline(&self) -> Instant {
        self.answer_at.unwrap_or(self.query_at).min(self.query_at)
    }

    /// Schedules an answer. Another peer's query stands in for this peer's periodic one.
    pub(super) fn on_query(&mut self, now: Instant) {
        if self.is_holding() {
            self.query_at = now + LAN_NAME_TTL;
            self.schedule_answer(now);
        }
    }

    /// Defends the name against a host that is about to take it, and that waits only briefly.
    pub(super) fn on_probe(&mut self, now: Instant) {
        if self.is_holding() {
            self.schedule_answer_after(LAN_MIN_INTERVAL, now);
        }
    }

    /// Handles another peer's answer. `None` is that of a host that is no group.
    pub(super) fn on_answer(&mut self, answer: Option<Answer>, now: Instant) {
        let heard = answer.map(|Answer { tag, age, .. }| Tenure { tag, age, at: now });
        match (heard, &self.state) {
            (Some(member), _) if member.tag == self.tag => {
                if answer.is_some_and(|answer| answer.is_healthy) {
                    self.healthy_heard = Some(now);
                }
                self.on_member(member, now);
            }
            (None, State::Holding(_)) => self.on_host(now),
            (Some(rival), State::Holding(own)) if own.beats(&rival, now) => {
                self.schedule_answer(now);
            }
            (owner, _) => self.give_way(owner, now),
        }
    }

    /// An answer makes a host probe again, which takes it less than [`LAN_NAME_PROBE`].
    fn on_host(&mut self, now: Instant) {
        self.contested_at.take_if(|at| now - *at > LAN_NAME_VACANCY);
        if now - *self.contested_at.get_or_insert(now) < LAN_NAME_PROBE {
            self.schedule_answer(now);
        } else {
            self.give_way(None, now);
        }
    }

    fn give_way(&mut self, owner: Option<Tenure>, now: Instant) {
        let until = now + LAN_NAME_VACANCY;
        self.state = State::Yielded { owner, until };
    }

    fn on_member(&mut self, member: Tenure, now: Instant) {
        match &self.state {
            State::Holding(own) if own.age(now) >= member.age => {}
            State::Holding(_) => self.state = State::Holding(member),
            State::Yielded {
                owner: Some(owner), ..
            } if owner.beats(&member, now) => {}
            // The member is about to give way too, unless the host has gone silent.
            State::Yielded { owner: None, until }
                if *until + HEALTHY_SILENCE > now + LAN_NAME_VACANCY => {}
            _ => self.hold(member, now),
        }
    }

    fn hold(&mut self, tenure: Tenure, now: Instant) {
        self.state = State::Holding(tenure);
        self.schedule_answer(now);
    }

    fn schedule_answer(&mut self, now: Instant) {
        self.schedule_answer_after(LAN_MULTICAST_INTERVAL, now);
    }

    /// Schedules an answer at least `pause` after the previous one (RFC 6762, section 6).
    fn schedule_answer_after(&mut self, pause: Duration, now: Instant) {
        let due = self.answered_at.map_or(now, |at| now.max(at + pause));
        self.answer_at = Some(self.answer_at.map_or(due, |planned| planned.min(due)));
    }

    /// Returns true if a query must be sent now.
    pub(super) fn take_query(&mut self, now: Instant) -> bool {
        if now < self.query_at {
            return false;
        }
        match self.state {
            State::Probing { until } if until <= now => {
                let (tag, age) = (self.tag, Duration::ZERO);
                self.hold(Tenure { tag, age, at: now }, now);
            }
            State::Yielded { until, .. } if until <= now => {
                let until = now + LAN_NAME_PROBE;
                self.state = State::Probing { until };
            }
            _ => {}
        }
        let is_probing = matches!(self.state, State::Probing { .. });
        self.query_at = now
            + if is_probing {
                LAN_MULTICAST_INTERVAL
            } else {
                LAN_NAME_TTL
            };
        true
    }

    /// Returns the answer that must be multicast now.
    pub(super) fn take_answer(&mut self, is_healthy: bool, now: Instant) -> Option<Answer> {
        self.answer_at.take_if(|due| *due <= now)?;
        self.answered_at = Some(now);
        self.answer(is_healthy, now)
    }

    /// Returns the answer to a plain DNS client, unless those ask too often.
    pub(super) fn take_unicast(&mut self, is_healthy: bool, now: Instant) -> Option<Answer> {
        // A resolver asks for both IP versions at once, so a few answers may come together.
        let allowed_at = self.unicast_after.max(now);
        if allowed_at > now + LAN_MIN_INTERVAL {
            return None;
        }
        self.unicast_after = allowed_at + LAN_MIN_INTERVAL / 8;
        self.answer(is_healthy, now)
    }

    /// A page also works offline, so an unhealthy member is better than none.
    fn answer(&self, is_healthy: bool, now: Instant) -> Option<Answer> {
        let State::Holding(tenure) = &self.state else {
            return None;
        };
        let has_better = self
            .healthy_heard
            .is_some_and(|at| now - at < HEALTHY_SILENCE);
        (is_healthy || !has_better).then(|| Answer {
            tag: self.tag,
            age: tenure.age(now),
            is_healthy,
        })
    }
}

#[cfg(test)]
mod tests;
