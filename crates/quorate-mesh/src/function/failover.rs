//! The decisions of one call: which handler to try next, when to wait, when to give up. Sans-IO.
//!
//! Invariant: once a request may have reached a closure, the call is sent again only if its
//! function is idempotent, and it never ends with an error that claims that it did not run.

use std::{collections::BTreeMap, time::Duration};

use quorate_core::PeerId;
use tokio::time::Instant;

use super::{
    error::{CallError, UnavailableCause, UnknownCause},
    message::Refusal,
    selection::{Candidate, Link},
};
use crate::limits::{CALL_BACKOFF, CALL_QUEUE_TIME, CALL_RETRY_MARGIN};

/// An attempt that produced no result.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Setback {
    /// The handler did not receive the whole request.
    NotSent,
    Refused(Refusal, String),
    Unknown(UnknownCause),
}

/// The next action of a call.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Step {
    /// Send the request. It may wait for a slot for the given time.
    Send(PeerId, Duration),
    /// Start a dial, and decide again.
    Dial(PeerId),
    /// Decide again at the given time, or when the catalog or a connection changes.
    Wait(Instant),
    /// End the call with [`Failover::error`].
    GiveUp,
}

/// The history of one call's attempts.
#[derive(Debug)]
pub(super) struct Failover {
    idempotent: bool,
    deadline: Instant,
    /// The last setback at each handler, and when the handler may be tried again.
    setbacks: BTreeMap<PeerId, (Setback, Instant)>,
    /// The last attempt that may have run.
    unknown: Option<(PeerId, UnknownCause)>,
}

impl Failover {
    pub(super) fn new(idempotent: bool, deadline: Instant) -> Self {
        Self {
            idempotent,
            deadline,
            setbacks: BTreeMap::new(),
            unknown: None,
        }
    }

    pub(super) fn record(&mut self, now: Instant, peer: PeerId, setback: Setback) {
        if let Setback::Unknown(cause) = setback {
            self.unknown = Some((peer, cause));
        }
        self.setbacks.insert(peer, (setback, now + CALL_BACKOFF));
    }

    /// Decides the next step. `candidates` are ranked, best first.
    pub(super) fn next(&self, now: Instant, candidates: &[Candidate]) -> Step {
        let all_reject = !candidates.is_empty() && candidates.iter().all(|it| self.rejects(it));
        if now >= self.deadline || (self.unknown.is_some() && !self.idempotent) || all_reject {
            return Step::GiveUp;
        }
        let left = self.deadline - now;
        let mut wake = self.deadline;
        // Handlers that this call has not tried go first.
        let is_new = |it: &&Candidate| !self.setbacks.contains_key(&it.peer);
        let tried = candidates.iter().filter(|it| !is_new(it));
        let mut tried: Vec<_> = tried.filter(|it| !self.rejects(it)).collect();
        tried.sort_by_key(|it| self.setbacks.get(&it.peer).map(|(_, retry)| *retry));
        for candidate in candidates.iter().filter(is_new).chain(tried) {
            let mut queue = Duration::ZERO;
            if let Some((setback, retry)) = self.setbacks.get(&candidate.peer) {
                // A retry that the deadline cuts off would turn "did not run" into "unknown".
                if left < CALL_RETRY_MARGIN + 2 * candidate.rtt.unwrap_or_default() {
                    continue;
                }
                if matches!(setback, Setback::Refused(Refusal::Busy, _)) {
                    queue = CALL_QUEUE_TIME.min(left / 2);
                } else if now < *retry {
                    wake = wake.min(*retry);
                    continue;
                }
            }
            match candidate.link {
                Link::Local | Link::Connected => return Step::Send(candidate.peer, queue),
                Link::Unconnected => return Step::Dial(candidate.peer),
                Link::Dialing(until) if now < until => return Step::Wait(wake.min(until)),
                Link::Dialing(_) => {}
                Link::Failed(retry) if now >= retry => return Step::Dial(candidate.peer),
                Link::Failed(retry) => wake = wake.min(retry),
            }
        }
        Step::Wait(wake)
    }

    /// Returns the error of a call that gives up. `absent` is the cause if there is no candidate.
    pub(super) fn error<E>(
        &self,
        candidates: &[Candidate],
        absent: UnavailableCause,
    ) -> CallError<E> {
        if let Some((peer, cause)) = self.unknown {
            return CallError::Unknown { peer, cause };
        }
        let refusal = |wanted| {
            candidates
                .iter()
                .find_map(|it| match self.setbacks.get(&it.peer) {
                    Some((Setback::Refused(refusal, reason), _)) if *refusal == wanted => {
                        Some((it.peer, reason.clone()))
                    }
                    _ => None,
                })
        };
        CallError::Unavailable(if candidates.is_empty() {
            absent
        } else if refusal(Refusal::Busy).is_some() {
            UnavailableCause::Busy
        } else if let Some((peer, reason)) = refusal(Refusal::Incompatible) {
            return CallError::Rejected { peer, reason };
        } else if refusal(Refusal::Denied).is_some() {
            UnavailableCause::Denied
        } else if refusal(Refusal::NotOffered).is_some() {
            UnavailableCause::NoHandler
        } else {
            UnavailableCause::Unreachable
        })
    }

