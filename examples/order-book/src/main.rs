//! An order book on three peers in one process, which survives the loss of its leader.

#![forbid(unsafe_code)]
#![allow(clippy::print_stdout)] // The example prints to the terminal.

mod book;

use quorate::testing::Cluster;

use self::book::{Book, Order, Side};

/// The orders: trader, side, quantity and price.
const ORDERS: [(&str, Side, u16, u32); 6] = [
    ("ada", Side::Sell, 10, 101),
    ("grace", Side::Sell, 5, 100),
    ("alan", Side::Buy, 8, 101),
    ("grace", Side::Buy, 4, 99),
    ("ada", Side::Sell, 1, 98),
    ("alan", Side::Buy, 2, 102),
];

/// The number of orders before the leader is killed.
const BEFORE_KILL: u64 = 3;

#[tokio::main]
pub(crate) async fn main() -> anyhow::Result<()> {
    // A real deployment starts one `Network` per process. The book's code is the same.
    let mut cluster = Cluster::local(3).await?;
    for (id, (trader, side, quantity, price)) in (0..).zip(ORDERS) {
        if id == BEFORE_KILL {
            let (leader, _) = cluster.leader().await?;
            cluster.kill(leader);
            println!("the leader is killed");
        }
        let order = Order {
            id,
            trader: trader.to_owned(),
            side,
            quantity,
            price,
        };
        println!("{}", describe(&order));
        // Each order goes to the next running peer.
        let running = cluster.living();
        let peer = cluster.peer(running[id as usize % running.len()]);
        for trade in Book::new(&peer.group).place(&order).await? {
            println!(
                "  trades {} at {} with {}",
                trade.quantity, trade.price, trade.with
            );
        }
    }

    let book = Book::new(&cluster.peer(cluster.living()[0]).group);
    let statement = book.statement().await?;
    for order in statement.asks.iter().chain(&statement.bids) {
        println!("open: {}", describe(order));
    }
    for (trader, account) in &statement.accounts {
        println!(
            "{trader}: {:+} shares, {:+} cash",
            account.shares, account.cash
        );
    }
    cluster.close().await;
    Ok(())
}

fn describe(order: &Order) -> String {
    let verb = match order.side {
        Side::Buy => "bids for",
        Side::Sell => "offers",
    };
    format!(
        "{} {verb} {} at {}",
        order.trader, order.quantity, order.price
    )
}
