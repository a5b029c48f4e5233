//! [`Call`], the future of one request to the driver and its reply.

use std::{
    future::Future,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use quorate_core::Time;
use tokio::{
    sync::{futures::OwnedNotified, oneshot},
    time::Sleep,
};

use super::{queue::TrySendError, request::Request, shared::Shared};

/// The payload of a request, before it has a deadline and a reply channel.
///
/// The full request is built only at the first poll. That keeps unpolled futures small, and an
/// application may hold thousands of them.
pub(crate) trait IntoRequest: Unpin {
    /// The driver's reply.
    type Answer;

    /// Builds the request.
    fn request(self, deadline: Time, reply: oneshot::Sender<Self::Answer>) -> Request;
}

/// The future of a request, which resolves to the driver's reply.
///
/// Nothing happens before the first poll. Dropping the future before the request is queued has no
/// effect on the group. Dropping it later does not cancel the request.
pub(crate) struct Call<D: IntoRequest> {
    shared: Arc<Shared>,
    timeout: Duration,
    stage: Stage<D>,
}

enum Stage<D: IntoRequest> {
    /// Not yet polled.
    New(D),
    /// Waiting for room in the mailbox.
    Parked(Box<Parked<D::Answer>>),
    /// Queued.
    Sent(oneshot::Receiver<D::Answer>),
    /// Completed or moved out. Polling panics.
    Over,
}

struct Parked<A> {
    request: Request,
    answer: oneshot::Receiver<A>,
    room: Pin<Box<OwnedNotified>>,
    late: Pin<Box<Sleep>>,
}

/// The reason why a request has no reply.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum CallError {
    /// The mailbox was full until the deadline. The request was not executed.
    Busy,
    /// The driver stopped before the request was queued. The request was not executed.
    Closed,
    /// The driver stopped after the request was queued, so the result is unknown.
    Gone,
    /// The write would grow a state that has reached this limit. The write was not executed.
    QuotaExceeded { limit: u64, voter: String },
    /// The idempotency key belongs to another request. The write was not executed.
    KeyReused,
}

impl<D: IntoRequest> Call<D> {
    pub(crate) fn new(shared: &Arc<Shared>, payload: D) -> Self {
        Self {
            shared: Arc::clone(shared),
            timeout: shared.timeout,
            stage: Stage::New(payload),
        }
    }

    /// Sets the request's timeout, which counts from the first poll.
    pub(crate) fn set_timeout(&mut self, timeout: Duration) {
        self.timeout = timeout;
    }

    pub(crate) fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Returns the payload, or `None` after the first poll.
    pub(crate) fn payload_mut(&mut self) -> Option<&mut D> {
        match &mut self.stage {
            Stage::New(payload) => Some(payload),
            _ => None,
        }
    }

    /// Moves the request out. `self` must not be polled until it is put back.
    pub(crate) fn take(&mut self) -> Self {
        Self {
            shared: Arc::clone(&self.shared),
            timeout: self.timeout,
            stage: std::mem::replace(&mut self.stage, Stage::Over),
        }
    }

    /// Queues the request, or parks it if the mailbox is full.
    fn try_send(
        &mut self,
        request: Request,
        answer: oneshot::Receiver<D::Answer>,
        late: Option<Pin<Box<Sleep>>>,
    ) -> Result<(), CallError> {
        self.stage = match self.shared.mailbox.try_send(request) {
            Ok(()) => Stage::Sent(answer),
            Err(TrySendError::Closed) => return Err(CallError::Closed),
            Err(TrySendError::Full(request, room)) => Stage::Parked(Box::new(Parked {
                request: *request,
                answer,
                room,
                late: late.unwrap_or_else(|| Box::pin(tokio::time::sleep(self.timeout))),
            })),
        };
        Ok(())
    }
}

impl<D: IntoRequest> Future for Call<D> {
    type Output = Result<D::Answer, CallError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = &mut *self;
        loop {
            match std::mem::replace(&mut this.stage, Stage::Over) {
                Stage::New(payload) => {
                    let (reply, answer) = oneshot::channel();
                    let deadline = this.shared.clock.time().after(this.timeout);
                    if let Err(why) = this.try_send(payload.request(deadline, reply), answer, None)
                    {
                        return Poll::Ready(Err(why));
                    }
                }
                Stage::Parked(mut parked) => {
                    if parked.room.as_mut().poll(cx).is_ready() {
                        let Parked {
                            request,
                            answer,
                            late,
                            ..
                        } = *parked;
                        if let Err(why) = this.try_send(request, answer, Some(late)) {
                            return Poll::Ready(Err(why));
                        }
                    } else if parked.late.as_mut().poll(cx).is_ready() {
                        return Poll::Ready(Err(CallError::Busy));
                    } else {
                        this.stage = Stage::Parked(parked);
                        return Poll::Pending;
                    }
                }
                Stage::Sent(mut answer) => {
                    let Poll::Ready(answered) = Pin::new(&mut answer).poll(cx) else {
                        this.stage = Stage::Sent(answer);
                        return Poll::Pending;
                    };
                    return Poll::Ready(answered.map_err(|_| CallError::Gone));
                }
                Stage::Over => panic!("the future was polled after it completed"),
            }
        }
    }
}
