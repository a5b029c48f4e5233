//! A broadcast channel with one bounded queue per subscriber.
//!
//! The driver must neither wait for a subscriber nor buffer without limit. A full queue is
//! therefore emptied, and its subscriber gets a lag notice and continues with new items. Dropping
//! the newest items instead would leave the subscriber with stale items and no later ones.

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, MutexGuard, Weak},
    task::{Context, Poll, Waker},
};

/// Slots that an empty queue keeps, so that the memory of a burst is returned.
const IDLE_CAPACITY: usize = 1_024;

/// The head of a subscriber's queue.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Taken<T, L> {
    /// The next item.
    Item(T),
    /// Items were dropped here. Holds the driver's lag notice.
    Lagged(L),
    /// The channel is closed.
    End,
}

/// The subscriber's end.
#[derive(Debug)]
pub(crate) struct Subscriber<T, L> {
    queue: Arc<Mutex<Queue<T, L>>>,
}

/// The driver's end of a channel, which holds the queues of all subscribers.
#[derive(Debug)]
pub(crate) struct Broadcast<T, L> {
    subscribers: Vec<Weak<Mutex<Queue<T, L>>>>,
    limit: Limit,
}

/// The limits of one subscriber's queue.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limit {
    /// Items.
    pub(crate) items: usize,
    /// Bytes, as the driver counts them.
    pub(crate) bytes: usize,
}

#[derive(Debug)]
struct Queue<T, L> {
    lagged: Option<L>,
    items: VecDeque<(T, usize)>,
    bytes: usize,
    ended: bool,
    subscriber: Option<Waker>,
}

impl<T: Clone, L: Clone> Broadcast<T, L> {
    /// Creates a channel without subscribers.
    pub(crate) fn new(limit: Limit) -> Self {
        Self {
            subscribers: Vec::new(),
            limit,
        }
    }

    /// Returns true if there is no subscriber, so that the caller need not build items.
    pub(crate) fn is_idle(&self) -> bool {
        self.subscribers
            .iter()
            .all(|subscriber| subscriber.strong_count() == 0)
    }

    /// Adds a subscriber that receives all later items.
    pub(crate) fn subscribe(&mut self) -> Subscriber<T, L> {
        let queue = Arc::new(Mutex::new(Queue {
            lagged: None,
            items: VecDeque::new(),
            bytes: 0,
            ended: false,
            subscriber: None,
        }));
        // Prune dropped subscribers here too, or many could accumulate before the next item.
        self.subscribers
            .retain(|subscriber| subscriber.strong_count() > 0);
        self.subscribers.push(Arc::downgrade(&queue));
        Subscriber { queue }
    }

    /// Sends an item of `bytes` to every subscriber. A subscriber with a full queue loses its
    /// queued items and receives `lag` instead.
    pub(crate) fn push(&mut self, item: &T, bytes: usize, lag: &L) {
        let limit = self.limit;
        self.for_each(|queue| {
            let full =
                queue.items.len() >= limit.items || queue.bytes.saturating_add(bytes) > limit.bytes;
            if full && !queue.items.is_empty() {
                queue.lose(lag.clone());
            } else {
                queue.bytes = queue.bytes.saturating_add(bytes);
                queue.items.push_back((item.clone(), bytes));
            }
        });
    }

    /// Empties every subscriber's queue and sends `lag`.
    pub(crate) fn break_off(&mut self, lag: &L) {
        self.for_each(|queue| queue.lose(lag.clone()));
    }

    /// Sends an item that counts as zero bytes to every subscriber. If `merge` returns a value for
    /// a queued item, that value is sent instead, and replaces that item and all later ones.
    pub(crate) fn push_over(&mut self, item: &T, merge: impl Fn(&T) -> Option<T>) {
        self.for_each(|queue| {
            let mut waiting = queue.items.iter().enumerate();
            let merged = waiting.find_map(|(at, (waiting, _))| Some((at, merge(waiting)?)));
            let (at, item) = merged.unwrap_or_else(|| (queue.items.len(), item.clone()));
            for (_, bytes) in queue.items.drain(at..) {
                queue.bytes -= bytes;
            }
            queue.items.push_back((item, 0));
        });
    }

    fn for_each(&mut self, mut act: impl FnMut(&mut Queue<T, L>)) {
        self.subscribers.retain(|subscriber| {
            let Some(subscriber) = subscriber.upgrade() else {
                return false;
            };
            let mut queue = lock(&subscriber);
            act(&mut queue);
            let subscriber = queue.subscriber.take();
            drop(queue);
            if let Some(subscriber) = subscriber {
                subscriber.wake();
            }
            true
        });
    }
}

impl<T, L> Drop for Broadcast<T, L> {
    fn drop(&mut self) {
        for subscriber in self
            .subscribers
            .drain(..)
            .filter_map(|subscriber| subscriber.upgrade())
        {
            let mut queue = lock(&subscriber);
            queue.ended = true;
            let subscriber = queue.subscriber.take();
            drop(queue);
            if let Some(subscriber) = subscriber {
                subscriber.wake();
            }
        }
    }
}

impl<T, L> Subscriber<T, L> {
    /// Takes the head of the queue. After [`Taken::End`], every call returns it again.
    pub(crate) fn poll_take(&self, cx: &Context<'_>) -> Poll<Taken<T, L>> {
        let mut queue = lock(&self.queue);
        if let Some(lag) = queue.lagged.take() {
            return Poll::Ready(Taken::Lagged(lag));
        }
        if let Some((item, bytes)) = queue.items.pop_front() {
            queue.bytes -= bytes;
            return Poll::Ready(Taken::Item(item));
        }
        queue.items.shrink_to(IDLE_CAPACITY);
        if queue.ended {
            return Poll::Ready(Taken::End);
        }
        match &mut queue.subscriber {
            Some(waker) => waker.clone_from(cx.waker()),
            none => *none = Some(cx.waker().clone()),
        }
        Poll::Pending
    }

