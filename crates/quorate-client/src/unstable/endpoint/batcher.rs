//! Decides which concurrent attempts on one endpoint share a request.
//!
//! An attempt is sent at once while fewer than [`BATCH_SLOTS`] requests are open. Otherwise it
//! joins a batch, which leaves when one of them ends. A request stops counting after
//! [`BATCH_WAIT`], so neither a hung request nor a long round trip delays others for longer. Only a
//! full [`Window`] does.
//!
//! This happens below the retries: each attempt gets its own result, as if it had been sent alone.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use futures::FutureExt as _;
use hyper::{Method, header::RETRY_AFTER};
use quorate_api::{
    batch,
    failure::{Code, Failure},
    limits::{BATCH_BODY, BATCH_OPERATIONS},
};
use quorate_env::unstable::Locked as _;
use tokio::{
    runtime::{self, Handle},
    sync::{Notify, mpsc, oneshot},
    task::yield_now,
    time::{Instant, timeout_at},
};

use crate::{
    limits::{BATCH_PAUSE, BATCH_SLOTS, BATCH_WAIT},
    unstable::{answer::Answer, call::ApiRequest},
};

use super::{
    CallError, Endpoint, Pool,
    batch::{Batch, Operation, Outcome},
    window::Window,
};

/// Reads have their own queue, so that they do not wait for the fsync of a write.
#[derive(Debug, Default)]
pub(super) struct Batcher {
    reads: Arc<Queue>,
    writes: Arc<Queue>,
}

#[derive(Debug, Default)]
struct Queue {
    state: Mutex<State>,
    /// Notified when a request ends or a batch is full.
    changed: Notify,
}

#[derive(Debug, Default)]
struct State {
    /// The number of each open request, and when it stops counting. The oldest is first.
    open: Vec<(u64, Instant)>,
    last_number: u64,
    class: Option<(Class, Arc<Window>)>,
    /// The batch that attempts join, and its size in bytes.
    next: Option<(mpsc::Sender<Operation>, usize)>,
    /// Attempts are sent alone until this time, because a batch was not served.
    paused_until: Option<Instant>,
    served_at: Option<Instant>,
}

/// What the attempts of one batch have in common.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Class {
    /// A runtime can stop at any time, so an attempt must not wait for the task of another.
    runtime: runtime::Id,
    timeout: Duration,
    silence: Duration,
}

/// Counts a request as open until it is dropped.
struct Slot {
    queue: Arc<Queue>,
    number: u64,
}

enum Admission {
    Alone(Option<Slot>),
    Queued(oneshot::Receiver<Outcome>),
}

/// Makes one attempt, alone or in a batch.
///
/// Cancel-safe: an attempt that is dropped before its batch leaves is never sent.
pub(super) async fn send(
    pool: &Arc<Pool>,
    endpoint: &Endpoint,
    call: &ApiRequest,
) -> Result<Answer, CallError> {
    let queue = match call.method {
        Method::GET => &pool.batcher.reads,
        _ => &pool.batcher.writes,
    };
    let _slot = match queue.admit(pool, endpoint, call) {
        Admission::Alone(slot) => slot,
        Admission::Queued(outcome) => match outcome.await {
            Ok(Outcome::Ended(result)) => return result,
            Ok(Outcome::SendAlone) => Some(queue.occupy(&mut queue.state.locked())),
            Err(_) => {
                let message = format!("the request to {endpoint} has ended with its runtime");
                let failure = Failure::new(Code::Failed, message, "check the result, and retry");
                return Err(CallError::NoAnswer(failure));
            }
        },
    };
    pool.send(endpoint, call, None).boxed().await
}

impl State {
    /// Returns `None` while the queue serves another class.
    fn window_of(&mut self, class: Class) -> Option<Arc<Window>> {
        match &self.class {
            Some((current, window)) if *current == class => Some(Arc::clone(window)),
            _ if self.open.is_empty() => {
                let window = Arc::new(Window::new(class.timeout));
                self.class = Some((class, Arc::clone(&window)));
                self.next = None;
                Some(window)
            }
            _ => None,
        }
    }

    /// Returns when the oldest request stops counting, or `None` if a slot is free.
    fn busy_until(&mut self, now: Instant) -> Option<Instant> {
        self.open.retain(|(_, until)| *until > now);
        (self.open.len() >= BATCH_SLOTS).then(|| self.open[0].1)
    }
}

