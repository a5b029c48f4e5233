//! The event queue from the links' readers to the driver, bounded in bytes per link.
//!
//! All links feed one driver, so no single link may fill the queue. Each link has a budget of
//! received bytes that the driver has not taken yet. A reader that exceeds its budget waits, its
//! stream's window fills, and QUIC applies backpressure to that peer only.
//!
//! There are two queues, and the control queue has priority over the data queue, so a heartbeat
//! never waits for megabytes of entries. A link's frames still arrive in order per lane, after its
//! [`Event::LinkUp`] and before its [`Event::LinkDown`]. `LinkUp` goes into the control queue.
//! `LinkDown` goes into the data queue once all readers have ended, and is held back until the
//! control frames that were queued earlier have been delivered.
//!
//! An in-process link has no reader. Its sender queues here directly and never waits; see
//! [`Charge`].

use std::{
    future::poll_fn,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    task::{Context, Poll, Waker},
    time::Duration,
    vec,
};

use bytes::Bytes;
use quorate_core::{CloseCode, Lane, LinkId, PeerId};
use tokio::sync::{
    OwnedSemaphorePermit, Semaphore,
    mpsc::{self, error::TrySendError},
};

use crate::{
    address::Address,
    limits::{CONTROL_STREAK, FRAME_OVERHEAD, INBOX_PARCELS},
};

/// An event that the transport reports to its driver.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Event {
    /// A connection to a peer is established. Only the peer's public key is verified so far.
    LinkUp {
        /// The link's id, which this transport never reuses.
        link: LinkId,
        /// The peer at the other end, as authenticated by TLS.
        peer: PeerId,
        /// Whether this side dialed.
        dialed: bool,
        /// Whether the other end's address belongs to this machine.
        near: bool,
        /// Keying material of the TLS session, which only the two ends know.
        exporter: [u8; 32],
    },
    /// A frame has arrived. Frames of one lane arrive in order, except on the bulk lane.
    Frame {
        /// The link.
        link: LinkId,
        /// The lane.
        lane: Lane,
        /// The frame. It may be a slice of a larger receive buffer, so copy data that is kept for
        /// long.
        bytes: Bytes,
    },
    /// A peer has sent the addresses of peers, including its own. They are only hints.
    Introduced {
        /// The link.
        link: LinkId,
        /// The peers and their addresses.
        peers: Vec<(PeerId, Vec<Address>)>,
    },
    /// A link has closed. This is the link's last event.
    LinkDown {
        /// The link.
        link: LinkId,
        /// The peer at the other end.
        peer: PeerId,
        /// The close code, if either side closed the link for a reason that the core knows.
        code: Option<CloseCode>,
        /// The reason, as a message for users.
        reason: String,
    },
    /// A dial has failed.
    DialFailed {
        /// The peer that was dialed.
        peer: PeerId,
        /// The reason, as a message for users.
        error: String,
    },
    /// The process at the other end of a link seems to have ended. Only a driver that has started
    /// crash detection gets this event, which has no stable API.
    #[doc(hidden)]
    CrashHint { link: LinkId, round_trip: Duration },
    /// A link has gained or lost the TCP connection that detects a crash. The event has no stable
    /// API.
    #[doc(hidden)]
    CrashDetection { link: LinkId, is_connected: bool },
}

/// The receiving end of a transport's events.
#[derive(Debug)]
pub struct Events {
    control: Class,
    data: Class,
    /// Control events taken in a row.
    streak: u32,
    /// A `LinkDown` that is held back, and the number of control parcels that must be taken first,
    /// because its `LinkUp` may be among them.
    held: Option<(Event, u64)>,
}

/// One of the two queues, with the remaining frames of the current parcel.
#[derive(Debug)]
struct Class {
    queue: mpsc::Receiver<Parcel>,
    open: Option<Frames>,
    /// How many parcels were taken.
    taken: u64,
}

#[derive(Debug)]
enum Parcel {
    Event(Event),
    /// An event that is charged to its link until it is taken.
    Charged {
        event: Event,
        _budget: Budget,
    },
    Frames(Frames),
}