    /// Queues the past items that a new subscriber has asked for, regardless of the limits. Must be
    /// called before any item is pushed.
    pub(crate) fn preload(&self, items: impl IntoIterator<Item = (T, usize)>) {
        let mut queue = lock(&self.queue);
        for (item, bytes) in items {
            queue.bytes = queue.bytes.saturating_add(bytes);
            queue.items.push_back((item, bytes));
        }
    }
}

impl<T, L> Queue<T, L> {
    fn lose(&mut self, lag: L) {
        self.items.clear();
        self.items.shrink_to(IDLE_CAPACITY);
        self.bytes = 0;
        self.lagged = Some(lag);
    }
}

fn lock<T, L>(queue: &Mutex<Queue<T, L>>) -> MutexGuard<'_, Queue<T, L>> {
    queue
        .lock()
        .expect("nothing panics while it holds a subscriber's queue")
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: Limit = Limit {
        items: 3,
        bytes: 100,
    };

    fn take(subscriber: &Subscriber<u32, u32>) -> Option<Taken<u32, u32>> {
        match subscriber.poll_take(&Context::from_waker(Waker::noop())) {
            Poll::Ready(taken) => Some(taken),
            Poll::Pending => None,
        }
    }

    #[test]
    fn items_come_in_order_and_then_the_end() {
        let mut broadcast = Broadcast::new(LIMIT);
        let subscriber = broadcast.subscribe();
        for item in 0..3 {
            broadcast.push(&item, 1, &item);
        }
        drop(broadcast);
        for item in 0..3 {
            assert_eq!(take(&subscriber), Some(Taken::Item(item)));
        }
        assert_eq!(take(&subscriber), Some(Taken::End));
        assert_eq!(take(&subscriber), Some(Taken::End));
    }

    #[test]
    fn a_full_queue_is_emptied_and_says_so_once() {
        let mut broadcast = Broadcast::new(LIMIT);
        let (slow, quick) = (broadcast.subscribe(), broadcast.subscribe());
        for item in 0..4 {
            broadcast.push(&item, 1, &item);
            assert_eq!(take(&quick), Some(Taken::Item(item)));
        }
        broadcast.push(&4, 1, &4);
        // The queue was emptied at item 3, which is told as what was missed last.
        assert_eq!(take(&slow), Some(Taken::Lagged(3)));
        assert_eq!(take(&slow), Some(Taken::Item(4)));
        assert_eq!(take(&slow), None);
    }

    #[test]
    fn bytes_count_too_but_one_item_always_fits() {
        let mut broadcast = Broadcast::new(LIMIT);
        let subscriber = broadcast.subscribe();
        broadcast.push(&1, 1_000, &1);
        assert_eq!(take(&subscriber), Some(Taken::Item(1)));
        broadcast.push(&2, 60, &2);
        broadcast.push(&3, 60, &3);
        assert_eq!(take(&subscriber), Some(Taken::Lagged(3)));
        assert_eq!(take(&subscriber), None);
    }

    #[test]
    fn an_item_takes_the_place_of_all_from_the_one_it_merges_with() {
        let mut broadcast = Broadcast::new(LIMIT);
        let (one, other) = (broadcast.subscribe(), broadcast.subscribe());
        broadcast.push(&1, 10, &0);
        broadcast.push(&2, 10, &0);
        broadcast.push(&3, 10, &0);
        assert_eq!(take(&other), Some(Taken::Item(1)));
        assert_eq!(take(&other), Some(Taken::Item(2)));
        broadcast.push_over(&100, |waiting| (*waiting == 2).then_some(102));
        // The bytes of what was displaced are free again.
        broadcast.push(&5, 90, &0);
        for (subscriber, items) in [(one, vec![1, 102, 5]), (other, vec![3, 100, 5])] {
            let taken = items.into_iter().map(|item| Some(Taken::Item(item)));
            assert!(taken.eq(std::iter::repeat_with(|| take(&subscriber)).take(3)));
            assert_eq!(take(&subscriber), None);
        }
    }

    #[test]
    fn a_dropped_subscriber_frees_its_queue_without_the_driver() {
        let mut broadcast = Broadcast::new(LIMIT);
        let (subscriber, item) = (broadcast.subscribe(), Arc::new(1));
        broadcast.push(&item, 1, &());
        assert_eq!(Arc::strong_count(&item), 2);
        drop(subscriber);
        assert_eq!(Arc::strong_count(&item), 1);
    }

    #[test]
    fn a_queue_shrinks_after_a_burst() {
        let items = 8 * IDLE_CAPACITY;
        let mut broadcast = Broadcast::new(Limit { items, ..LIMIT });
        let (reader, overrun) = (broadcast.subscribe(), broadcast.subscribe());
        (0..items).for_each(|_| broadcast.push(&1, 0, &1));
        while take(&reader).is_some() {}
        broadcast.push(&1, 0, &1);
        for subscriber in [reader, overrun] {
            assert!(lock(&subscriber.queue).items.capacity() < 2 * IDLE_CAPACITY);
        }
    }

    #[test]
    fn a_subscriber_that_left_costs_nothing() {
        let mut broadcast = Broadcast::<u32, u32>::new(LIMIT);
        for _ in 0..10 {
            drop(broadcast.subscribe());
        }
        assert_eq!(broadcast.subscribers.len(), 1);
        broadcast.push(&1, 1, &1);
        assert!(broadcast.is_idle());
    }
}
