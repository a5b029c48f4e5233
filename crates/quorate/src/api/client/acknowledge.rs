//! Tells the group which results a client has received.
//!
//! The group keeps each result until then, and holds back further large results meanwhile. A write
//! names only the lowest open number, which frees nothing after a slow write or the last one.

use std::{
    mem,
    sync::{Arc, Weak},
};

use futures::FutureExt as _;
use quorate_core::Reply;
use quorate_state::unstable::guard::{ACKNOWLEDGING_VERSION, Acknowledgement, ClientCommand};
use tokio::{runtime::Handle, task::unconstrained, time::sleep};

use super::{Client, Number, Numbers, change_table, lock};
use crate::{
    limits::{ACKNOWLEDGE_BYTES, ACKNOWLEDGE_PAUSE},
    mailbox::group_shared::GroupShared,
};

/// The progress of a client's acknowledgements.
#[derive(Debug, Default)]
pub(super) struct Acknowledging {
    /// Whether the group has been told that this client acknowledges.
    pub(super) has_begun: bool,
    /// The bytes of results since the last acknowledgement, or `None` if no write has ended.
    pub(super) bytes: Option<usize>,
    /// Whether the task must send another acknowledgement.
    is_due: bool,
    /// Alive while the task runs. The task also ends with its runtime.
    task: Weak<()>,
}

/// Returns true if this peer knows that the group's machine takes acknowledgements.
pub(super) fn is_supported(group: &GroupShared) -> bool {
    group.safeguards().is_built_in && group.status.borrow().version >= ACKNOWLEDGING_VERSION
}

impl Client {
    /// Closes a number whose result had `bytes`.
    pub(super) fn close(&self, number: Number, bytes: usize) {
        drop(number);
        let mut numbers = lock(&self.numbers);
        let sum = numbers
            .acknowledging
            .bytes
            .unwrap_or(0)
            .saturating_add(bytes);
        numbers.acknowledging.bytes = Some(sum);
        drop(numbers);
        if sum >= ACKNOWLEDGE_BYTES {
            self.acknowledge();
        }
    }

    /// Acknowledges the closed numbers soon, unless the group knows them.
    pub(crate) fn acknowledge(&self) {
        let state = &mut lock(&self.numbers).acknowledging;
        state.is_due = state.has_begun && state.bytes.is_some();
        if state.is_due
            && state.task.strong_count() == 0
            && let Ok(runtime) = Handle::try_current()
        {
            let running = Arc::new(());
            state.task = Arc::downgrade(&running);
            let client = self.clone();
            runtime.spawn(async move {
                client.send_while_due().await;
                drop(running);
            });
        }
    }

    /// Makes the group keep the results of this client's later writes.
    pub(super) fn begin_acknowledging(&self, numbers: &mut Numbers) {
        let is_upgraded = || {
            self.group_shared
                .upgrade()
                .is_some_and(|group| is_supported(&group))
        };
        if numbers.acknowledging.has_begun || !is_upgraded() {
            return;
        }
        let Some(command) = self.acknowledgement(numbers) else {
            return;
        };
        // One poll queues the command before the next write.
        let mut call = change_table(&self.shared, self.group, command);
        if let Some(answer) = unconstrained(&mut call).now_or_never() {
            numbers.acknowledging.has_begun = matches!(answer, Ok(Reply::Expired));
            return;
        }
        numbers.acknowledging.has_begun = true;
        if let Ok(runtime) = Handle::try_current() {
            let numbers = Arc::clone(&self.numbers);
            runtime.spawn(async move {
                if !matches!(call.await, Ok(Reply::Expired)) {
                    // The next attempt of any write sends the command again.
                    lock(&numbers).acknowledging.has_begun = false;
                }
            });
        }
    }

    async fn send_while_due(&self) {
        while let Some(command) = self.take_due() {
            let answer = change_table(&self.shared, self.group, command).await;
            if !matches!(answer, Ok(Reply::Expired)) {
                // A write that is held back asks again.
                lock(&self.numbers).acknowledging.bytes.get_or_insert(0);
            }
            sleep(ACKNOWLEDGE_PAUSE).await;
        }
    }

    /// Returns the next acknowledgement, or else ends the task.
    fn take_due(&self) -> Option<ClientCommand> {
        let mut numbers = lock(&self.numbers);
        if !mem::take(&mut numbers.acknowledging.is_due) {
            numbers.acknowledging.task = Weak::new();
            return None;
        }
        numbers.acknowledging.bytes = None;
        self.acknowledgement(&numbers)
    }

    /// Returns `None` in another history, where the client's index may be another client's.
    fn acknowledgement(&self, numbers: &Numbers) -> Option<ClientCommand> {
        let genesis = self.group_shared.upgrade()?.status.borrow().genesis;
        // The table has no number beyond the window, so a long queue of writes need not be listed.
        let window_end = |lowest: &u64| lowest.saturating_add(quorate_state::limits::CLIENT_WINDOW);
        let last = numbers
            .open
            .first()
            .map_or(u64::MAX, window_end)
            .min(numbers.last);
        (genesis == Some(self.id.genesis)).then(|| {
            ClientCommand::Acknowledge(Acknowledgement {
                client: self.id.index,
                detail: self.detail,
                last,
                open: numbers.open.range(..=last).copied().collect(),
            })
        })
    }
}