/// The frames of one read. Dropping them returns their bytes to the link's budget.
#[derive(Debug)]
struct Frames {
    link: LinkId,
    lane: Lane,
    frames: vec::IntoIter<Bytes>,
    _budget: Budget,
}

/// The share of a budget that is released once a parcel is taken.
#[derive(Debug)]
enum Budget {
    /// A QUIC link's budget, for which its reader may be waiting.
    Read { _permit: OwnedSemaphorePermit },
    /// The budget of an in-process lane. The link is closed if the budget runs out.
    Sent { _charge: Charge },
}

/// Bytes that count against an in-process lane's limit until this value is dropped.
#[derive(Debug)]
pub(crate) struct Charge {
    kept: Arc<AtomicUsize>,
    bytes: usize,
}

/// The reason why a parcel was not queued.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Undelivered {
    /// The driver has stopped.
    DriverGone,
    /// The queue is full, because the driver does not read it.
    Full,
}

/// The sending ends, shared by all links.
#[derive(Clone, Debug)]
pub(crate) struct Inbox {
    control: mpsc::Sender<Parcel>,
    data: mpsc::Sender<Parcel>,
}

/// One link's sender into one of the two queues, with the link's budget.
#[derive(Clone, Debug)]
pub(crate) struct Inlet {
    link: LinkId,
    queue: mpsc::Sender<Parcel>,
    budget: Arc<Semaphore>,
    /// The size of the budget, which caps the cost of one parcel.
    most: u32,
}

/// The driver has stopped.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct DriverGone;

impl Events {
    /// Waits for the next event; `None` once the transport and all its links are gone.
    ///
    /// Cancel-safe: no event is lost.
    pub async fn recv(&mut self) -> Option<Event> {
        poll_fn(|cx| self.poll_recv(cx)).await
    }

    /// Returns the next event if there is one now.
    pub fn try_recv(&mut self) -> Option<Event> {
        match self.poll_recv(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(event) => event,
            Poll::Pending => None,
        }
    }

    fn poll_recv(&mut self, cx: &mut Context<'_>) -> Poll<Option<Event>> {
        let passes = |held: &mut (Event, u64)| self.control.has_passed(held.1);
        if let Some((event, _)) = self.held.take_if(passes) {
            return Poll::Ready(Some(event));
        }
        if self.streak >= CONTROL_STREAK {
            self.streak = 0;
            if let Poll::Ready(Some(event)) = self.poll_data(cx) {
                return Poll::Ready(Some(event));
            }
        }
        let control = self.control.poll_next(cx);
        if let Poll::Ready(Some(event)) = control {
            self.streak += 1;
            return Poll::Ready(Some(event));
        }
        self.streak = 0;
        match self.poll_data(cx) {
            // The control queue may still deliver events. The stream ends only when both queues are
            // closed.
            Poll::Ready(None) if control.is_pending() => Poll::Pending,
            data => data,
        }
    }

    /// Returns the next data event. Holds a `LinkDown` back until the control events that are
    /// already queued have been taken.
    fn poll_data(&mut self, cx: &mut Context<'_>) -> Poll<Option<Event>> {
        if self.held.is_some() {
            return Poll::Pending;
        }
        let event = std::task::ready!(self.data.poll_next(cx));
        let after = self.control.taken + self.control.queue.len() as u64;
        let ends = matches!(event, Some(Event::LinkDown { .. }));
        if !ends || self.control.has_passed(after) {
            return Poll::Ready(event);
        }
        self.held = event.map(|event| (event, after));
        // Poll again, to drain the control queue.
        cx.waker().wake_by_ref();
        Poll::Pending
    }
}

