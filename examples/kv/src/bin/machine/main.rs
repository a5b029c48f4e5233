//! A group that runs a custom state machine, a bank, instead of the built-in maps.

#![forbid(unsafe_code)]
#![allow(clippy::print_stdout)] // The example prints to the terminal.

mod bank;

use anyhow::Context as _;
use quorate::prelude::*;

use self::bank::{Bank, Command, Query};

#[tokio::main]
pub(crate) async fn main() -> anyhow::Result<()> {
    let net = Network::builder("kv").build().await?;
    // The group's handle takes its command, outcome, query and answer types from `Bank`.
    let bank = net.group(GroupKey::named("bank")).machine(Bank);
    let bank = bank.open().await?;
    bank.when().caught_up().await?;
    println!("ready: open OWNER AMOUNT, move FROM TO AMOUNT, balance OWNER, sum");
    for line in std::io::stdin().lines() {
        if let Err(error) = answer(&bank, &line?).await {
            println!("{error}");
        }
    }
    net.close().await;
    Ok(())
}

async fn answer(bank: &Group<Bank>, line: &str) -> anyhow::Result<()> {
    match line.split_whitespace().collect::<Vec<_>>()[..] {
        ["open", owner, amount] => {
            let command = Command::Open {
                owner: owner.to_owned(),
                amount: amount.parse()?,
            };
            // `execute` returns the outcome once the command is committed and applied.
            println!("{:?}", bank.execute(command).await?.outcome);
        }
        ["move", from, to, amount] => {
            let command = Command::Move {
                from: from.to_owned(),
                to: to.to_owned(),
                amount: amount.parse()?,
            };
            println!("{:?}", bank.execute(command).await?.outcome);
        }
        ["balance", owner] => {
            let query = Query::Balance(owner.to_owned());
            let balance = bank.query(query, Read::Linearizable).await??;
            println!("{owner} has {}", balance.context("no such account")?);
        }
        ["sum"] => {
            let sum = bank.query(Query::Sum, Read::Linearizable).await??;
            println!("the sum is {}", sum.context("the sum is too large")?);
        }
        _ => println!("open OWNER AMOUNT, move FROM TO AMOUNT, balance OWNER, sum"),
    }
    Ok(())
}
