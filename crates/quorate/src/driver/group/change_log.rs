//! A group's change log: a bounded buffer of recent changes, and the live subscribers.

mod buffer;
mod replay;
mod resume;
mod routing;
mod subscribers;

use std::{cell::RefCell, collections::HashMap, sync::Arc};

use quorate_core::{Cursor, GenesisId};
use quorate_state::{Change, PackedChanges};

use self::{buffer::ChangeBuffer, subscribers::Subscribers};
use crate::{
    base::{memory::Memory, prefixes::Prefixes, replacement::Replacement},
    limits::BUFFERED_CHANGE_BYTES,
    model::changes::{ChangesError, ChangesSubscriber, Notification, Since},
};
#[cfg(feature = "backup")]
pub(crate) use replay::load as load_checkpoint;
pub(crate) use resume::{Pending, RecoveryStage, Replays};

/// The bytes that one change counts in addition to its key and value.
const OVERHEAD: usize = 64;

/// A group's changes.
#[derive(Debug, Default)]
pub(crate) struct ChangeLog {
    genesis: Option<GenesisId>,
    /// Everything after this cursor is in `past`.
    from: Cursor,
    past: ChangeBuffer,
    /// The cursor up to which subscribers have all changes. Set while a lost state is rebuilt.
    known: Option<Cursor>,
    /// The cursor of the last change, or of the state that has replaced it.
    latest: Cursor,
    subscribers: Subscribers,
}

impl ChangeLog {
    /// Creates an empty log for a process with this much memory.
    pub(in crate::driver) fn within(memory: &Memory) -> Self {
        // One watcher that resumes may get the whole buffer of changes, which then counts twice,
        // and queues are emptied at three quarters of the limit.
        Self::new(Some(memory.share(16).max(3 * BUFFERED_CHANGE_BYTES)))
    }

    /// Creates an empty log. `backlog_bytes` lowers the limit on the queues of all subscribers.
    fn new(backlog_bytes: Option<usize>) -> Self {
        Self {
            subscribers: Subscribers::new(backlog_bytes),
            ..Self::default()
        }
    }

    /// Returns true if there is a subscriber, which must be told when the state is replaced.
    pub(in crate::driver) fn is_watched(&self) -> bool {
        !self.subscribers.is_empty()
    }

    /// Records and publishes the changes that the state has just made, in order.
    pub(in crate::driver) fn record(&mut self, changes: impl Into<PackedChanges>) {
        let mut changes = changes.into();
        if let Some(known) = self.known {
            let is_new = |change: &Change| change.cursor.index > known.index;
            changes = changes.iter().filter(is_new).collect();
            self.known = self.known.filter(|_| changes.is_empty());
        }
        let Some(last) = changes.len().checked_sub(1) else {
            return;
        };
        self.latest = changes.cursor(last);
        self.subscribers.publish(&changes);
        self.subscribers.enforce_limit(self.latest);
        if let Some(evicted) = self.past.push(changes) {
            self.from = evicted;
        }
    }

    /// Records that the machine failed after `known`. The rebuild repeats the changes up to that
    /// cursor, and they are not published again.
    pub(in crate::driver) fn lost_state(&mut self, known: Cursor) {
        self.known.get_or_insert(known);
    }

    /// Starts a history, from the empty state or from a checkpoint at `anchor`. `replaced`
    /// describes the change from the previous state.
    pub(in crate::driver) fn begin(
        &mut self,
        genesis: GenesisId,
        anchor: Cursor,
        replaced: Option<Replacement>,
    ) {
        if self.known.is_some() && self.genesis == Some(genesis) {
            // The history is the same, and only its state is being rebuilt.
            return;
        }
        let replaced = match self.genesis.replace(genesis) {
            Some(_) => replaced.map(Replacement::in_new_history),
            // A subscriber from before the first history has missed the checkpoint's contents.
            None => replaced.filter(|_| anchor > Cursor::ZERO),
        };
        self.replace(anchor, replaced);
    }

