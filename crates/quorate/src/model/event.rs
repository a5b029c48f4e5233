//! [`Events`], the stream of a peer's events.

use std::{
    pin::Pin,
    task::{Context, Poll},
};

use futures::Stream;
use quorate_core::Event;

use crate::base::broadcast::{Subscriber, Taken};

pub(crate) type EventsSubscriber = Subscriber<Event, ()>;

/// A stream of this peer's events, in order. Ends when the network closes. Cancel-safe.
///
/// If more than [`crate::limits::SUBSCRIBER_EVENTS`] events are queued, they are dropped. The
/// stream then yields [`EventsLagged`] and continues with new events.
#[derive(Debug)]
pub struct Events {
    subscriber: EventsSubscriber,
}

/// Events were dropped because the subscriber did not read them in time.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error(
    "events were lost: the subscriber fell behind by more than the limit of {} events",
    crate::limits::SUBSCRIBER_EVENTS
)]
#[non_exhaustive]
pub struct EventsLagged;

/// The subscription failed because the network is closed on this peer.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the network is closed on this peer")]
#[non_exhaustive]
pub struct EventsClosed;

impl Events {
    pub(crate) fn new(subscriber: EventsSubscriber) -> Self {
        Self { subscriber }
    }
}

impl Stream for Events {
    type Item = Result<Event, EventsLagged>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.subscriber.poll_take(cx).map(|taken| match taken {
            Taken::Item(event) => Some(Ok(event)),
            Taken::Lagged(()) => Some(Err(EventsLagged)),
            Taken::End => None,
        })
    }
}

/// Returns true if subscribers get `event`. A second event for each chunk of a snapshot would make
/// them lag twice as early.
pub(crate) fn is_streamed(event: &Event) -> bool {
    !matches!(
        event,
        Event::Group {
            event: quorate_core::GroupEvent::RangeRestored { .. },
            ..
        }
    )
}
