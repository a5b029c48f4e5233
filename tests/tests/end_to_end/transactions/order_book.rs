//! An order book: two priority queues of open orders, a map of accounts and a map of receipts.
//!
//! One transaction matches an order, moves money and shares, and stores the receipt. So every peer
//! sees either all of a trade or none of it, and two buyers never get the same shares.

use futures::future::join_all;
use quorate::{Attempt, prelude::*, testing::Cluster};
use serde::{Deserialize, Serialize};

/// Open orders by id. The priority is the price, and equal prices keep their order of arrival.
type Orders = PriorityQueue<u64, u32, Order>;

const BIDS: Named<Orders> = Named::new("bids");
const ASKS: Named<Orders> = Named::new("asks");
const ACCOUNTS: Named<Map<String, Account>> = Named::new("accounts");
const RECEIPTS: Named<Map<u64, Vec<Trade>>> = Named::new("receipts");

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
enum Side {
    Buy,
    Sell,
}

/// A limit order. The trader chooses a unique id.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Order {
    id: u64,
    trader: String,
    side: Side,
    quantity: u16,
    price: u32,
}

/// The part of an order that one open order has filled, at the open order's price.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct Trade {
    with: String,
    quantity: u16,
    price: u32,
}

/// A trader's net position, which starts at zero.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
struct Account {
    cash: i64,
    shares: i64,
}

/// The whole book at one cursor, with the best prices first.
#[derive(Debug)]
struct Statement {
    accounts: Vec<(String, Account)>,
    bids: Vec<Order>,
    asks: Vec<Order>,
}

/// One peer's handle to the book.
#[derive(Clone, Debug)]
struct Book {
    group: Group,
    bids: Orders,
    asks: Orders,
    accounts: Map<String, Account>,
    receipts: Map<u64, Vec<Trade>>,
}

impl Book {
    fn new(group: &Group) -> Self {
        Self {
            group: group.clone(),
            bids: group.collection(BIDS),
            asks: group.collection(ASKS),
            accounts: group.collection(ACCOUNTS),
            receipts: group.collection(RECEIPTS),
        }
    }

    /// Places an order and returns its trades. Placing it again, through any peer, returns the same
    /// trades and changes nothing.
    async fn place(&self, order: &Order) -> Result<Vec<Trade>, TransactError> {
        loop {
            // The closure runs again if another peer changes what it has read.
            match self.group.transact(|tx| self.execute(tx, order)).await {
                Ok(done) => return Ok(done.outcome),
                // The group is electing a leader. The receipt makes a retry safe.
                Err(
                    TransactError::Write(WriteError::Unknown | WriteError::Unavailable { .. })
                    | TransactError::Read(ReadError::Unavailable),
                ) => {}
                Err(error) => return Err(error),
            }
        }
    }

    fn execute(&self, tx: &mut Attempt, order: &Order) -> Result<Vec<Trade>, TransactError> {
        if let Some(trades) = tx.view(&self.receipts)?.get(&order.id)? {
            return Ok(trades);
        }
        let (own, opposite) = match order.side {
            Side::Buy => (&self.bids, &self.asks),
            Side::Sell => (&self.asks, &self.bids),
        };
        let (mut rest, mut trades) = (order.clone(), Vec::new());
        while rest.quantity > 0 {
            let open = tx.view(opposite)?;
            let best = match order.side {
                Side::Buy => open.peek_min()?.filter(|ask| ask.priority <= order.price),
                Side::Sell => open.peek_max()?.filter(|bid| bid.priority >= order.price),
            };
            let Some(mut best) = best.map(|it| it.value) else {
                tx.write(own.insert(rest.id, rest.price, rest))?;
                break;
            };
            let trade = Trade {
                with: best.trader.clone(),
                quantity: rest.quantity.min(best.quantity),
                price: best.price,
            };
            for party in [&mut rest, &mut best] {
                party.quantity -= trade.quantity;
                self.settle(tx, party, &trade)?;
            }
            match best.quantity {
                0 => tx.write(opposite.remove(best.id))?,
                _ => tx.write(opposite.insert(best.id, best.price, best))?,
            };
            trades.push(trade);
        }
        tx.write(self.receipts.insert(order.id, trades.clone()))?;
        Ok(trades)
    }