    /// Records that the state at `anchor` has replaced the current one. The changes in between are
    /// unknown. `replaced` is sent to the subscribers, and is `None` if there are none.
    pub(in crate::driver) fn replace(&mut self, anchor: Cursor, replaced: Option<Replacement>) {
        self.past = ChangeBuffer::default();
        (self.from, self.latest) = (anchor, anchor);
        if self.known.take().is_some() {
            // The state that the subscribers know is lost, so no differences can be computed.
            for broadcast in self.subscribers.broadcasts() {
                broadcast.break_off(&anchor);
            }
            return;
        }
        let Some(replaced) = replaced.map(Arc::new) else {
            return;
        };
        // Merge with a replacement that is still queued, so that a queue never holds more than two
        // states. Subscribers that shared a replacement also share the merged one, and its slices.
        let merged = RefCell::new(HashMap::new());
        let merge = |waiting: &Notification| match waiting {
            Notification::Replaced(before) => {
                let mut merged = merged.borrow_mut();
                let merged = merged.entry(Arc::as_ptr(before));
                let merged = merged.or_insert_with(|| Arc::new(before.then(&replaced)));
                Some(Notification::Replaced(Arc::clone(merged)))
            }
            Notification::Changes(_) => None,
        };
        for broadcast in self.subscribers.broadcasts() {
            broadcast.push_over(&Notification::Replaced(Arc::clone(&replaced)), merge);
        }
    }

    /// Subscribes to the changes of keys that begin with one of `prefixes`.
    pub(in crate::driver) fn subscribe(
        &mut self,
        prefixes: impl Into<Prefixes>,
        since: Since,
    ) -> Result<ChangesSubscriber, ChangesError> {
        Ok(self
            .subscribe_all(&[prefixes.into()], since)?
            .swap_remove(0))
    }

    /// Subscribes to each set of prefixes, with one pass over the buffer.
    fn subscribe_all(
        &mut self,
        prefixes: &[Prefixes],
        since: Since,
    ) -> Result<Vec<ChangesSubscriber>, ChangesError> {
        let past = self.begins(since)?.map(|after| (&self.past, after));
        // The new subscribers have had no time to read, so only earlier ones can be slow.
        self.subscribers.enforce_limit(self.latest);
        Ok(self.subscribers.add(prefixes, past))
    }

    /// Returns the cursor after which a stream starts, or `None` for [`Since::Now`]. Fails if the
    /// buffer cannot serve `since`.
    fn begins(&self, since: Since) -> Result<Option<Cursor>, ChangesError> {
        let asked = match since {
            Since::Now => return Ok(None),
            Since::Cursor(cursor) => cursor,
            Since::Position(position) if Some(position.genesis) == self.genesis => position.cursor,
            Since::Position(position) => {
                return Err(ChangesError::OtherHistory {
                    asked: position.genesis,
                    here: self.genesis,
                });
            }
        };
        if asked.index < self.from.index {
            let first = self.from;
            return Err(ChangesError::Forgotten { asked, first });
        }
        Ok(Some(asked))
    }
}

#[cfg(test)]
mod tests {
    use std::{
        future::poll_fn,
        task::{Context, Poll, Waker},
    };

    use bytes::Bytes;
    use quorate_core::{Index, Term};
    use quorate_state::{
        ApplyContext,
        collections::{encode_key, encode_value},
        tree::{Salt, Tree},
    };
    use tokio::{runtime::Handle, sync::oneshot};

    use super::*;
    use crate::{
        base::{broadcast::Taken, position::Position},
        limits::{ALL_SUBSCRIBERS_BYTES, BUFFERED_CHANGES, SLICE_DIFFERENCES, SUBSCRIBER_CHANGES},
        model::changes::{Changes, Feed, Subscription},
    };

    const GENESIS: GenesisId = GenesisId([1; 16]);
    const PREFIX: &[u8] = b"\x01\x01a";

    fn cursor(index: u64) -> Cursor {
        Cursor::new(Term(2), Index(index))
    }

    fn change(index: u64, key: &'static str) -> Change {
        Change {
            cursor: cursor(index),
            key: Bytes::from_static(key.as_bytes()),
            value: Some(Bytes::from(index.to_string())),
        }
    }

    /// Takes all that is there: the batches as (index, keys), or what is missing up to.
    fn drain(subscriber: &ChangesSubscriber) -> Vec<Result<(u64, usize), u64>> {
        let mut taken = Vec::new();
        while let Poll::Ready(next) = subscriber.poll_take(&Context::from_waker(Waker::noop())) {
            match next {
                Taken::Item(Notification::Changes(batch)) => {
                    let entries = batch.chunk_by(|a, b| a.cursor == b.cursor);
                    taken.extend(entries.map(|it| Ok((it[0].cursor.index.0, it.len()))));
                }
                Taken::Item(Notification::Replaced(with)) => taken.push(Err(with.anchor().index.0)),
                Taken::Lagged(cursor) => taken.push(Err(cursor.index.0)),
                Taken::End => return taken,
            }
        }
        taken
    }

