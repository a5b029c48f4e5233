//! A bank as a state machine.
//!
//! Every peer applies the same commands in the same order, one at a time, so a balance check needs
//! no lock. In return, `apply` must depend only on the state and the command: no clock, no
//! randomness and no hash order.

use quorate::{ApplyContext, ItemError, StateMachine, Table, View};
use serde::{Deserialize, Serialize};

/// A bank whose transfers never create or destroy money.
pub(crate) struct Bank;

/// The balance of each owner. The table is part of the group's replicated state.
const BALANCES: Table<String, u64> = Table::new(1);

/// A write to the bank.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Command {
    /// Opens an account with an initial balance.
    Open { owner: String, amount: u64 },
    /// Transfers money if the balance is sufficient.
    Move {
        from: String,
        to: String,
        amount: u64,
    },
}

/// The new balance of the opened or debited account, or a refusal. Equal on every peer.
pub(crate) type Outcome = Result<u64, Refusal>;

/// The reason why a command changed nothing.
#[derive(Serialize, Deserialize, Debug, PartialEq)]
pub(crate) enum Refusal {
    /// The account already exists.
    Exists,
    /// The account does not exist.
    NoAccount(String),
    /// The balance, given here, is too low.
    Balance(u64),
    /// The receiving balance would overflow.
    Overflow,
    /// The owner's name is too long, or the stored account does not decode.
    Item(ItemError),
}

impl From<ItemError> for Refusal {
    fn from(error: ItemError) -> Self {
        Self::Item(error)
    }
}

/// A read of the bank.
pub(crate) enum Query {
    /// The balance of one owner.
    Balance(String),
    /// The sum of all balances.
    Sum,
}

impl StateMachine for Bank {
    type Command = Command;
    type Outcome = Outcome;
    type Query = Query;
    type Answer = Result<Option<u64>, ItemError>;

    /// Part of the group's identity: a machine with another name is in another group.
    fn name(&self) -> &str {
        "example.bank"
    }

    fn apply(&self, cx: &mut ApplyContext<'_>, command: Command) -> Outcome {
        match command {
            Command::Open { owner, amount } => {
                if BALANCES.try_get(cx.view(), &owner)?.is_some() {
                    return Err(Refusal::Exists);
                }
                BALANCES.try_insert(cx, &owner, &amount)?;
                Ok(amount)
            }
            // An error rolls back all changes of the transaction.
            Command::Move { from, to, amount } => cx.transaction(|cx| {
                let had = balance(cx, &from)?;
                let left = had.checked_sub(amount).ok_or(Refusal::Balance(had))?;
                BALANCES.try_insert(cx, &from, &left)?;
                let sum = balance(cx, &to)?.checked_add(amount);
                let sum = sum.ok_or(Refusal::Overflow)?;
                BALANCES.try_insert(cx, &to, &sum)?;
                Ok(left)
            }),
        }
    }

    fn query(&self, state: View<'_>, query: Query) -> Self::Answer {
        match query {
            Query::Balance(owner) => BALANCES.try_get(state, &owner),
            Query::Sum => BALANCES.try_iter(state).try_fold(Some(0_u64), |sum, row| {
                let (_, balance) = row?;
                Ok(sum.and_then(|sum| sum.checked_add(balance)))
            }),
        }
    }
}

fn balance(cx: &ApplyContext<'_>, owner: &str) -> Result<u64, Refusal> {
    BALANCES
        .try_get(cx.view(), owner)?
        .ok_or_else(|| Refusal::NoAccount(owner.to_owned()))
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;
    use quorate::prelude::*;

    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn nobody_spends_the_same_money_twice() {
        let net = Network::builder("test").without_rendezvous();
        let net = net.build().await.unwrap();
        let bank = net.group(GroupKey::named("bank")).machine(Bank);
        let bank = bank.bootstrap(Bootstrap::Alone).open().await.unwrap();
        for (owner, amount) in [("ada", 100), ("grace", 0), ("croesus", u64::MAX)] {
            let owner = owner.to_owned();
            let open = Command::Open { owner, amount };
            assert_eq!(bank.execute(open).await.unwrap().outcome, Ok(amount));
        }
        let to = |to: &str, amount| Command::Move {
            from: "ada".to_owned(),
            to: to.to_owned(),
            amount,
        };
        let moves = join_all((0..10).map(|_| bank.execute(to("grace", 30)))).await;
        let outcomes: Vec<Outcome> = moves.into_iter().map(|it| it.unwrap().outcome).collect();
        let left = [70, 40, 10].map(Ok);
        assert!(left.iter().all(|left| outcomes.contains(left)));
        let refused = |outcome: &&Outcome| **outcome == Err(Refusal::Balance(10));
        assert_eq!(outcomes.iter().filter(refused).count(), 7);
        // The overflow rolls back the debit from ada.
        let refused = bank.execute(to("croesus", 1)).await.unwrap();
        assert_eq!(refused.outcome, Err(Refusal::Overflow));
        for (owner, owns) in [("ada", 10), ("grace", 90)] {
            let query = Query::Balance(owner.to_owned());
            let answer = bank.query(query, Read::Linearizable).await.unwrap();
            assert_eq!(answer, Ok(Some(owns)));
        }
        net.close().await;
    }
}