impl Class {
    /// Returns true once `count` parcels have been taken and fully delivered.
    fn has_passed(&self, count: u64) -> bool {
        self.taken >= count && self.open.is_none()
    }

    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Event>> {
        loop {
            if let Some(open) = &mut self.open {
                let frame = open.frames.next();
                let event = frame.map(|bytes| Event::Frame {
                    link: open.link,
                    lane: open.lane,
                    bytes,
                });
                if open.frames.as_slice().is_empty() {
                    self.open = None;
                }
                if event.is_some() {
                    return Poll::Ready(event);
                }
            }
            let parcel = std::task::ready!(self.queue.poll_recv(cx));
            self.taken += 1;
            match parcel {
                Some(Parcel::Frames(frames)) => self.open = Some(frames),
                Some(Parcel::Event(event) | Parcel::Charged { event, .. }) => {
                    return Poll::Ready(Some(event));
                }
                None => return Poll::Ready(None),
            }
        }
    }
}

impl Inbox {
    /// Makes the two queues.
    pub(crate) fn new() -> (Self, Events) {
        let (control, control_queue) = mpsc::channel(INBOX_PARCELS);
        let (data, data_queue) = mpsc::channel(INBOX_PARCELS);
        let class = |queue| Class {
            queue,
            open: None,
            taken: 0,
        };
        let events = Events {
            control: class(control_queue),
            data: class(data_queue),
            streak: 0,
            held: None,
        };
        (Self { control, data }, events)
    }

    /// Queues an event in the control queue, so that it precedes all frames that are queued later.
    pub(crate) async fn begin(&self, event: Event) -> Result<(), DriverGone> {
        self.control
            .send(Parcel::Event(event))
            .await
            .map_err(|_| DriverGone)
    }

    /// Queues an event in the data queue, so that it follows the data frames that were queued
    /// earlier.
    pub(crate) async fn end(&self, event: Event) -> Result<(), DriverGone> {
        self.data
            .send(Parcel::Event(event))
            .await
            .map_err(|_| DriverGone)
    }

    /// Queues frames that are charged to their lane; never waits.
    pub(crate) fn pass_frames(
        &self,
        link: LinkId,
        lane: Lane,
        frames: Vec<Bytes>,
        charge: Charge,
    ) -> Result<(), Undelivered> {
        let queue = match lane {
            Lane::Control => &self.control,
            Lane::Entries(_) | Lane::Bulk => &self.data,
        };
        let frames = Frames {
            link,
            lane,
            frames: frames.into_iter(),
            _budget: Budget::Sent { _charge: charge },
        };
        Ok(queue.try_send(Parcel::Frames(frames))?)
    }

    /// Queues an event that is charged to its lane; never waits.
    pub(crate) fn pass_event(&self, event: Event, charge: Charge) -> Result<(), Undelivered> {
        let _budget = Budget::Sent { _charge: charge };
        Ok(self.data.try_send(Parcel::Charged { event, _budget })?)
    }

    /// Creates a link's sender for control frames, with a budget of `bytes`.
    pub(crate) fn control_inlet(&self, link: LinkId, bytes: usize) -> Inlet {
        Inlet::new(link, self.control.clone(), bytes)
    }

    /// Creates a link's sender for all other frames, with a budget of `bytes`.
    pub(crate) fn data_inlet(&self, link: LinkId, bytes: usize) -> Inlet {
        Inlet::new(link, self.data.clone(), bytes)
    }
}

impl Inlet {
    fn new(link: LinkId, queue: mpsc::Sender<Parcel>, bytes: usize) -> Self {
        let most = u32::try_from(bytes).expect("a link's budget is far below 4 GiB");
        Self {
            link,
            queue,
            budget: Arc::new(Semaphore::new(bytes)),
            most,
        }
    }

    /// Queues frames that were read together; waits while the link is over its budget.
    ///
    /// A parcel that exceeds the whole budget waits until all of the budget is free.
    pub(crate) async fn deliver(&self, lane: Lane, frames: Vec<Bytes>) -> Result<(), DriverGone> {
        let cost = frames
            .iter()
            .map(|frame| frame.len() + FRAME_OVERHEAD)
            .sum::<usize>();
        let budget = self.charge(cost).await?;
        let frames = Frames {
            link: self.link,
            lane,
            frames: frames.into_iter(),
            _budget: budget,
        };
        self.queue
            .send(Parcel::Frames(frames))
            .await
            .map_err(|_| DriverGone)
    }

