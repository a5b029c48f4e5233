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

/// What a request is made of, before it has a deadline and somebody who waits for its answer.
///
/// Operations are kept small until they are polled: an application may have thousands of them.
pub(crate) trait IntoRequest: Unpin {
    /// What the driver answers.
    type Answer;

    /// Makes the request.
    fn request(self, deadline: Time, reply: oneshot::Sender<Self::Answer>) -> Request;
}

/// A request and its answer.
///
/// Nothing happens before the first poll. Dropping it before the request is queued leaves nothing
/// behind; dropping it later does not take the request back.
pub(crate) struct Call<D: IntoRequest> {
    shared: Arc<Shared>,
    timeout: Duration,
    stage: Stage<D>,
}

enum Stage<D: IntoRequest> {
    /// Not yet polled.
    New(D),
    /// No room at the door.
    Parked(Box<Parked<D::Answer>>),
    /// Queued.
    Sent(oneshot::Receiver<D::Answer>),
    /// Never to be polled again.
    Over,
}

struct Parked<A> {
    request: Request,
    answer: oneshot::Receiver<A>,
    room: Pin<Box<OwnedNotified>>,
    late: Pin<Box<Sleep>>,
}

/// Why there is no answer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum CallError {
    /// There was no room until the deadline: surely not carried out.
    Busy,
    /// The driver had stopped before the request was queued: surely not carried out.
    Closed,
    /// The driver has stopped since.
    Gone,
    /// The write would grow a state that has reached this limit: surely not carried out.
    QuotaExceeded(u64),
}

impl<D: IntoRequest> Call<D> {
    /// Prepares a request.
    pub(crate) fn new(shared: &Arc<Shared>, payload: D) -> Self {
        Self {
            shared: Arc::clone(shared),
            timeout: shared.timeout,
            stage: Stage::New(payload),
        }
    }

    /// Sets how long the request may take; counts from the first poll.
    pub(crate) fn set_timeout(&mut self, timeout: Duration) {
        self.timeout = timeout;
    }

    /// Returns how long the request may take.
    pub(crate) fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Returns what is to be requested, if it has not been yet.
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

    /// Knocks; parks the request if there is no room.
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