impl Queue {
    fn admit(
        self: &Arc<Self>,
        pool: &Arc<Pool>,
        endpoint: &Endpoint,
        call: &ApiRequest,
    ) -> Admission {
        if call.is_large() || !batch::accepts(&call.path) {
            return Admission::Alone(None);
        }
        let class = Class {
            runtime: Handle::current().id(),
            timeout: call.timeout,
            silence: call.silence,
        };
        let now = Instant::now();
        let mut state = self.state.locked();
        let is_busy = state.busy_until(now).is_some();
        let Some(window) = state.window_of(class) else {
            return Admission::Alone(None);
        };
        if state.paused_until.is_some_and(|until| now < until) {
            return Admission::Alone(None);
        }
        state.next.take_if(|(sender, _)| sender.is_closed());
        if !is_busy && state.next.is_none() && !window.is_full() {
            return Admission::Alone(Some(self.occupy(&mut state)));
        }
        let (operation, outcome) = Operation::new(call);
        let size = operation.size();
        if let Some((sender, bytes)) = &mut state.next
            && *bytes + size <= BATCH_BODY
            && let Ok(place) = sender.try_reserve()
        {
            *bytes += size;
            place.send(operation);
            return Admission::Queued(outcome);
        }
        let (sender, receiver) = mpsc::channel(BATCH_OPERATIONS.min(window.size() / 2));
        assert!(sender.try_send(operation).is_ok(), "a new channel has room");
        // This closes the channel of a full batch, which then waits for no slot.
        state.next = Some((sender, size));
        drop(state);
        self.changed.notify_waiters();
        let sending =
            Arc::clone(self).dispatch(Arc::clone(pool), endpoint.clone(), class, window, receiver);
        tokio::spawn(sending);
        Admission::Queued(outcome)
    }

    fn occupy(self: &Arc<Self>, state: &mut State) -> Slot {
        state.last_number += 1;
        let number = state.last_number;
        state.open.push((number, Instant::now() + BATCH_WAIT));
        let queue = Arc::clone(self);
        Slot { queue, number }
    }

    /// Waits for a slot, and sends the operations that have joined by then.
    async fn dispatch(
        self: Arc<Self>,
        pool: Arc<Pool>,
        endpoint: Endpoint,
        class: Class,
        window: Arc<Window>,
        mut joined: mpsc::Receiver<Operation>,
    ) {
        loop {
            let changed = self.changed.notified();
            let busy_until = self.state.locked().busy_until(Instant::now());
            match busy_until {
                Some(until) if !joined.is_closed() => drop(timeout_at(until, changed).await),
                _ => break,
            }
        }
        // Tasks that are ready to run can still join.
        yield_now().await;
        let mut close = || {
            // Under the lock, no operation is half-way into the channel.
            let _state = self.state.locked();
            joined.close();
            joined.len()
        };
        // The calls are then too late for a retry, but still have the time for one attempt.
        let patience = class.silence.saturating_add(class.timeout / 2);
        let Some(permit) = window.acquire(patience, &mut close).await else {
            close();
            let message = format!("{endpoint} has not served this client's earlier calls in time");
            let failure = Failure::new(
                Code::Timeout,
                message,
                "start fewer calls; nothing was changed",
            );
            while let Ok(operation) = joined.try_recv() {
                operation.refuse(failure.clone());
            }
            return;
        };
        let _slot = self.occupy(&mut self.state.locked());
        let operations = std::iter::from_fn(|| joined.try_recv().ok());
        let Some((mut batch, call)) = Batch::new(operations, class.timeout, class.silence) else {
            return;
        };
        let ended = Box::pin(pool.send(&endpoint, &call, Some(&mut batch))).await;
        if batch.is_served() {
            permit.served();
        } else if ended.is_err() {
            permit.lost();
        }
        self.finish(batch, ended);
        // With a free slot, the first caller to continue would send its next attempt alone.
        yield_now().await;
    }

    fn finish(&self, batch: Batch, ended: Result<Answer, CallError>) {
        let (mut state, now) = (self.state.locked(), Instant::now());
        let has_worked = state.served_at.is_some_and(|at| now < at + BATCH_PAUSE);
        match ended {
            _ if batch.is_served() => state.served_at = Some(now),
            // Single requests would only add to the load of a busy or slow peer.
            Ok(answer) if is_busy(&answer) => batch.answer_all(&answer),
            Err(_) if has_worked && !batch.has_refusal() => batch.fail(ended),
            _ => {
                // The peer may run an older release, or a proxy may block the route in any way.
                // Further large values would each take two requests.
                state.paused_until = Some(now + BATCH_PAUSE);
                batch.fail(ended);
            }
        }
    }
}

fn is_busy(answer: &Answer) -> bool {
    let has_pause = answer.headers.contains_key(RETRY_AFTER);
    match answer.status.as_u16() {
        429 => has_pause,
        503 => has_pause || answer.is_declined(),
        _ => false,
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut state = self.queue.state.locked();
        state.open.retain(|(number, _)| *number != self.number);
        drop(state);
        self.queue.changed.notify_waiters();
    }
}
