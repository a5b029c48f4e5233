//! The event queue, ordered by time, with ties broken at random.
//!
//! Events stay in a slab and the heap orders small keys, because a heap moves each element several
//! times. Slots are reused, so the slab has the size of the longest queue so far.
//!
//! A new event is often the next one due, such as a peer's turn after a frame has arrived. Such an
//! event waits in a slot in front of the heap, which saves a push and a pop.

use std::{
    cmp::{Ordering, Reverse},
    collections::BinaryHeap,
};

use super::SimEvent;

/// An event's time, tie-breaker, sequence number and slot in the slab.
///
/// The sequence number is unique, so the order never depends on the slot.
#[derive(PartialEq, Eq, Debug)]
struct Key {
    at: u64,
    tie: u64,
    number: u64,
    place: u32,
}

impl Key {
    /// Packs the time and the tie-breaker into one number, so that one comparison covers both.
    fn moment(&self) -> u128 {
        (u128::from(self.at) << 64) | u128::from(self.tie)
    }
}

impl PartialOrd for Key {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }

    // The heap compares keys at every level, and rarely needs the sequence number.
    fn lt(&self, other: &Self) -> bool {
        let (mine, others) = (self.moment(), other.moment());
        mine < others || (mine == others && self.number < other.number)
    }

    fn le(&self, other: &Self) -> bool {
        !other.lt(self)
    }

    fn gt(&self, other: &Self) -> bool {
        other.lt(self)
    }

    fn ge(&self, other: &Self) -> bool {
        !self.lt(other)
    }
}

impl Ord for Key {
    fn cmp(&self, other: &Self) -> Ordering {
        let moments = self.moment().cmp(&other.moment());
        moments.then(self.number.cmp(&other.number))
    }
}

/// The scheduled events.
#[derive(Debug, Default)]
pub(crate) struct Queue {
    /// If set, this key precedes all keys in the heap.
    front: Option<Key>,
    keys: BinaryHeap<Reverse<Key>>,
    slab: Vec<Option<SimEvent>>,
    free: Vec<u32>,
    pushed: u64,
}

impl Queue {
    /// Schedules an event.
    pub(crate) fn push(&mut self, at: u64, tie: u64, sim_event: SimEvent) {
        let place = self.free.pop().unwrap_or_else(|| {
            self.slab.push(None);
            (self.slab.len() - 1) as u32
        });
        self.slab[place as usize] = Some(sim_event);
        self.pushed += 1;
        let key = Key {
            at,
            tie,
            number: self.pushed,
            place,
        };
        let first = self.front.as_ref();
        let first = first.or_else(|| self.keys.peek().map(|Reverse(key)| key));
        let later = if first.is_none_or(|first| key < *first) {
            self.front.replace(key)
        } else {
            Some(key)
        };
        if let Some(key) = later {
            self.keys.push(Reverse(key));
        }
    }

    /// Removes the next event and returns it with its time, unless it is due after `end`.
    pub(crate) fn pop_until(&mut self, end: u64) -> Option<(u64, SimEvent)> {
        let first = self.front.as_ref();
        let first = first.or_else(|| self.keys.peek().map(|Reverse(key)| key))?;
        if first.at > end {
            return None;
        }
        let next = self.front.take();
        let Key { at, place, .. } = next.or_else(|| self.keys.pop().map(|Reverse(key)| key))?;
        self.free.push(place);
        Some((at, self.slab[place as usize].take()?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::util::rng::Rng;

    #[test]
    fn due_events_are_ordered_by_time_then_tie_then_age() {
        let mut queue = Queue::default();
        let keys = [(5, 1), (3, 9), (3, 2), (7, 0), (3, 2)];
        for (number, (at, tie)) in keys.into_iter().enumerate() {
            queue.push(at, tie, SimEvent::Start(number));
        }
        let mut taken = |end| match queue.pop_until(end) {
            Some((at, SimEvent::Start(number))) => Some((at, number)),
            _ => None,
        };
        assert_eq!(taken(2), None);
        let first: Vec<_> = std::iter::from_fn(|| taken(5)).collect();
        assert_eq!(first, [(3, 2), (3, 4), (3, 1), (5, 0)]);
        assert_eq!(taken(7), Some((7, 3)));
        assert_eq!(taken(u64::MAX), None);
    }

    #[test]
    fn interleaved_pushes_and_pops_keep_the_order() {
        let mut rng = Rng::new(1, "queue", 0);
        let (mut queue, mut plain) = (Queue::default(), Vec::new());
        for number in 0..2_000 {
            let (at, tie) = (rng.below(20), rng.below(3));
            queue.push(at, tie, SimEvent::Start(number));
            plain.push((at, tie, number));
            for _ in 0..rng.below(3) {
                plain.sort_unstable();
                let next = (!plain.is_empty()).then(|| plain.remove(0));
                let taken = match queue.pop_until(u64::MAX) {
                    Some((at, SimEvent::Start(number))) => Some((at, number)),
                    _ => None,
                };
                assert_eq!(taken, next.map(|(at, _, number)| (at, number)));
            }
        }
    }
}
