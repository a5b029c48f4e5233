//! The fixed bank: a transfer reads the second account after it has written the first.

use quorate_state::{ApplyContext, ItemError, StateMachine, View};

use super::bank::{BALANCES, Bank, Refusal, Transfer, balance};

/// Accounts whose total must stay constant.
pub(crate) struct Fixed;

impl StateMachine for Fixed {
    type Command = Transfer;
    type Outcome = Result<u64, Refusal>;
    type Query = u64;
    type Answer = Result<u64, ItemError>;

    fn name(&self) -> &str {
        Bank.name()
    }

    fn apply(&self, cx: &mut ApplyContext<'_>, command: Transfer) -> Result<u64, Refusal> {
        let Transfer { from, to, amount } = command;
        let had = balance(cx.view(), from)?;
        let left = had.checked_sub(amount).ok_or(Refusal::Balance(had))?;
        cx.transaction(|cx| {
            BALANCES.try_insert(cx, &from, &left)?;
            let has = balance(cx.view(), to)?;
            BALANCES.try_insert(cx, &to, &(has + amount))
        })?;
        Ok(left)
    }

    fn query(&self, state: View<'_>, account: u64) -> Self::Answer {
        balance(state, account)
    }
}
