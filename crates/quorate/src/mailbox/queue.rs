//! The mailbox: one bounded queue of requests from the handles to the driver.
//!
//! A channel would cost a wake-up and two lock operations per request. Here a request is a push
//! onto a vector, the driver is woken once per batch, and it takes the whole vector with a swap. A
//! caller that finds the queue full waits for room, which gives backpressure. A request that was
//! never queued was certainly not executed.

use std::{
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard},
    task::{Context, Poll, Waker},
};

use tokio::sync::{Notify, futures::OwnedNotified};

use super::request::Request;
use crate::limits::{MAILBOX_BYTES, MAILBOX_REQUESTS};

/// A bounded queue of requests with one reader.
#[derive(Debug, Default)]
pub(crate) struct Mailbox {
    queue: Mutex<Queue>,
    room: Arc<Notify>,
}

#[derive(Debug, Default)]
struct Queue {
    requests: Vec<Request>,
    bytes: usize,
    closed: bool,
    /// Whether a caller has found the queue full since the driver last emptied it.
    overflowed: bool,
    driver: Option<Waker>,
}

/// Why a request was not queued.
#[derive(Debug)]
pub(crate) enum TrySendError {
    /// The queue is full. Holds the request, and a future that completes when a retry may succeed.
    Full(Box<Request>, Pin<Box<OwnedNotified>>),
    /// The driver has stopped.
    Closed,
}

impl Mailbox {
    /// Queues a request if there is room.
    pub(crate) fn try_send(&self, request: Request) -> Result<(), TrySendError> {
        let mut queue = self.lock();
        if queue.closed {
            return Err(TrySendError::Closed);
        }
        if !queue.has_room(&request) {
            queue.overflowed = true;
            // Created under the lock, so that a notification right after the unlock is not missed.
            let room = Arc::clone(&self.room).notified_owned();
            return Err(TrySendError::Full(Box::new(request), Box::pin(room)));
        }
        push(queue, request);
        Ok(())
    }

    /// Queues a request even if the queue is full. Only for the rare requests that are neither
    /// writes nor reads.
    pub(crate) fn enter(&self, request: Request) -> Result<(), TrySendError> {
        let queue = self.lock();
        if queue.closed {
            return Err(TrySendError::Closed);
        }
        push(queue, request);
        Ok(())
    }

    /// Moves all queued requests into `batch`, which must be empty, and wakes the callers that wait
    /// for room.
    pub(crate) fn take(&self, batch: &mut Vec<Request>) {
        let overflowed = {
            let mut queue = self.lock();
            std::mem::swap(&mut queue.requests, batch);
            queue.bytes = 0;
            std::mem::take(&mut queue.overflowed)
        };
        if overflowed {
            self.room.notify_waiters();
        }
    }

    /// Returns the number of queued requests and their size in bytes.
    pub(crate) fn waiting(&self) -> (usize, usize) {
        let queue = self.lock();
        (queue.requests.len(), queue.bytes)
    }

    /// Returns `Ready` if a request is queued. Only the driver may poll: there is one waker.
    pub(crate) fn poll_ready(&self, cx: &Context<'_>) -> Poll<()> {
        let mut queue = self.lock();
        if !queue.requests.is_empty() {
            return Poll::Ready(());
        }
        match &mut queue.driver {
            Some(waker) => waker.clone_from(cx.waker()),
            none => *none = Some(cx.waker().clone()),
        }
        Poll::Pending
    }

    /// Refuses all further requests, drops the queued ones, and wakes their callers.
    pub(crate) fn close(&self) {
        let requests = {
            let mut queue = self.lock();
            queue.closed = true;
            queue.bytes = 0;
            std::mem::take(&mut queue.requests)
        };
        drop(requests);
        self.room.notify_waiters();
    }

    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue
            .lock()
            .expect("nothing panics while it holds the mailbox")
    }
}

impl Queue {
    fn has_room(&self, request: &Request) -> bool {
        self.requests.len() < MAILBOX_REQUESTS
            && (self.bytes == 0 || self.bytes + request.bytes() <= MAILBOX_BYTES)
    }
}

