//! The fixed bank with a new bug: its receipt counter is outside the replicated state.

use std::sync::atomic::{AtomicU64, Ordering};

use quorate_state::{ApplyContext, ItemError, StateMachine, View};

use super::{
    bank::{Bank, Refusal, Transfer, balance},
    fixed::Fixed,
};

/// A bank that gives out receipts.
#[derive(Default)]
pub(crate) struct Numbered {
    receipts: AtomicU64,
}

impl StateMachine for Numbered {
    type Command = Transfer;
    /// The number of the receipt.
    type Outcome = Result<u64, Refusal>;
    type Query = u64;
    type Answer = Result<u64, ItemError>;

    fn name(&self) -> &str {
        Bank.name()
    }

    fn apply(&self, cx: &mut ApplyContext<'_>, command: Transfer) -> Result<u64, Refusal> {
        Fixed.apply(cx, command)?;
        Ok(self.receipts.fetch_add(1, Ordering::Relaxed))
    }

    fn query(&self, state: View<'_>, account: u64) -> Self::Answer {
        balance(state, account)
    }
}
