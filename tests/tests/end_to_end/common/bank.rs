//! A custom state machine with accounts, deposits and transfers.

use quorate::{
    ApplyContext, Bootstrap, Group, GroupBuilder, GroupKey, GroupProfile, ItemError, MemoryNetwork,
    Network, StateMachine, Table, View,
};
use serde::{Deserialize, Serialize};

pub(crate) struct Bank;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Order {
    Deposit {
        to: String,
        amount: u64,
    },
    Transfer {
        from: String,
        to: String,
        amount: u64,
    },
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Refused {
    Balance(u64),
    Overflow,
    Item(ItemError),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Ask {
    Balance(String),
    Total,
}

const BALANCES: Table<String, u64> = Table::new(1);

fn balance(state: View<'_>, of: &str) -> u64 {
    BALANCES.try_get(state, of).unwrap().unwrap_or(0)
}

fn deposit(cx: &mut ApplyContext<'_>, to: &str, amount: u64) -> Result<u64, Refused> {
    let sum = balance(cx.view(), to).checked_add(amount);
    let sum = sum.ok_or(Refused::Overflow)?;
    BALANCES.try_insert(cx, to, &sum).map_err(Refused::Item)?;
    Ok(sum)
}

impl StateMachine for Bank {
    type Command = Order;
    /// The new balance of the credited account.
    type Outcome = Result<u64, Refused>;
    type Query = Ask;
    type Answer = u64;

    fn name(&self) -> &str {
        "test.bank"
    }

    fn apply(&self, cx: &mut ApplyContext<'_>, order: Order) -> Result<u64, Refused> {
        match order {
            Order::Deposit { to, amount } => deposit(cx, &to, amount),
            Order::Transfer { from, to, amount } => cx.transaction(|cx| {
                let had = balance(cx.view(), &from);
                let left = had.checked_sub(amount).ok_or(Refused::Balance(had))?;
                BALANCES
                    .try_insert(cx, &from, &left)
                    .map_err(Refused::Item)?;
                deposit(cx, &to, amount)
            }),
        }
    }

    fn query(&self, state: View<'_>, ask: Ask) -> u64 {
        match ask {
            Ask::Balance(of) => balance(state, &of),
            Ask::Total => BALANCES.try_iter(state).map(|row| row.unwrap().1).sum(),
        }
    }
}

pub(crate) fn deposit_to(account: &str, amount: u64) -> Order {
    Order::Deposit {
        to: account.to_owned(),
        amount,
    }
}

/// Opens the bank on a network.
pub(crate) fn bank(net: &Network) -> GroupBuilder<Bank> {
    net.group(GroupKey::named("bank")).machine(Bank)
}

/// Starts a peer that runs the bank.
pub(crate) async fn bank_peer(
    memory: &MemoryNetwork,
    bootstrap: Bootstrap,
    profile: GroupProfile,
) -> (Network, Group<Bank>) {
    let net = Network::builder("test").in_process(memory);
    let net = net.build().await.unwrap();
    let group = bank(&net)
        .bootstrap(bootstrap)
        .profile(profile)
        .open()
        .await;
    (net, group.unwrap())
}

/// Starts `n` peers that bootstrap the bank together.
pub(crate) async fn bank_peers(memory: &MemoryNetwork, n: usize) -> Vec<(Network, Group<Bank>)> {
    let mut peers = Vec::new();
    for _ in 0..n {
        let profile = GroupProfile {
            reserve_entries: 64,
            ..GroupProfile::lan()
        };
        peers.push(bank_peer(memory, Bootstrap::Expect(n), profile).await);
    }
    for (_, group) in &peers {
        super::soon(group.when().leader_elected()).await.unwrap();
    }
    peers
}