    /// Queues an introduction whose encoding had `bytes` bytes. Waits while the link is over its
    /// budget.
    pub(crate) async fn introduce(
        &self,
        peers: Vec<(PeerId, Vec<Address>)>,
        bytes: usize,
    ) -> Result<(), DriverGone> {
        let _budget = self.charge(bytes + FRAME_OVERHEAD).await?;
        let link = self.link;
        let event = Event::Introduced { link, peers };
        let parcel = Parcel::Charged { event, _budget };
        self.queue.send(parcel).await.map_err(|_| DriverGone)
    }

    /// Acquires `bytes` of the budget, or the whole budget if that is smaller.
    async fn charge(&self, bytes: usize) -> Result<Budget, DriverGone> {
        let cost = u32::try_from(bytes).unwrap_or(u32::MAX).min(self.most);
        let budget = Arc::clone(&self.budget);
        let permit = budget.acquire_many_owned(cost).await;
        permit
            .map(|_permit| Budget::Read { _permit })
            .map_err(|_| DriverGone)
    }
}

impl Charge {
    /// Creates a charge of zero bytes against the lane's counter `kept`.
    pub(crate) fn none(kept: &Arc<AtomicUsize>) -> Self {
        Self {
            kept: Arc::clone(kept),
            bytes: 0,
        }
    }

    /// Adds `bytes` to the charge. Returns false, and adds nothing, if the lane would exceed
    /// `bound`.
    ///
    /// The check and the addition need not be atomic: additions happen under a lock, and the driver
    /// only subtracts.
    pub(crate) fn grow(&mut self, bytes: usize, bound: usize) -> bool {
        if self.kept.load(Ordering::Relaxed) + bytes > bound {
            return false;
        }
        self.kept.fetch_add(bytes, Ordering::Relaxed);
        self.bytes += bytes;
        true
    }

