//! The channel from a replay to one subscriber.
//!
//! A replay has its own copy of every value, so thousands of stalled subscribers must not each keep
//! a slice alive. The channel therefore refers to a slice only weakly. If the replay drops the
//! slice, the subscriber reports how far it has come, and continues in a later replay.

use std::{
    future::poll_fn,
    sync::{Arc, Weak},
    task::{Context, Poll, ready},
};

use quorate_core::Cursor;
use tokio::sync::{mpsc, oneshot};

use super::changes::{Batch, Replayed};

/// The replay's end.
#[derive(Debug)]
pub(crate) struct Sender {
    messages: mpsc::Sender<Message>,
    /// Whether the subscriber came too late for all of the last offer.
    was_late: bool,
}

/// The subscriber's end. Dropping it cancels the subscription.
#[derive(Debug)]
pub(crate) struct Receiver {
    messages: mpsc::Receiver<Message>,
    offer: Option<Box<Offer>>,
}

#[derive(Debug)]
enum Message {
    Offer(Box<Offer>),
    Last(Box<Replayed>),
}

#[derive(Debug)]
struct Offer {
    batches: Weak<[Batch]>,
    /// Keeps the first batch alive, so that a subscriber that polls only rarely makes progress.
    first: Option<Batch>,
    taken: usize,
    /// The cursor of the last change that was taken.
    reached: Cursor,
    /// The cursor of the slice's last entry, which may have no change for this subscriber.
    end: Cursor,
    reply: oneshot::Sender<Cursor>,
}

pub(crate) fn channel() -> (Sender, Receiver) {
    // The sender waits for the reply to an offer, so there is always room for its next message.
    let (sender, messages) = mpsc::channel(1);
    let offer = None;
    let sender = Sender {
        messages: sender,
        was_late: false,
    };
    (sender, Receiver { messages, offer })
}

impl Sender {
    pub(crate) fn is_closed(&self) -> bool {
        self.messages.is_closed()
    }

    /// Offers the batches of a slice that ends at `end`, for as long as the caller keeps them.
    /// The caller must pass the result to [`Self::reached`] before it sends anything else.
    pub(crate) fn offer(&self, batches: &Arc<[Batch]>, end: Cursor) -> oneshot::Receiver<Cursor> {
        let (reply, reached) = oneshot::channel();
        drop(self.messages.try_send(Message::Offer(Box::new(Offer {
            batches: Arc::downgrade(batches),
            first: batches.first().filter(|_| self.was_late).cloned(),
            taken: 0,
            reached: Cursor::ZERO,
            end,
            reply,
        }))));
        reached
    }

    /// Waits until the subscriber takes the last batch or asks for a dropped one. Returns the
    /// cursor up to which it has taken the slice, which may be zero, or `None` if it has gone.
    pub(crate) async fn reached(&mut self, reply: oneshot::Receiver<Cursor>) -> Option<Cursor> {
        let reached = tokio::select! {
            reached = reply => reached.ok()?,
            // An offer that races with the drop of the receiver can stay in the channel.
            () = self.messages.closed() => return None,
        };
        self.was_late = reached == Cursor::ZERO;
        Some(reached)
    }

    /// Sends the last message, without waiting for the subscriber.
    pub(crate) fn finish(self, last: Replayed) {
        drop(self.messages.try_send(Message::Last(Box::new(last))));
    }
}

impl Receiver {
    /// Waits for the next message. Returns `None` after the last one. Cancel-safe.
    #[cfg_attr(not(feature = "backup"), allow(dead_code, reason = "for histories"))]
    pub(crate) async fn recv(&mut self) -> Option<Replayed> {
        poll_fn(|cx| self.poll_recv(cx)).await
    }

    pub(crate) fn poll_recv(&mut self, cx: &mut Context<'_>) -> Poll<Option<Replayed>> {
        loop {
            if let Some(batch) = self.take_offered() {
                return Poll::Ready(Some(Replayed::Changes(batch)));
            }
            match ready!(self.messages.poll_recv(cx)) {
                Some(Message::Offer(offer)) => self.offer = Some(offer),
                Some(Message::Last(last)) => return Poll::Ready(Some(*last)),
                None => return Poll::Ready(None),
            }
        }
    }

    fn take_offered(&mut self) -> Option<Batch> {
        let mut offer = self.offer.take()?;
        let first = offer.first.take();
        let Some(batches) = offer.batches.upgrade() else {
            let last = first.as_ref().and_then(|batch| batch.last());
            let reached = last.map_or(offer.reached, |it| it.cursor);
            offer.reply.send(reached).unwrap_or_default();
            return first;
        };
        let batch = batches.get(offer.taken).cloned();
        offer.taken += 1;
        match batch.as_ref().and_then(|batch| batch.last()) {
            Some(last) if offer.taken < batches.len() => {
                offer.reached = last.cursor;
                self.offer = Some(offer);
            }
            _ => offer.reply.send(offer.end).unwrap_or_default(),
        }
        batch
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use futures::FutureExt as _;
    use quorate_core::{Index, Term};
    use quorate_state::Change;

    use super::*;

    fn cursor(index: u64) -> Cursor {
        Cursor::new(Term(1), Index(index))
    }

    fn slice(value: &Bytes) -> Arc<[Batch]> {
        let change = |index| Change {
            cursor: cursor(index),
            key: Bytes::new(),
            value: Some(value.clone()),
        };
        (1..=3).map(|index| Batch::from([change(index)])).collect()
    }

    /// Takes up to `count` batches, and returns their indexes.
    fn take(receiver: &mut Receiver, count: usize) -> Vec<u64> {
        let index = |_| match receiver.recv().now_or_never()?? {
            Replayed::Changes(batch) => Some(batch[0].cursor.index.0),
            other => panic!("{other:?}"),
        };
        (0..count).map_while(index).collect()
    }

    #[test]
    fn the_last_batch_reports_the_end_of_the_slice() {
        let ((sender, mut receiver), slice) = (channel(), slice(&Bytes::new()));
        let mut reached = sender.offer(&slice, cursor(9));
        assert_eq!(take(&mut receiver, 2), [1, 2]);
        assert!(reached.try_recv().is_err());
        assert_eq!(take(&mut receiver, 1), [3]);
        assert_eq!(reached.try_recv(), Ok(cursor(9)));
    }

    #[test]
    fn a_stalled_subscriber_keeps_no_value_of_a_dropped_slice_and_reports_its_position() {
        for (taken, position) in [(0, Cursor::ZERO), (2, cursor(2))] {
            let ((sender, mut receiver), value) = (channel(), Bytes::from(vec![7; 100]));
            let slice = slice(&value);
            let mut reached = sender.offer(&slice, cursor(9));
            assert_eq!(take(&mut receiver, taken).len(), taken);
            drop(slice);
            assert!(value.is_unique());
            assert!(take(&mut receiver, 1).is_empty());
            assert_eq!(reached.try_recv(), Ok(position));
        }
    }

    #[tokio::test]
    async fn a_subscriber_that_is_always_late_gets_a_batch_of_every_second_offer() {
        let (mut sender, mut receiver) = channel();
        for (taken, position) in [(0, Cursor::ZERO), (1, cursor(1)), (0, Cursor::ZERO)] {
            let reply = sender.offer(&slice(&Bytes::new()), cursor(9));
            assert_eq!(take(&mut receiver, 3).len(), taken);
            assert_eq!(sender.reached(reply).await, Some(position));
        }
    }
}
