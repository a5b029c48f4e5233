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
const IDLE_CAPACITY: usize = 8;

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

/// What a queued value counts for.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Size {
    /// Its share of [`Limit::items`].
    pub(crate) items: usize,
    /// Its share of [`Limit::bytes`]. The subscribers of a channel share this memory.
    pub(crate) bytes: usize,
    /// The memory that it takes again for each subscriber.
    pub(crate) unshared: usize,
}

impl Size {
    /// Returns the size of a `T` whose only unshared memory is its slot in a growing queue.
    pub(crate) const fn of<T>(items: usize, bytes: usize) -> Self {
        Self {
            items,
            bytes,
            unshared: 2 * size_of::<(T, Self)>(),
        }
    }
}

#[derive(Debug)]
struct Queue<T, L> {
    lagged: Option<L>,
    items: VecDeque<(T, Size)>,
    /// The sum of the sizes in `items`.
    total: Size,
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
            total: Size::default(),
            ended: false,
            subscriber: None,
        }));
        // Dropped subscribers could accumulate before the next item. Removing them only when the
        // vector is full keeps the cost per subscriber constant.
        if self.subscribers.len() == self.subscribers.capacity() {
            self.prune();
            self.subscribers.reserve(self.subscribers.len());
        }
        self.subscribers.push(Arc::downgrade(&queue));
        Subscriber { queue }
    }

    /// Forgets the subscribers that were dropped.
    pub(crate) fn prune(&mut self) {
        self.subscribers
            .retain(|subscriber| subscriber.strong_count() > 0);
    }

    /// Returns the number of subscribers, which may include dropped ones.
    pub(crate) fn subscribers(&self) -> usize {
        self.subscribers.len()
    }

    /// Returns the memory of all queues. Each queue is a suffix of the longest one.
    pub(crate) fn memory(&self) -> Size {
        let mut all = Size::default();
        for queue in self.subscribers.iter().filter_map(Weak::upgrade) {
            let total = lock(&queue).total;
            all.bytes = all.bytes.max(total.bytes);
            all.unshared += total.unshared;
        }
        all
    }

    /// Sends an item of `bytes` to every subscriber. A subscriber with a full queue loses its
    /// queued items and receives `lag` instead.
    pub(crate) fn push(&mut self, item: &T, bytes: usize, lag: &L) {
        self.push_sized(item, Size::of::<T>(1, bytes), lag);
    }

    /// As [`Self::push`], for a value that may count as several items.
    pub(crate) fn push_sized(&mut self, item: &T, size: Size, lag: &L) {
        let limit = self.limit;
        self.for_each(|queue| {
            let full = queue.total.items + size.items > limit.items
                || queue.total.bytes + size.bytes > limit.bytes;
            if full && !queue.items.is_empty() {
                queue.lose(lag.clone());
            } else {
                queue.push(item.clone(), size);
            }
        });
    }

    /// Empties every subscriber's queue and sends `lag`.
    pub(crate) fn break_off(&mut self, lag: &L) {
        self.for_each(|queue| queue.lose(lag.clone()));
    }

    /// As [`Self::break_off`], for the queues that take more than `bytes` of memory.
    pub(crate) fn break_off_above(&mut self, bytes: usize, lag: &L) {
        self.for_each(|queue| {
            if queue.total.bytes + queue.total.unshared > bytes {
                queue.lose(lag.clone());
            }
        });
    }

    /// Sends an item that counts as zero bytes to every subscriber. If `merge` returns a value for
    /// a queued item, that value is sent instead, and replaces that item and all later ones.
    pub(crate) fn push_over(&mut self, item: &T, merge: impl Fn(&T) -> Option<T>) {
        self.for_each(|queue| {
            let mut waiting = queue.items.iter().enumerate();
            let merged = waiting.find_map(|(at, (waiting, _))| Some((at, merge(waiting)?)));
            let (at, item) = merged.unwrap_or_else(|| (queue.items.len(), item.clone()));
            for (_, size) in queue.items.split_off(at) {
                queue.release(size);
            }
            queue.push(item, Size::of::<T>(1, 0));
        });
    }

    fn for_each(&mut self, mut act: impl FnMut(&mut Queue<T, L>)) {
        self.subscribers.retain(|subscriber| {
            let Some(subscriber) = subscriber.upgrade() else {
                return false;
            };
            let mut queue = lock(&subscriber);
            act(&mut queue);
            let has_news = queue.lagged.is_some() || !queue.items.is_empty();
            let subscriber = queue.subscriber.take_if(|_| has_news);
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
        if let Some((item, size)) = queue.items.pop_front() {
            queue.release(size);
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

    /// Queues a past item that a new subscriber has asked for, regardless of the limits. Must be
    /// called before any item is pushed.
    pub(crate) fn preload(&self, item: T, size: Size) {
        lock(&self.queue).push(item, size);
    }
}

impl<T, L> Queue<T, L> {
    fn push(&mut self, item: T, size: Size) {
        self.total.items += size.items;
        self.total.bytes += size.bytes;
        self.total.unshared += size.unshared;
        self.items.push_back((item, size));
    }

    fn release(&mut self, size: Size) {
        self.total.items -= size.items;
        self.total.bytes -= size.bytes;
        self.total.unshared -= size.unshared;
    }

    fn lose(&mut self, lag: L) {
        self.items.clear();
        self.items.shrink_to(IDLE_CAPACITY);
        self.total = Size::default();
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
        for _ in 0..100 {
            drop(broadcast.subscribe());
        }
        assert!(broadcast.subscribers() <= 4);
        broadcast.push(&1, 1, &1);
        assert!(broadcast.is_idle());
    }
}