    fn subscribe(history: &mut ChangeLog, since: Since) -> ChangesSubscriber {
        let subscribed = history.subscribe(Bytes::from_static(b"a"), since);
        subscribed.expect("the past is remembered")
    }

    fn refused(history: &mut ChangeLog, since: Since) -> ChangesError {
        let subscribed = history.subscribe(Bytes::from_static(b"a"), since);
        subscribed.map(|_| ()).expect_err("the past is forgotten")
    }

    fn forgotten(asked: u64, first: u64) -> ChangesError {
        let (asked, first) = (cursor(asked), cursor(first));
        ChangesError::Forgotten { asked, first }
    }

    #[test]
    fn a_resumed_subscriber_gets_missed_changes_once_and_then_live_ones() {
        for from in 0..=5 {
            let mut history = ChangeLog::default();
            for index in 1..=5 {
                history.record(vec![
                    change(index, "a1"),
                    change(index, "a2"),
                    change(index, "b"),
                ]);
            }
            let subscriber = subscribe(&mut history, Since::Cursor(cursor(from)));
            history.record(vec![change(6, "b"), change(7, "a1")]);
            let late = (from + 1..=5).map(|index| Ok((index, 2)));
            assert_eq!(
                drain(&subscriber),
                late.chain([Ok((7, 1))]).collect::<Vec<_>>()
            );
        }
    }

    #[test]
    fn subscribers_share_the_bytes_of_a_change() {
        let mut history = ChangeLog::default();
        let live = subscribe(&mut history, Since::Now);
        let other_prefix = history.subscribe(Bytes::new(), Since::Now).unwrap();
        let large = Change {
            value: Some(Bytes::from(vec![7; 1 << 20])),
            ..change(1, "a1")
        };
        history.record(vec![large.clone()]);
        let resumed = subscribe(&mut history, Since::Cursor(cursor(0)));
        let addresses = |it: &Change| (it.key.as_ptr(), it.value.as_ref().unwrap().as_ptr());
        for subscriber in [live, other_prefix, resumed] {
            let taken = subscriber.poll_take(&Context::from_waker(Waker::noop()));
            let Poll::Ready(Taken::Item(Notification::Changes(batch))) = taken else {
                panic!("every subscriber gets the change");
            };
            assert_eq!(addresses(&batch[0]), addresses(&large));
        }
    }

    #[test]
    fn slow_subscribers_share_one_limit_and_a_quick_one_loses_nothing() {
        let mut history = ChangeLog::default();
        let key = |number: u64| Bytes::from(format!("{number:02}"));
        let slow =
            Vec::from_iter((0..20).map(|it| history.subscribe(key(it), Since::Now).unwrap()));
        let quick = history.subscribe(Bytes::new(), Since::Now).unwrap();
        let value = Some(Bytes::from(vec![7; 1 << 20]));
        // Each slow subscriber stays far below its own limit.
        for index in 1..=200 {
            let (cursor, key, value) = (cursor(index), key(index % 20), value.clone());
            history.record(vec![Change { cursor, key, value }]);
            assert_eq!(drain(&quick), [Ok((index, 1))]);
        }
        let (held, lost): (Vec<_>, _) = slow.iter().flat_map(drain).partition(Result::is_ok);
        assert!(held.len() << 20 <= ALL_SUBSCRIBERS_BYTES && !lost.is_empty());
    }

    #[test]
    fn a_value_counts_once_for_all_subscribers_of_a_prefix() {
        let mut history = ChangeLog::default();
        let large = |index| Change {
            value: Some(Bytes::from(vec![7; 1 << 20])),
            ..change(index, "a1")
        };
        history.record(vec![large(1)]);
        let resumed = (0..1_000).map(|_| subscribe(&mut history, Since::Cursor(cursor(0))));
        let resumed = Vec::from_iter(resumed);
        history.record(vec![large(2)]);
        for subscriber in &resumed {
            assert_eq!(drain(subscriber), [Ok((1, 1)), Ok((2, 1))]);
        }
    }