    /// Moves `bytes` of this charge into a new one.
    pub(crate) fn split(&mut self, bytes: usize) -> Self {
        self.bytes -= bytes;
        Self {
            kept: Arc::clone(&self.kept),
            bytes,
        }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.kept.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

impl<T> From<TrySendError<T>> for Undelivered {
    fn from(error: TrySendError<T>) -> Self {
        match error {
            TrySendError::Closed(_) => Self::DriverGone,
            TrySendError::Full(_) => Self::Full,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{future::Future, pin::pin};

    fn now<T>(future: impl Future<Output = T>) -> Option<T> {
        match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(value) => Some(value),
            Poll::Pending => None,
        }
    }

    fn frames(count: usize, size: usize) -> Vec<Bytes> {
        (0..count)
            .map(|i| Bytes::from(vec![i as u8; size]))
            .collect()
    }

    fn lane_of(event: Option<Event>) -> Option<Lane> {
        match event {
            Some(Event::Frame { lane, .. }) => Some(lane),
            _ => None,
        }
    }

    const LINK: LinkId = LinkId(1);

    /// Both ways in of one link, with room for all that a test sends.
    fn inlets(inbox: &Inbox) -> (Inlet, Inlet) {
        let control = inbox.control_inlet(LINK, 1 << 20);
        (control, inbox.data_inlet(LINK, 1 << 20))
    }

    #[test]
    fn control_passes_what_waits_but_not_for_ever() {
        let (inbox, mut events) = Inbox::new();
        let (control, data) = inlets(&inbox);
        now(data.deliver(Lane::Bulk, frames(2, 9)))
            .unwrap()
            .unwrap();
        now(control.deliver(Lane::Control, frames(100, 9)))
            .unwrap()
            .unwrap();
        let order: Vec<_> = std::iter::from_fn(|| lane_of(events.try_recv())).collect();
        let first_bulk = order.iter().position(|lane| *lane == Lane::Bulk);
        assert_eq!(first_bulk, Some(CONTROL_STREAK as usize));
        assert_eq!(order.len(), 102);
    }

    #[test]
    fn a_link_over_its_budget_waits_until_the_driver_has_taken_and_others_do_not() {
        let (inbox, mut events) = Inbox::new();
        let full = inbox.data_inlet(LINK, 10 * (100 + FRAME_OVERHEAD));
        let other = inbox.data_inlet(LinkId(2), 1 << 20);
        now(full.deliver(Lane::Bulk, frames(10, 100)))
            .unwrap()
            .unwrap();
        assert_eq!(now(full.deliver(Lane::Bulk, frames(1, 1))), None);
        now(other.deliver(Lane::Bulk, frames(1, 1)))
            .unwrap()
            .unwrap();
        for _ in 0..9 {
            events.try_recv().unwrap();
            assert_eq!(now(full.deliver(Lane::Bulk, frames(1, 1))), None);
        }
        events.try_recv().unwrap();
        assert_eq!(now(full.deliver(Lane::Bulk, frames(1, 1))), Some(Ok(())));
    }

    #[test]
    fn a_parcel_larger_than_the_budget_passes_alone() {
        let (inbox, mut events) = Inbox::new();
        let small = inbox.data_inlet(LINK, 100);
        now(small.deliver(Lane::Bulk, frames(1, 1_000)))
            .unwrap()
            .unwrap();
        assert_eq!(now(small.deliver(Lane::Bulk, frames(1, 1_000))), None);
        events.try_recv().unwrap();
        now(small.deliver(Lane::Bulk, frames(1, 1_000)))
            .unwrap()
            .unwrap();
    }

    #[test]
    fn an_end_comes_after_everything_before_it() {
        let (inbox, mut events) = Inbox::new();
        let (control, data) = inlets(&inbox);
        now(data.deliver(Lane::Bulk, frames(200, 1)))
            .unwrap()
            .unwrap();
        now(control.deliver(Lane::Control, frames(200, 1)))
            .unwrap()
            .unwrap();
        let end = Event::DialFailed {
            peer: PeerId([0; 32]),
            error: String::new(),
        };
        now(inbox.end(end.clone())).unwrap().unwrap();
        drop((inbox, control, data));
        let all: Vec<_> = std::iter::from_fn(|| now(events.recv()).flatten()).collect();
        assert_eq!(all.len(), 401);
        assert_eq!(all.last(), Some(&end));
        assert_eq!(now(events.recv()), Some(None), "both queues have ended");
    }
    #[test]
    fn no_link_ends_before_it_has_begun() {
        let (inbox, mut events) = Inbox::new();
        let (control, data) = inlets(&inbox);
        // The driver has taken nothing for a while; then a peer comes, greets and goes.
        for _ in 0..2 * CONTROL_STREAK {
            let beats = control.deliver(Lane::Control, frames(1, 9));
            now(beats).unwrap().unwrap();
        }
        let (link, peer) = (LinkId(2), PeerId([2; 32]));
        let up = Event::LinkUp {
            link,
            peer,
            dialed: false,
            near: true,
            exporter: [0; 32],
        };
        let down = Event::LinkDown {
            link,
            peer,
            code: None,
            reason: String::new(),
        };
        now(inbox.begin(up.clone())).unwrap().unwrap();
        let greets = inbox.control_inlet(link, 1 << 20);
        now(greets.deliver(Lane::Control, frames(1, 9)))
            .unwrap()
            .unwrap();
        now(inbox.end(down.clone())).unwrap().unwrap();
        now(data.deliver(Lane::Bulk, frames(1, 9)))
            .unwrap()
            .unwrap();
        let all: Vec<_> = std::iter::from_fn(|| events.try_recv()).collect();
        let place = |event: &Event| all.iter().position(|other| other == event).unwrap();
        assert!(place(&up) + 1 < place(&down), "{all:?}");
        assert_eq!(all.len(), 2 * CONTROL_STREAK as usize + 4);
    }
}
