//! Checks mutual exclusion, fairness and the order of fencing tokens.
//!
//! The model of a lock is a queue of leases in the order of their requests. The first one holds it.

use std::collections::BTreeMap;

use quorate_state::View;

use super::{Marks, expect, mark};
use crate::{
    util::violation::Found,
    workload::requests::{self, Answer, Request},
};

pub(super) const EXCLUSIVE: &str = "mutual-exclusion";
pub(super) const FAIR: &str = "locks-are-fair";
const TOKENS: &str = "tokens-grow";

#[derive(Debug, Default)]
struct Lock {
    /// The leases with their tokens.
    queue: Vec<(u64, u128)>,
    /// The highest token so far, in this history or an earlier one.
    highest: Option<u128>,
    /// Whether `highest` is from an earlier history.
    inherited: bool,
}

/// All locks of a history, by number.
#[derive(Debug, Default)]
pub(super) struct Locks(BTreeMap<u32, Lock>);

impl Locks {
    /// Returns free locks that remember the highest tokens of `earlier`.
    pub(super) fn after<'a>(earlier: impl Iterator<Item = &'a Self>) -> Self {
        let mut locks = Self::default();
        for (number, old) in earlier.flat_map(|locks| &locks.0) {
            let lock = locks.0.entry(*number).or_default();
            (lock.highest, lock.inherited) = (lock.highest.max(old.highest), true);
        }
        locks
    }

    /// Checks the answer to a request of a live lease.
    pub(super) fn acquire(
        &mut self,
        number: u32,
        lease: u64,
        wait: bool,
        answer: &Answer,
        marks: &mut Marks,
    ) -> Result<(), Found> {
        let lock = self.0.entry(number).or_default();
        let holder = lock.queue.first().map(|(holder, _)| *holder);
        if let (Answer::Acquired(_), Some(holder)) = (answer, holder.filter(|it| *it != lease)) {
            let detail = format!("lease {lease} gets lock {number}, which lease {holder} holds");
            return Err(Found::new(EXCLUSIVE, detail));
        }
        let is_new = lock.queue.iter().all(|(queued, _)| *queued != lease);
        if is_new
            && (wait || holder.is_none())
            && let Answer::Acquired(token) | Answer::Queued(token) = *answer
        {
            if let Some(highest) = lock.highest.filter(|highest| *highest >= token) {
                let detail = format!("lock {number} gives the token {token} after {highest}");
                return Err(Found::new(TOKENS, detail));
            }
            if std::mem::take(&mut lock.inherited) {
                mark(marks, "locks: token after a recovery");
            }
            lock.highest = Some(token);
            lock.queue.push((lease, token));
        }
        let place = lock.queue.iter().position(|(queued, _)| *queued == lease);
        let (expected, name) = match place {
            Some(0) if is_new => (Answer::Acquired(lock.queue[0].1), "locks: acquired at once"),
            Some(0) => (Answer::Acquired(lock.queue[0].1), "locks: acquired later"),
            Some(place) => (Answer::Queued(lock.queue[place].1), "locks: queued"),
            None if wait || holder.is_none() => {
                let detail = format!("lock {number} answers '{answer}' to the live lease {lease}");
                return Err(Found::new(FAIR, detail));
            }
            None => (Answer::Busy, "locks: busy"),
        };
        mark(marks, name);
        let lock = number;
        expect(
            FAIR,
            &Request::Acquire { lock, lease, wait },
            answer,
            &expected,
        )
    }

    /// Removes a lease from a lock's queue. Returns true if it was there.
    pub(super) fn release(&mut self, number: u32, lease: u64) -> bool {
        let queue = &mut self.0.entry(number).or_default().queue;
        let place = queue.iter().position(|(queued, _)| *queued == lease);
        place.map(|place| queue.remove(place)).is_some()
    }

    pub(super) fn end_lease(&mut self, lease: u64) {
        for lock in self.0.values_mut() {
            lock.queue.retain(|(queued, _)| *queued != lease);
        }
    }

    pub(super) fn is_held_with(&self, number: u32, token: u128) -> bool {
        let holder = self.0.get(&number).and_then(|lock| lock.queue.first());
        holder.is_some_and(|(_, held)| *held == token)
    }

    /// Checks that the state has the model's holders and waiters.
    pub(super) fn compare(&self, state: View<'_>) -> Result<(), Found> {
        for (number, lock) in &self.0 {
            let queue = requests::lock_queue(state, *number);
            let [found, expected] = [&queue, &lock.queue].map(|queue| {
                let leases = queue.iter().map(|(lease, _)| lease.to_string());
                Vec::from_iter(leases)
            });
            let (invariant, what) = if found.first() != expected.first() {
                (EXCLUSIVE, "holder")
            } else if found != expected {
                (FAIR, "waiters")
            } else if queue != lock.queue {
                (TOKENS, "tokens")
            } else {
                continue;
            };
            let [found, expected] = [found, expected].map(|leases| leases.join(", "));
            let detail = format!(
                "the state and the clients disagree on the {what} of lock {number}: it has the \
                 leases [{found}], and they expect [{expected}]"
            );
            return Err(Found::new(invariant, detail));
        }
        Ok(())
    }
}
