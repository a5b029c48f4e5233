//! A slab of the callers that wait for replies, indexed by request id.
//!
//! A request id consists of a slot's index and the slot's generation. An id is therefore never
//! reused, and a lookup is one indexing operation. A write allocates nothing here once the slab has
//! grown to the number of requests in flight.

use quorate_core::RequestId;

/// The waiters, by request id.
#[derive(Debug)]
pub(crate) struct Waiters<T> {
    places: Vec<Place<T>>,
    free: Vec<u32>,
}

#[derive(Debug)]
struct Place<T> {
    used: u32,
    waiter: Option<T>,
}

impl<T> Default for Waiters<T> {
    fn default() -> Self {
        Self {
            places: Vec::new(),
            free: Vec::new(),
        }
    }
}

impl<T> Waiters<T> {
    /// Stores `waiter` and returns the id of its request.
    pub(crate) fn add(&mut self, waiter: T) -> RequestId {
        let place = self.free.pop().unwrap_or_else(|| {
            self.places.push(Place {
                used: 0,
                waiter: None,
            });
            u32::try_from(self.places.len() - 1).expect("fewer than 2^32 requests fit in memory")
        });
        let slot = &mut self.places[place as usize];
        slot.waiter = Some(waiter);
        RequestId(u64::from(slot.used) << 32 | u64::from(place))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.free.len() == self.places.len()
    }

    /// Returns the waiter of a request, if it still waits.
    pub(crate) fn get_mut(&mut self, request: RequestId) -> Option<&mut T> {
        let place = (request.0 & u64::from(u32::MAX)) as u32;
        let slot = self.places.get_mut(place as usize)?;
        if u64::from(slot.used) != request.0 >> 32 {
            return None;
        }
        slot.waiter.as_mut()
    }

    /// Removes and returns the waiter of a request.
    pub(crate) fn take(&mut self, request: RequestId) -> Option<T> {
        let place = (request.0 & u64::from(u32::MAX)) as u32;
        let slot = self.places.get_mut(place as usize)?;
        if u64::from(slot.used) != request.0 >> 32 {
            return None;
        }
        let waiter = slot.waiter.take()?;
        // A slot that was used 2^32 times is retired, so that no id repeats.
        if let Some(used) = slot.used.checked_add(1) {
            slot.used = used;
            self.free.push(place);
        }
        Some(waiter)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_answered_once_and_its_id_never_comes_back() {
        let mut waiters = Waiters::default();
        let first = waiters.add("first");
        let second = waiters.add("second");
        assert_eq!(waiters.get_mut(first), Some(&mut "first"));
        assert_eq!(waiters.take(first), Some("first"));
        assert_eq!(waiters.get_mut(first), None);
        assert_eq!(waiters.take(first), None);
        let third = waiters.add("third");
        assert_ne!(third, first);
        assert_eq!(waiters.take(first), None);
        assert_eq!(waiters.take(second), Some("second"));
        assert_eq!(waiters.take(third), Some("third"));
    }

    #[test]
    fn places_are_used_again() {
        let mut waiters = Waiters::default();
        for round in 0..1_000 {
            let request = waiters.add(round);
            assert_eq!(waiters.take(request), Some(round));
        }
        assert_eq!(waiters.places.len(), 1);
    }

    #[test]
    fn an_id_from_nowhere_names_nobody() {
        let mut waiters = Waiters::<()>::default();
        assert_eq!(waiters.take(RequestId(u64::MAX)), None);
    }
}