    /// Books one side of a trade.
    fn settle(&self, tx: &mut Attempt, order: &Order, trade: &Trade) -> Result<(), TransactError> {
        let bought = i64::from(trade.quantity) * if order.side == Side::Buy { 1 } else { -1 };
        let mut account = tx
            .view(&self.accounts)?
            .get(&order.trader)?
            .unwrap_or_default();
        account.shares += bought;
        account.cash -= bought * i64::from(trade.price);
        tx.write(self.accounts.insert(order.trader.clone(), account))?;
        Ok(())
    }

    /// Reads the accounts and the open orders from one snapshot.
    async fn statement(&self) -> Result<Statement, ReadError> {
        let snapshot = self.group.snapshot(Read::Linearizable).await?;
        let (bids, asks) = (snapshot.view(&self.bids)?, snapshot.view(&self.asks)?);
        Ok(Statement {
            accounts: snapshot
                .view(&self.accounts)?
                .iter()
                .collect::<Result<_, _>>()?,
            bids: bids
                .iter_rev()
                .map(|it| Ok(it?.value))
                .collect::<Result<_, ReadError>>()?,
            asks: asks
                .iter()
                .map(|it| Ok(it?.value))
                .collect::<Result<_, ReadError>>()?,
        })
    }
}

const ORDERS: u64 = 30;

fn order(peer: usize, number: u64) -> Order {
    Order {
        id: peer as u64 * ORDERS + number,
        trader: format!("trader {peer}"),
        side: [Side::Buy, Side::Sell][(peer + number as usize) % 2],
        quantity: 1 + (number % 5) as u16,
        price: 98 + (number * 7 % 5) as u32,
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn concurrent_traders_lose_and_repeat_nothing_when_the_leader_is_killed() {
    let mut cluster = Cluster::local(3).await.unwrap();
    let books = Vec::from_iter((0..3).map(|peer| Book::new(&cluster.peer(peer).group)));
    let trade = async |first: usize| {
        let (mut peer, mut receipts) = (first, Vec::new());
        while receipts.len() < ORDERS as usize {
            let order = order(first, receipts.len() as u64);
            match books[peer].place(&order).await {
                Ok(trades) => receipts.push((order, trades)),
                Err(_) => peer = (peer + 1) % 3,
            }
        }
        receipts
    };
    let kill = async {
        books[0]
            .receipts
            .wait_until(|it| Ok(it.len() >= ORDERS))
            .await
            .unwrap();
        let (leader, _) = cluster.leader().await.unwrap();
        cluster.kill(leader);
        (leader + 1) % 3
    };
    let (receipts, survivor) = tokio::join!(join_all((0..3).map(trade)), kill);

    let (receipts, book) = (receipts.concat(), &books[survivor]);
    let (mut placed, mut traded) = (0, 0);
    for (order, trades) in &receipts {
        assert_eq!(book.place(order).await.unwrap(), *trades);
        placed += order.quantity;
        traded += trades.iter().map(|trade| trade.quantity).sum::<u16>();
    }
    let Statement {
        accounts,
        bids,
        asks,
    } = book.statement().await.unwrap();
    let open: u16 = bids.iter().chain(&asks).map(|order| order.quantity).sum();
    assert!(traded > 0);
    assert_eq!(placed, open + 2 * traded);
    let add = |sum: (i64, i64), (_, it): &(_, Account)| (sum.0 + it.cash, sum.1 + it.shares);
    assert_eq!(accounts.iter().fold((0, 0), add), (0, 0));
    assert!(
        bids.iter()
            .all(|bid| asks.iter().all(|ask| bid.price < ask.price))
    );
}
