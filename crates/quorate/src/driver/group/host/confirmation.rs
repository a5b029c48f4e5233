//! The time as of which this peer's state is known to have been current.
//!
//! A leader's message confirms its commit index at the time of its arrival. The state is current as
//! of that time once it has applied that index. A busy follower always trails the latest index by
//! a little, so earlier confirmations are kept until the state reaches them.

use std::collections::VecDeque;

use quorate_core::{Index, Time};

use crate::limits::{CONFIRMATION_STEP, TOKEN_CONTACT};

/// The confirmations of one group.
#[derive(Debug, Default)]
pub(super) struct Confirmations {
    /// The commit indexes that the state has not reached, oldest first.
    pending: VecDeque<(Index, Time)>,
    /// The time of the latest confirmation that the state has reached.
    pub(super) reached: Time,
    /// Whether the state stays current until the next observation, however late that is.
    pub(super) stays_current: bool,
}

impl Confirmations {
    /// Notes that the leader had committed `commit` when it was last `heard`. Returns the time of
    /// the latest confirmation that `applied` has reached.
    pub(super) fn observe(&mut self, heard: Time, commit: Index, applied: Index) -> Time {
        if applied >= commit || self.stays_current {
            self.reached = self.reached.max(heard);
        }
        if applied >= commit {
            self.pending.clear();
            return self.reached;
        }
        if (self.pending.back()).is_none_or(|(_, at)| heard.since(*at) >= CONFIRMATION_STEP) {
            self.pending.push_back((commit, heard));
        }
        while let Some(&(index, at)) = self.pending.front() {
            if index <= applied {
                self.reached = self.reached.max(at);
            } else if heard.since(at) < TOKEN_CONTACT {
                // Dropping the older ones, which could not restore the contact, bounds the queue.
                break;
            }
            self.pending.pop_front();
        }
        self.reached
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// Returns the age of the confirmation after a minute in which the leader commits 100 entries
    /// per second, and the state has applied `applied(commit)`.
    fn age(applied: impl Fn(u64) -> u64) -> Duration {
        let (mut confirmations, mut age) = (Confirmations::default(), Duration::ZERO);
        for commit in 0..6_000 {
            let now = Time(0).after(Duration::from_millis(commit * 10));
            age = now.since(confirmations.observe(now, Index(commit), Index(applied(commit))));
            assert!(confirmations.pending.len() <= 101);
        }
        age
    }

    #[test]
    fn the_age_is_the_lag_even_if_the_state_never_reaches_the_latest_index() {
        assert_eq!(age(|commit| commit), Duration::ZERO);
        let three_seconds = age(|commit| commit.saturating_sub(300));
        assert_eq!(three_seconds.as_secs(), 3);
        assert!(age(|commit| commit.saturating_sub(1_100)) >= TOKEN_CONTACT);
        assert!(age(|commit| commit.min(100)) >= TOKEN_CONTACT);
    }
}