/// Queues a request, and wakes the driver if it waits.
fn push(mut queue: MutexGuard<'_, Queue>, request: Request) {
    queue.bytes += request.bytes();
    queue.requests.push(request);
    let driver = queue.driver.take();
    // A wake-up may be a system call, which other callers must not wait for.
    drop(queue);
    if let Some(driver) = driver {
        driver.wake();
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use quorate_core::{GroupId, Reply, Time};
    use tokio::sync::oneshot;

    use super::*;
    use crate::mailbox::{call::CallError, request::WriteRequest};

    fn write(bytes: usize) -> (Request, oneshot::Receiver<Result<Reply, CallError>>) {
        let (reply, answer) = oneshot::channel();
        let request = Request::Write(WriteRequest {
            class: Default::default(),
            group: GroupId([0; 16]),
            command: Bytes::from(vec![0; bytes]),
            name: None,
            guard: None,
            deadline: Time::NEVER,
            reply,
        });
        (request, answer)
    }

    #[test]
    fn a_full_mailbox_accepts_requests_once_it_has_been_emptied() {
        let mailbox = Mailbox::default();
        for _ in 0..MAILBOX_REQUESTS {
            mailbox.try_send(write(1).0).unwrap();
        }
        let Err(TrySendError::Full(request, mut room)) = mailbox.try_send(write(1).0) else {
            panic!("there is no room");
        };
        let mut cx = Context::from_waker(Waker::noop());
        assert!(room.as_mut().poll(&mut cx).is_pending());
        let mut batch = Vec::new();
        mailbox.take(&mut batch);
        assert_eq!(batch.len(), MAILBOX_REQUESTS);
        assert!(room.as_mut().poll(&mut cx).is_ready());
        mailbox.try_send(*request).unwrap();
    }

    #[test]
    fn bytes_are_bounded_but_one_request_always_fits() {
        let mailbox = Mailbox::default();
        mailbox.try_send(write(MAILBOX_BYTES + 1).0).unwrap();
        assert!(matches!(
            mailbox.try_send(write(1).0),
            Err(TrySendError::Full(..))
        ));
    }

    #[test]
    fn a_closed_door_turns_away_and_lets_go() {
        let mailbox = Mailbox::default();
        let (request, mut answer) = write(1);
        mailbox.try_send(request).unwrap();
        mailbox.close();
        assert!(answer.try_recv().is_err());
        assert!(matches!(
            mailbox.try_send(write(1).0),
            Err(TrySendError::Closed)
        ));
        assert!(matches!(
            mailbox.enter(write(1).0),
            Err(TrySendError::Closed)
        ));
    }

    #[test]
    fn the_driver_is_woken_by_the_first_request() {
        struct Count(std::sync::atomic::AtomicU32);
        impl std::task::Wake for Count {
            fn wake(self: Arc<Self>) {
                self.0.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
            }
        }
        let count = Arc::new(Count(0.into()));
        let waker = Waker::from(Arc::clone(&count));
        let cx = Context::from_waker(&waker);
        let mailbox = Mailbox::default();
        assert!(mailbox.poll_ready(&cx).is_pending());
        mailbox.try_send(write(1).0).unwrap();
        mailbox.try_send(write(1).0).unwrap();
        assert_eq!(count.0.load(std::sync::atomic::Ordering::Relaxed), 1);
        assert!(mailbox.poll_ready(&cx).is_ready());
    }

    #[test]
    fn the_driver_is_woken_without_the_lock() {
        struct Probe(Arc<Mailbox>, Mutex<Option<bool>>);
        impl std::task::Wake for Probe {
            fn wake(self: Arc<Self>) {
                *self.1.lock().unwrap() = Some(self.0.queue.try_lock().is_ok());
            }
        }
        let mailbox = Arc::new(Mailbox::default());
        let probe = Arc::new(Probe(Arc::clone(&mailbox), Mutex::default()));
        let waker = Waker::from(Arc::clone(&probe));
        let cx = Context::from_waker(&waker);
        assert!(mailbox.poll_ready(&cx).is_pending());
        mailbox.try_send(write(1).0).unwrap();
        assert_eq!(*probe.1.lock().unwrap(), Some(true));
    }
}