    fn rejects(&self, candidate: &Candidate) -> bool {
        matches!(
            self.setbacks.get(&candidate.peer),
            Some((Setback::Refused(Refusal::Incompatible, _), _))
        )
    }
}

#[cfg(test)]
mod tests {
    use super::{super::selection::tests::candidate, *};

    const TIMEOUT: Duration = Duration::from_secs(30);
    const LOST: Setback = Setback::Unknown(UnknownCause::ConnectionLost);
    const A: PeerId = PeerId([1; 32]);
    const B: PeerId = PeerId([2; 32]);

    fn start(idempotent: bool) -> (Failover, Instant, [Candidate; 2]) {
        let now = Instant::now();
        let both = [1, 2].map(|id| candidate(id, Link::Connected));
        (Failover::new(idempotent, now + TIMEOUT), now, both)
    }

    fn refused(refusal: Refusal) -> Setback {
        Setback::Refused(refusal, "why".to_owned())
    }

    fn error(call: &Failover, candidates: &[Candidate]) -> CallError {
        call.error(candidates, UnavailableCause::NoHandler)
    }

    #[test]
    fn a_call_that_did_not_run_fails_over() {
        let refusals = [
            Refusal::NotOffered,
            Refusal::Busy,
            Refusal::Denied,
            Refusal::Incompatible,
        ];
        for setback in refusals.map(refused).into_iter().chain([Setback::NotSent]) {
            let (mut call, now, both) = start(false);
            assert_eq!(call.next(now, &both), Step::Send(A, Duration::ZERO));
            call.record(now, A, setback);
            assert_eq!(call.next(now, &both), Step::Send(B, Duration::ZERO));
            assert!(!error(&call, &both).may_have_run());
        }
    }

    #[test]
    fn a_call_that_may_have_run_fails_over_only_if_idempotent() {
        for (idempotent, step) in [(false, Step::GiveUp), (true, Step::Send(B, Duration::ZERO))] {
            let (mut call, now, both) = start(idempotent);
            call.record(now, A, LOST);
            assert_eq!(call.next(now, &both), step);
        }
    }

    #[test]
    fn a_later_refusal_does_not_hide_that_the_call_may_have_run() {
        let (mut call, now, both) = start(true);
        call.record(now, A, LOST);
        call.record(now, A, refused(Refusal::Busy));
        let cause = UnknownCause::ConnectionLost;
        assert_eq!(error(&call, &both), CallError::Unknown { peer: A, cause });
    }

    #[test]
    fn a_call_waits_for_a_handler_until_its_deadline() {
        let (call, now, both) = start(false);
        assert_eq!(call.next(now, &[]), Step::Wait(now + TIMEOUT));
        assert_eq!(call.next(now + TIMEOUT, &both), Step::GiveUp);
        let expected = CallError::Unavailable(UnavailableCause::NoHandler);
        assert_eq!(error(&call, &[]), expected);
    }

    #[test]
    fn a_slow_dial_delays_a_call_only_briefly() {
        let (call, now, mut both) = start(false);
        let soon = now + Duration::from_millis(250);
        both[0].link = Link::Unconnected;
        assert_eq!(call.next(now, &both), Step::Dial(A));
        both[0].link = Link::Dialing(soon);
        assert_eq!(call.next(now, &both), Step::Wait(soon));
        assert_eq!(call.next(soon, &both), Step::Send(B, Duration::ZERO));
        both[0].link = Link::Failed(soon);
        assert_eq!(call.next(now, &both), Step::Send(B, Duration::ZERO));
        assert_eq!(call.next(now, &both[..1]), Step::Wait(soon));
        assert_eq!(call.next(soon, &both), Step::Dial(A));
    }

    #[test]
    fn busy_handlers_are_queued_at_in_turn_but_not_close_to_the_deadline() {
        let (mut call, now, both) = start(false);
        call.record(now, A, refused(Refusal::Busy));
        call.record(now, B, refused(Refusal::Busy));
        assert_eq!(call.next(now, &both), Step::Send(A, CALL_QUEUE_TIME));
        let later = now + CALL_QUEUE_TIME;
        call.record(later, A, refused(Refusal::Busy));
        assert_eq!(call.next(later, &both), Step::Send(B, CALL_QUEUE_TIME));
        let late = now + TIMEOUT - CALL_RETRY_MARGIN / 2;
        assert_eq!(call.next(late, &both), Step::Wait(now + TIMEOUT));
        let expected = CallError::Unavailable(UnavailableCause::Busy);
        assert_eq!(error(&call, &both), expected);
    }

    #[test]
    fn other_refusals_back_off() {
        let (mut call, now, both) = start(false);
        call.record(now, A, refused(Refusal::Denied));
        let retry = now + CALL_BACKOFF;
        assert_eq!(call.next(now, &both[..1]), Step::Wait(retry));
        assert_eq!(call.next(retry, &both[..1]), Step::Send(A, Duration::ZERO));
    }

    #[test]
    fn a_request_that_every_handler_rejects_fails_at_once() {
        let (mut call, now, both) = start(true);
        call.record(now, A, refused(Refusal::Incompatible));
        call.record(now, B, refused(Refusal::Incompatible));
        assert_eq!(call.next(now, &both), Step::GiveUp);
        assert!(matches!(error(&call, &both), CallError::Rejected { .. }));
    }
}
