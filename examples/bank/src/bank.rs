//! A bank with a bug: a transfer reads both accounts, and then writes both.

use quorate_state::{ApplyContext, ItemError, StateMachine, Table, View};
use serde::{Deserialize, Serialize};

/// The number of accounts. They are numbered from 0.
pub(crate) const ACCOUNTS: u64 = 4;

/// The initial balance of each account.
pub(crate) const START: u64 = 100;

/// The balance of each account.
pub(crate) const BALANCES: Table<u64, u64> = Table::new(1);

/// Moves money from one account to another.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Transfer {
    pub(crate) from: u64,
    pub(crate) to: u64,
    pub(crate) amount: u64,
}

/// The reason why a transfer was refused.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Refusal {
    /// The paying account has only this balance.
    Balance(u64),
    /// An account cannot be read or stored.
    Item(ItemError),
}

impl From<ItemError> for Refusal {
    fn from(error: ItemError) -> Self {
        Self::Item(error)
    }
}

/// Returns the balance of an account.
pub(crate) fn balance(state: View<'_>, account: u64) -> Result<u64, ItemError> {
    Ok(BALANCES.try_get(state, &account)?.unwrap_or(START))
}

/// Accounts whose total must stay constant.
pub(crate) struct Bank;

impl StateMachine for Bank {
    type Command = Transfer;
    /// The remaining balance of the paying account.
    type Outcome = Result<u64, Refusal>;
    type Query = u64;
    type Answer = Result<u64, ItemError>;

    fn name(&self) -> &str {
        "example.tested-bank"
    }

    fn apply(&self, cx: &mut ApplyContext<'_>, command: Transfer) -> Result<u64, Refusal> {
        let Transfer { from, to, amount } = command;
        let had = balance(cx.view(), from)?;
        let has = balance(cx.view(), to)?;
        let left = had.checked_sub(amount).ok_or(Refusal::Balance(had))?;
        cx.transaction(|cx| {
            BALANCES.try_insert(cx, &from, &left)?;
            BALANCES.try_insert(cx, &to, &(has + amount))
        })?;
        Ok(left)
    }

    fn query(&self, state: View<'_>, account: u64) -> Self::Answer {
        balance(state, account)
    }
}
