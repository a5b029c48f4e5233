//! Decides which concurrent attempts on one endpoint share a request.
//!
//! An attempt is sent at once while fewer than [`BATCH_SLOTS`] requests are open. Otherwise it
//! joins a batch, which leaves when one of them ends. A request stops counting after
//! [`BATCH_WAIT`], so neither a hung request nor a long round trip delays others for longer.
//!
//! This happens below the retries: each attempt gets its own result, as if it had been sent alone.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use futures::FutureExt as _;
use hyper::Method;
use quorate_api::{
    batch,
    failure::{Code, Failure},
    limits::{BATCH_BODY, BATCH_OPERATIONS},
};
use tokio::{
    runtime::{self, Handle},
    sync::{Notify, mpsc, oneshot},
    task::yield_now,
    time::{Instant, timeout_at},
};

use crate::{
    limits::{BATCH_PAUSE, BATCH_SLOTS, BATCH_WAIT},
    unstable::{answer::Answer, call::ApiRequest, session::locked},
};

use super::{
    CallError, Endpoint, Pool,
    batch::{Batch, Operation, Outcome},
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
    class: Option<Class>,
    /// The batch that attempts join, and its size in bytes.
    next: Option<(mpsc::Sender<Operation>, usize)>,
    /// Attempts are sent alone until this time, because a batch was not served.
    paused_until: Option<Instant>,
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
            Ok(Outcome::SendAlone) => Some(queue.occupy(&mut locked(&queue.state))),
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
        let mut state = locked(&self.state);
        let is_busy = state.busy_until(now).is_some();
        if state.class != Some(class) && state.open.is_empty() {
            state.class = Some(class);
            state.next = None;
        }
        if state.class != Some(class) || state.paused_until.is_some_and(|until| now < until) {
            return Admission::Alone(None);
        }
        state.next.take_if(|(sender, _)| sender.is_closed());
        if !is_busy && state.next.is_none() {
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
        let (sender, receiver) = mpsc::channel(BATCH_OPERATIONS);
        assert!(sender.try_send(operation).is_ok(), "a new channel has room");
        // This closes the channel of a full batch, which then leaves at once.
        state.next = Some((sender, size));
        drop(state);
        self.changed.notify_waiters();
        let sending =
            Arc::clone(self).dispatch(Arc::clone(pool), endpoint.clone(), class, receiver);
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
        mut joined: mpsc::Receiver<Operation>,
    ) {
        loop {
            let changed = self.changed.notified();
            let busy_until = locked(&self.state).busy_until(Instant::now());
            match busy_until {
                Some(until) if !joined.is_closed() => drop(timeout_at(until, changed).await),
                _ => break,
            }
        }
        // Tasks that are ready to run can still join.
        yield_now().await;
        let _slot = {
            // Under the lock, no operation is half-way into the channel.
            let mut state = locked(&self.state);
            joined.close();
            self.occupy(&mut state)
        };
        let operations = std::iter::from_fn(|| joined.try_recv().ok());
        let Some((mut batch, call)) = Batch::new(operations, class.timeout, class.silence) else {
            return;
        };
        let ended = Box::pin(pool.send(&endpoint, &call, Some(&mut batch))).await;
        if !batch.is_served() {
            // The peer may run an older release, or a proxy may block the route in any way.
            // Further large values would each take two requests.
            locked(&self.state).paused_until = Some(Instant::now() + BATCH_PAUSE);
            batch.fail(ended);
        }
        // With a free slot, the first caller to continue would send its next attempt alone.
        yield_now().await;
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut state = locked(&self.queue.state);
        state.open.retain(|(number, _)| *number != self.number);
        drop(state);
        self.queue.changed.notify_waiters();
    }
}