    #[test]
    fn subscribers_that_resume_one_by_one_share_large_values_under_a_small_limit() {
        let mut history = ChangeLog::new(Some(16 << 20));
        let large = |index| Change {
            value: Some(Bytes::from(vec![7; 20_000])),
            ..change(index, "a1")
        };
        history.record(Vec::from_iter((1..=40).map(large)));
        let resumed = (0..1_000).map(|_| subscribe(&mut history, Since::Cursor(cursor(0))));
        for subscriber in &Vec::from_iter(resumed) {
            assert_eq!(drain(subscriber).len(), 40);
        }
    }

    #[tokio::test]
    async fn an_idle_stream_does_not_hold_its_last_change() {
        let mut history = ChangeLog::default();
        let mut changes = watch(&mut history, Since::Now);
        let observer = history.subscribe(Bytes::from_static(PREFIX), Since::Now);
        history.record(vec![live(1, 0)]);
        let mut cx = Context::from_waker(Waker::noop());
        let Poll::Ready(Taken::Item(Notification::Changes(batch))) =
            observer.unwrap().poll_take(&cx)
        else {
            panic!("every subscriber gets the change");
        };
        assert_eq!(take(&mut changes, 1).await, [Ok((1, 0, true))]);
        assert!(futures::StreamExt::poll_next_unpin(&mut changes, &mut cx).is_pending());
        assert_eq!(Arc::strong_count(&batch), 1);
    }

    #[test]
    fn a_subscriber_from_now_gets_no_earlier_changes() {
        let mut history = ChangeLog::default();
        history.record(vec![change(1, "a1")]);
        let subscriber = subscribe(&mut history, Since::Now);
        history.record(vec![change(2, "a1")]);
        assert_eq!(drain(&subscriber), [Ok((2, 1))]);
    }

    #[test]
    fn a_forgotten_cursor_is_refused_with_the_oldest_usable_one() {
        let mut history = ChangeLog::default();
        let many = BUFFERED_CHANGES as u64 + 10;
        for index in 1..=many {
            history.record(vec![change(index, "a1")]);
        }
        let refused = refused(&mut history, Since::Cursor(cursor(9)));
        assert_eq!(refused, forgotten(9, 10));
        let subscriber = subscribe(&mut history, Since::Cursor(cursor(10)));
        assert_eq!(drain(&subscriber).len(), BUFFERED_CHANGES);
    }

    #[test]
    fn an_entry_is_remembered_whole_or_not_at_all() {
        let mut history = ChangeLog::default();
        history.record(vec![change(1, "a1"); BUFFERED_CHANGES]);
        history.record(vec![change(2, "a1")]);
        let subscriber = subscribe(&mut history, Since::Cursor(cursor(1)));
        assert_eq!(drain(&subscriber), [Ok((2, 1))]);
        let refused = refused(&mut history, Since::Cursor(cursor(0)));
        assert_eq!(refused, forgotten(0, 1));
    }

    #[test]
    fn rebuilding_the_state_from_the_log_repeats_no_change() {
        let mut history = ChangeLog::default();
        history.begin(GENESIS, Cursor::ZERO, None);
        let subscriber = subscribe(&mut history, Since::Now);
        history.record(vec![change(1, "a1"), change(2, "a1")]);
        history.lost_state(cursor(3));
        history.begin(GENESIS, Cursor::ZERO, None);
        history.record(vec![change(1, "a1")]);
        history.record(vec![change(2, "a1"), change(4, "a1")]);
        history.record(vec![change(5, "a1")]);
        assert_eq!(drain(&subscriber), [1, 2, 4, 5].map(|index| Ok((index, 1))));
        let subscriber = subscribe(&mut history, Since::Cursor(cursor(0)));
        assert_eq!(drain(&subscriber), [1, 2, 4, 5].map(|index| Ok((index, 1))));
    }

    #[test]
    fn where_a_snapshot_takes_the_place_of_a_lost_state_changes_are_missing() {
        let mut history = ChangeLog::default();
        history.begin(GENESIS, Cursor::ZERO, None);
        let subscriber = subscribe(&mut history, Since::Now);
        history.lost_state(cursor(3));
        history.begin(GENESIS, Cursor::ZERO, None);
        history.replace(cursor(9), None);
        history.record(vec![change(10, "a1")]);
        assert_eq!(drain(&subscriber), [Err(9), Ok((10, 1))]);
    }

