//! The sequence numbers of one registration, and the acknowledgement of their results.
//!
//! The group keeps each result until the client has closed its number, and holds back further
//! large results meanwhile. A write names only the lowest open number, which frees nothing after a
//! slow write or the last one. A task therefore tells the group all numbers that are closed.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, Weak},
};

use hyper::Method;
use quorate_api::wire::AcknowledgementBody;
use quorate_env::unstable::Locked as _;
use tokio::time::sleep;

use super::CLIENTS;
use crate::{
    limits::{ACKNOWLEDGE_BYTES, ACKNOWLEDGE_PAUSE, KEY_WINDOW},
    unstable::{call::ApiRequest, session::Session},
};

/// The sequence numbers of one registration.
#[derive(Debug)]
pub struct Numbers {
    pub(super) client: String,
    session: Weak<Session>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    last: u64,
    /// The numbers of the writes in progress.
    open: BTreeSet<u64>,
    /// The bytes of responses since the last acknowledgement, or `None` if no write has ended.
    unacknowledged: Option<usize>,
    /// Whether the task must send another acknowledgement.
    is_due: bool,
    /// Alive while the task runs. The task also ends with its runtime.
    task: Weak<()>,
}

impl Numbers {
    pub(super) fn new(client: String, session: Weak<Session>) -> Arc<Self> {
        Arc::new(Self {
            client,
            session,
            state: Mutex::default(),
        })
    }

    /// Opens the next number, and returns it with the lowest open one. Returns `None` if the next
    /// number is outside the window.
    pub(super) fn open(&self) -> Option<(u64, u64)> {
        let mut state = self.state.locked();
        let sequence = state.last + 1;
        let lowest_open = state.open.first().copied().unwrap_or(sequence);
        if sequence - lowest_open >= KEY_WINDOW {
            return None;
        }
        state.last = sequence;
        state.open.insert(sequence);
        Some((sequence, lowest_open))
    }

    /// Closes a number whose response had `bytes`.
    pub(super) fn close(self: &Arc<Self>, sequence: u64, bytes: usize) {
        let mut state = self.state.locked();
        state.open.remove(&sequence);
        let sum = state.unacknowledged.unwrap_or(0) + bytes;
        state.unacknowledged = Some(sum);
        drop(state);
        // A write without a response may be dropped outside a runtime.
        if bytes > 0 && sum >= ACKNOWLEDGE_BYTES {
            self.acknowledge();
        }
    }

    /// Acknowledges the closed numbers soon, unless the group knows them.
    pub(crate) fn acknowledge(self: &Arc<Self>) {
        let mut state = self.state.locked();
        state.is_due = state.unacknowledged.is_some();
        if state.is_due && state.task.strong_count() == 0 {
            let running = Arc::new(());
            state.task = Arc::downgrade(&running);
            let numbers = Arc::clone(self);
            tokio::spawn(async move {
                Box::pin(numbers.send_while_due()).await;
                drop(running);
            });
        }
    }

    async fn send_while_due(&self) {
        while let Some(body) = self.take_due()
            && let Some(session) = self.session.upgrade()
        {
            let (path, timeout) = (
                format!("{CLIENTS}/{}", self.client),
                session.selector.timeout,
            );
            let call = ApiRequest::new(Method::POST, &path, timeout)
                .with_allowance()
                .with_json(&body);
            let sent = session.persist(&call, timeout.saturating_mul(3)).await;
            if !sent.is_ok_and(|(answer, _)| answer.status.is_success()) {
                // A write that is held back asks again.
                self.state.locked().unacknowledged.get_or_insert(0);
            }
            sleep(ACKNOWLEDGE_PAUSE).await;
        }
    }

    /// Returns the next acknowledgement, or else ends the task.
    fn take_due(&self) -> Option<AcknowledgementBody> {
        let mut state = self.state.locked();
        if !std::mem::take(&mut state.is_due) {
            state.task = Weak::new();
            return None;
        }
        state.unacknowledged = None;
        Some(AcknowledgementBody {
            last: state.last,
            open: Vec::from_iter(state.open.iter().copied()),
        })
    }
}
