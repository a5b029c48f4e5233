//! One `POST /v1/batch`: builds the request, and gives each attempt its part of the response.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http_body_util::BodyExt as _;
use hyper::{
    Method, Response, StatusCode,
    body::Incoming,
    header::{CONTENT_TYPE, HeaderValue},
};
use quorate_api::{
    batch::{self, Message},
    failure::Failure,
    limits::TRICKLE_RATE,
};
use tokio::{
    sync::oneshot,
    time::{Instant, timeout_at},
};

use crate::{
    limits::ANSWER,
    unstable::{
        answer::{Answer, foreign},
        call::ApiRequest,
        progress::Progress,
    },
};

use super::{CallError, Endpoint};

/// Room for the usual headers of an operation.
const HEADER_BYTES: usize = 256;

/// An attempt that waits for its batch to leave.
pub(super) struct Operation {
    message: Vec<u8>,
    progress: Progress,
    caller: oneshot::Sender<Outcome>,
}

pub(super) enum Outcome {
    Ended(Result<Answer, CallError>),
    /// Nothing was changed, and the attempt needs a request of its own.
    SendAlone,
}

/// The attempts of a batch that has left.
pub(super) struct Batch {
    /// The callers that have no outcome yet, by the index of their operation.
    callers: Vec<Option<oneshot::Sender<Outcome>>>,
    silence: Duration,
    /// Whether the peer has asked for an operation to be sent alone.
    has_refusal: bool,
}

impl Operation {
    pub(super) fn new(call: &ApiRequest) -> (Self, oneshot::Receiver<Outcome>) {
        let mut message = Vec::with_capacity(call.size() + HEADER_BYTES);
        batch::write_head(
            &mut message,
            [call.method.as_str(), &call.path],
            &call.headers,
            call.body.len(),
        );
        message.extend_from_slice(&call.body);
        message.push(b'\n');
        let (caller, outcome) = oneshot::channel();
        let operation = Self {
            message,
            progress: call.progress.clone(),
            caller,
        };
        (operation, outcome)
    }

    pub(super) fn size(&self) -> usize {
        self.message.len()
    }

    pub(super) fn refuse(self, failure: Failure) {
        let result = Err(CallError::NotSent(failure));
        drop(self.caller.send(Outcome::Ended(result)));
    }
}

impl Batch {
    /// Returns the batch of the operations that were not cancelled, and its request. A lone
    /// operation is told to send itself instead.
    pub(super) fn new(
        operations: impl Iterator<Item = Operation>,
        timeout: Duration,
        silence: Duration,
    ) -> Option<(Self, ApiRequest)> {
        let mut operations =
            Vec::from_iter(operations.filter(|operation| !operation.caller.is_closed()));
        if operations.len() < 2 {
            drop(operations.pop()?.caller.send(Outcome::SendAlone));
            return None;
        }
        let mut body = Vec::with_capacity(operations.iter().map(Operation::size).sum());
        let mut callers = Vec::with_capacity(operations.len());
        let mut parts = Vec::with_capacity(operations.len());
        for operation in operations {
            body.extend_from_slice(&operation.message);
            callers.push(Some(operation.caller));
            parts.push(operation.progress);
        }
        // The upload gets no longer silence, so a hung peer is left as soon as without a batch.
        let mut call = ApiRequest {
            method: Method::POST,
            body: body.into(),
            progress: Progress::of_parts(parts),
            ..ApiRequest::get(batch::PATH, timeout)
        };
        let kind = HeaderValue::from_static(batch::MEDIA_TYPE);
        call.headers.insert(CONTENT_TYPE, kind);
        let batch = Self {
            callers,
            silence: silence.max(timeout),
            has_refusal: false,
        };
        Some((batch, call))
    }

    /// Passes each message of a successful response on as it arrives. Returns only the head.
    pub(super) async fn read(
        &mut self,
        endpoint: &Endpoint,
        response: Response<Incoming>,
        call: &ApiRequest,
    ) -> Result<Answer, CallError> {
        let invalid = |why: &str| CallError::NoAnswer(foreign(why));
        let (head, mut body) = response.into_parts();
        let mut input = BytesMut::new();
        let mut heard = Instant::now();
        let mut deadline = heard + call.timeout;
        while let Some(frame) = timeout_at(deadline, body.frame())
            .await
            .map_err(|_| endpoint.unanswered(call, deadline - heard))?
        {
            let frame = frame.map_err(|error| CallError::NoAnswer(endpoint.broken(&error)))?;
            let Some(data) = frame.data_ref() else {
                continue;
            };
            input.extend_from_slice(data);
            while let Some(message) = batch::take(&mut input).map_err(invalid)? {
                let delivered = self.deliver(message);
                delivered.ok_or_else(|| invalid("it answers no operation of the batch"))?;
            }
            if input.len() > ANSWER {
                return Err(invalid(&format!("it is longer than {ANSWER} bytes")));
            }
            heard = Instant::now();
            if input.is_empty() {
                // No transfer is under way, so the rest waits for the peer.
                deadline = heard + call.timeout;
            } else {
                let earned = Duration::from_secs(data.len() as u64) / TRICKLE_RATE;
                deadline = (deadline + earned).min(heard + self.silence);
                call.progress.record(deadline);
            }
        }
        Ok(Answer {
            status: head.status,
            headers: head.headers,
            body: Bytes::new(),
        })
    }

    fn deliver(&mut self, message: Message) -> Option<()> {
        let [index, status] = &message.start;
        let index: usize = str::from_utf8(index).ok()?.parse().ok()?;
        let outcome = match StatusCode::from_bytes(status).ok()? {
            batch::SEND_ALONE => {
                self.has_refusal = true;
                Outcome::SendAlone
            }
            status => Outcome::Ended(Ok(Answer {
                status,
                headers: message.headers,
                body: message.body,
            })),
        };
        drop(self.callers.get_mut(index)?.take()?.send(outcome));
        Some(())
    }

    /// Returns true if the peer has served every operation.
    pub(super) fn is_served(&self) -> bool {
        !self.has_refusal && self.callers.iter().all(Option::is_none)
    }

    /// Returns true if the peer has asked for an operation to be sent alone.
    pub(super) fn has_refusal(&self) -> bool {
        self.has_refusal
    }

    /// Gives each attempt the response to the whole batch.
    pub(super) fn answer_all(self, answer: &Answer) {
        for caller in self.callers.into_iter().flatten() {
            drop(caller.send(Outcome::Ended(Ok(answer.clone()))));
        }
    }

    /// Ends the attempts that the request has left without a response.
    pub(super) fn fail(self, ended: Result<Answer, CallError>) {
        let was_sent = !matches!(ended, Err(CallError::NotSent(_)));
        let failure = match ended {
            Ok(answer) if answer.status.is_client_error() || answer.is_declined() => None,
            // A proxy may answer with a server error after it has forwarded the request.
            Ok(Answer { status, .. }) => Some(foreign(&format!(
                "it has the status {status}, and lacks an operation of the batch"
            ))),
            Err(error) => Some(error.failure()),
        };
        for caller in self.callers.into_iter().flatten() {
            drop(caller.send(match failure.clone() {
                None => Outcome::SendAlone,
                Some(failure) if was_sent => Outcome::Ended(Err(CallError::NoAnswer(failure))),
                Some(failure) => Outcome::Ended(Err(CallError::NotSent(failure))),
            }));
        }
    }
}