    #[test]
    fn a_position_of_another_history_is_refused() {
        let mut history = ChangeLog::default();
        let position = |genesis| Since::Position(Position::new(genesis, cursor(0)));
        let other = |here| ChangesError::OtherHistory {
            asked: GENESIS,
            here,
        };
        assert_eq!(refused(&mut history, position(GENESIS)), other(None));
        let later = GenesisId([2; 16]);
        history.begin(later, Cursor::ZERO, None);
        assert_eq!(refused(&mut history, position(GENESIS)), other(Some(later)));
        history.record(vec![change(1, "a1")]);
        assert_eq!(
            drain(&subscribe(&mut history, position(later))),
            [Ok((1, 1))]
        );
    }

    /// A state of this many items of a map called `a`, and one of another map.
    fn state(items: std::ops::Range<u64>) -> Tree {
        let mut tree = Tree::new(Salt([7; 32]));
        let mut cx = ApplyContext::new(&mut tree, cursor(1), 1, None);
        for item in items {
            let key = [PREFIX, &encode_key(&item)].concat();
            cx.insert(&key, &encode_value(&item).unwrap()).unwrap();
        }
        cx.insert(b"\x01\x01b", &[1]).unwrap();
        tree
    }

    fn replacement(before: (Tree, u64), after: (Tree, u64)) -> Option<Replacement> {
        let at = |(tree, index)| (tree, cursor(index));
        Some(Replacement::new(at(before), at(after), Handle::current()))
    }

    /// A subscriber to the map called `a`.
    fn watch(history: &mut ChangeLog, since: Since) -> Changes<u64, u64> {
        watch_all_of(history, Bytes::from_static(PREFIX).into(), since)
    }

    fn watch_all_of(
        history: &mut ChangeLog,
        prefixes: Prefixes,
        since: Since,
    ) -> Changes<u64, u64> {
        let (reply, asked) = oneshot::channel();
        let subscribed = history.subscribe(prefixes.clone(), since);
        reply.send(subscribed.map(Subscription::Live)).unwrap();
        Changes::new(Feed::new(asked, prefixes, since))
    }

    /// Takes `n` items, as (index, key, whether there is a value) or the error.
    async fn take(
        changes: &mut Changes<u64, u64>,
        n: usize,
    ) -> Vec<Result<(u64, u64, bool), ChangesError>> {
        let mut taken = Vec::new();
        while taken.len() < n {
            let next = poll_fn(|cx| futures::Stream::poll_next(std::pin::pin!(&mut *changes), cx));
            let next = next.await.expect("the stream goes on");
            taken.push(next.map(|c| (c.cursor.index.0, c.key, c.value.is_some())));
        }
        taken
    }

    fn live(index: u64, key: u64) -> Change {
        Change {
            cursor: cursor(index),
            key: [PREFIX, &encode_key(&key)].concat().into(),
            value: Some(encode_value(&index).unwrap().into()),
        }
    }

    #[tokio::test]
    async fn after_an_install_come_the_differences_and_then_the_present() {
        let mut history = ChangeLog::default();
        let many = 2 * SLICE_DIFFERENCES as u64 + 3;
        let mut changes = watch(&mut history, Since::Now);
        history.record(vec![live(5, 1)]);
        let (before, after) = ((state(0..10), 5), (state(8..10 + many), 50));
        history.replace(cursor(50), replacement(before, after));
        history.record(vec![live(51, 9)]);
        let gone = (0..8).map(|key| Ok((50, key, false)));
        let come = (10..10 + many).map(|key| Ok((50, key, true)));
        let expected: Vec<_> = [Ok((5, 1, true)), Err(ChangesError::Lagged(cursor(50)))]
            .into_iter()
            .chain(gone)
            .chain(come)
            .chain([Ok((51, 9, true))])
            .collect();
        assert_eq!(take(&mut changes, expected.len()).await, expected);
        // What came before the anchor is not remembered, what comes after it is.
        assert_eq!(
            refused(&mut history, Since::Cursor(cursor(5))),
            forgotten(5, 50)
        );
        let mut late = watch(&mut history, Since::Cursor(cursor(50)));
        assert_eq!(take(&mut late, 1).await, [Ok((51, 9, true))]);
    }

    #[tokio::test]
    async fn the_differences_of_several_prefixes_continue_across_slices() {
        let mut history = ChangeLog::default();
        let many = 3 * SLICE_DIFFERENCES as u64;
        let keys = (0..many).step_by(2);
        let prefixes = keys.clone().map(|key| live(0, key).key).collect();
        let mut changes = watch_all_of(&mut history, prefixes, Since::Now);
        history.replace(
            cursor(50),
            replacement((state(0..0), 5), (state(0..many), 50)),
        );
        history.record(vec![live(51, 1), live(51, 2)]);
        let mut expected = vec![Err(ChangesError::Lagged(cursor(50)))];
        expected.extend(keys.map(|key| Ok((50, key, true))));
        expected.push(Ok((51, 2, true)));
        assert_eq!(take(&mut changes, expected.len()).await, expected);
    }

    #[test]
    fn a_value_counts_once_for_subscribers_that_share_only_some_prefixes() {
        let mut history = ChangeLog::new(Some(1 << 20));
        let subscribers = Vec::from_iter((0..100).map(|user| {
            let prefixes = Prefixes::from_iter(["a".into(), format!("u{user}/").into()]);
            history.subscribe(prefixes, Since::Now).unwrap()
        }));
        let large = |index| Change {
            value: Some(vec![0; 300 << 10].into()),
            ..change(index, "a")
        };
        history.record(vec![large(1)]);
        for subscriber in &subscribers {
            assert_eq!(drain(subscriber), [Ok((1, 1))]);
        }
        for index in 2..=4 {
            history.record(vec![large(index)]);
        }
        assert_eq!(drain(&subscribers[0]), [Err(4)]);
    }

    #[tokio::test]
    async fn subscribers_at_the_same_key_share_a_slice_of_differences() {
        let many = 2 * SLICE_DIFFERENCES as u64;
        let replaced = Arc::new(replacement((state(0..0), 5), (state(0..many), 50)).unwrap());
        let prefix = Bytes::from_static(PREFIX);
        let slice = |from: &Bytes| replaced.compare(prefix.clone().into(), from.clone());
        let (stalled, first) = (slice(&prefix), slice(&prefix).await.unwrap());
        let second = slice(first.next.as_ref().unwrap()).await.unwrap();
        assert!(second.changes[0].key > first.changes.last().unwrap().key);
        assert!(Arc::ptr_eq(&stalled.await.unwrap().changes, &first.changes));
    }

    #[tokio::test]
    async fn subscribers_share_a_merged_replacement() {
        let mut history = ChangeLog::default();
        let subscribers = [(); 2].map(|()| subscribe(&mut history, Since::Now));
        for at in [50, 90] {
            let replaced = replacement((state(0..1), at - 40), (state(0..2), at));
            history.replace(cursor(at), replaced);
        }
        let cx = Context::from_waker(Waker::noop());
        let [one, other] = subscribers.map(|it| match it.poll_take(&cx) {
            Poll::Ready(Taken::Item(Notification::Replaced(merged))) => merged,
            other => panic!("{other:?}"),
        });
        assert!(Arc::ptr_eq(&one, &other));
    }

    #[test]
    fn the_least_limit_holds_one_subscriber_of_the_whole_buffer() {
        let mut history = ChangeLog::within(&Memory::new(Some(1)));
        let small = |index| Change {
            value: Some(Bytes::from(vec![7; 950])),
            ..change(index, "a1")
        };
        let last = BUFFERED_CHANGES as u64;
        history.record(Vec::from_iter((1..=last).map(small)));
        let subscriber = subscribe(&mut history, Since::Cursor(cursor(0)));
        history.record(vec![small(last + 1)]);
        assert_eq!(drain(&subscriber).len(), BUFFERED_CHANGES + 1);
    }

    #[tokio::test]
    async fn two_installs_that_were_not_looked_at_are_one() {
        let mut history = ChangeLog::default();
        let mut changes = watch(&mut history, Since::Now);
        history.replace(cursor(50), replacement((state(0..2), 5), (state(0..9), 50)));
        history.record(vec![live(51, 7)]);
        history.replace(
            cursor(90),
            replacement((state(0..9), 51), (state(1..3), 90)),
        );
        history.record(vec![live(91, 1)]);
        let expected = [
            Err(ChangesError::Lagged(cursor(90))),
            Ok((90, 0, false)),
            Ok((90, 2, true)),
            Ok((91, 1, true)),
        ];
        assert_eq!(take(&mut changes, 4).await, expected);
    }

    #[tokio::test]
    async fn a_subscriber_ahead_of_the_state_gets_no_earlier_differences() {
        let install = |history: &mut ChangeLog| {
            history.replace(cursor(50), replacement((state(0..2), 5), (state(0..9), 50)));
            history.record(vec![live(51, 7)]);
        };
        let mut history = ChangeLog::default();
        let mut ahead = watch(&mut history, Since::Cursor(cursor(30)));
        let mut far_ahead = watch(&mut history, Since::Cursor(cursor(50)));
        install(&mut history);
        let missed = Err(ChangesError::Missed(cursor(50)));
        assert_eq!(take(&mut ahead, 2).await, [missed, Ok((51, 7, true))]);
        assert_eq!(take(&mut far_ahead, 1).await, [Ok((51, 7, true))]);
    }

    #[tokio::test]
    async fn a_history_that_takes_the_place_of_another_removes_what_was_there() {
        let mut history = ChangeLog::default();
        let mut first = watch(&mut history, Since::Now);
        let empty = || Tree::new(Salt([7; 32]));
        let begin = |before| replacement(before, (empty(), 0));
        history.begin(GENESIS, Cursor::ZERO, begin((empty(), 0)));
        history.record(vec![live(1, 0)]);
        assert_eq!(take(&mut first, 1).await, [Ok((1, 0, true))]);
        let mut ahead = watch(&mut history, Since::Cursor(cursor(9)));
        let replaced = Replacement::new(
            (state(0..1), cursor(1)),
            (empty(), Cursor::ZERO),
            Handle::current(),
        );
        history.begin(GenesisId([2; 16]), Cursor::ZERO, Some(replaced));
        history.record(vec![live(1, 4)]);
        let lagged = Err(ChangesError::Lagged(Cursor::ZERO));
        let expected = [lagged, Ok((0, 0, false)), Ok((1, 4, true))];
        assert_eq!(take(&mut first, 3).await, expected);
        let missed = Err(ChangesError::Missed(Cursor::ZERO));
        assert_eq!(take(&mut ahead, 2).await, [missed, Ok((1, 4, true))]);
    }

    #[tokio::test]
    async fn cursors_of_the_history_before_hold_nothing_back() {
        let mut history = ChangeLog::default();
        history.begin(GENESIS, Cursor::ZERO, None);
        let mut installed = watch(&mut history, Since::Cursor(cursor(60)));
        let mut overrun = watch(&mut history, Since::Cursor(cursor(60)));
        history.record(vec![live(60, 0)]);
        let empty = || Tree::new(Salt([7; 32]));
        let replaced = replacement((state(0..1), 60), (empty(), 0));
        history.begin(GenesisId([2; 16]), Cursor::ZERO, replaced);
        history.replace(cursor(50), replacement((empty(), 0), (state(1..2), 50)));
        let expected = [
            Err(ChangesError::Lagged(cursor(50))),
            Ok((50, 0, false)),
            Ok((50, 1, true)),
        ];
        assert_eq!(take(&mut installed, 3).await, expected);
        // One that lost all this with what else had waited for it goes on all the same.
        let many = SUBSCRIBER_CHANGES as u64 + 1;
        history.record(Vec::from_iter((0..many).map(|i| live(51 + i, 2))));
        let mut seen = take(&mut overrun, 1).await;
        let Some(Err(ChangesError::Missed(missed))) = seen.pop() else {
            panic!("a queue that ran over says so");
        };
        history.record(vec![live(51 + many, 3)]);
        let mut next = take(&mut overrun, 1).await;
        while next != [Ok((51 + many, 3, true))] {
            assert!(next[0].clone().unwrap().0 > missed.index.0);
            next = take(&mut overrun, 1).await;
        }
    }

    #[tokio::test]
    async fn existing_subscribers_get_the_contents_of_a_loaded_checkpoint() {
        let mut history = ChangeLog::default();
        let mut early = watch(&mut history, Since::Now);
        let loaded = replacement((state(0..0), 0), (state(0..1), 50));
        history.begin(GENESIS, cursor(50), loaded);
        history.record(vec![live(51, 7)]);
        let lagged = Err(ChangesError::Lagged(cursor(50)));
        let expected = [lagged, Ok((50, 0, true)), Ok((51, 7, true))];
        assert_eq!(take(&mut early, 3).await, expected);
        // What led there is not known any more.
        let before = Since::Position(Position::new(GENESIS, cursor(20)));
        assert_eq!(refused(&mut history, before), forgotten(20, 50));
    }
}
