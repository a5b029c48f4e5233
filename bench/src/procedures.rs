//! Procedures beside etcd's read and transaction: transfers, and increments of one hot key.
//!
//! Both systems are three durable processes, and take turns. Transfers go to the leader, and the
//! callers of the hot key are spread over all peers. Any failed call fails the benchmark. Both
//! systems are called through their Rust clients, with one client per server.

use std::{
    hash::{BuildHasher as _, RandomState},
    net::SocketAddr,
    path::Path,
    time::{Duration, Instant},
};

use etcd_client::{Compare, CompareOp, Txn, TxnOp, TxnOpResponse};
use futures::future::try_join_all;
use quorate::{prelude::*, procedure::Procedure};

use crate::{
    etcd,
    http::{library_client, on_one_thread},
    sample::median,
    servers::{Servers, free_addresses},
};

pub(crate) const ARGUMENT: &str = "offer-at";

const ACCOUNTS: u64 = 10_000;
const CALLERS: usize = 64;
const ROUNDS: usize = 3;
/// Longer than a call's timeout, so that a starved caller shows.
const ROUND: Duration = Duration::from_secs(6);

const BALANCES: Named<Map<u64, i64>> = Named::new("balances");

/// Accounts, each with the amount to add.
type Changes = Vec<(u64, i64)>;

/// Runs one peer, on one thread as `quorate up` does with two cores.
#[tokio::main(flavor = "current_thread")]
pub(crate) async fn offer_here(address: SocketAddr, directory: &Path) -> anyhow::Result<()> {
    let net = Network::builder("bank").data_dir(directory).build().await?;
    let group = net.group(GroupKey::named("bank"));
    let group = group.bootstrap(Bootstrap::Expect(3)).ready().await?;
    group
        .procedures()
        .add(Procedure::new("add"), |tx, _, changes: Changes| {
            let balances = tx.collection(BALANCES);
            for (account, amount) in changes {
                let balance = tx.view(&balances)?.get(&account)?.unwrap_or(0);
                tx.write(balances.insert(account, balance + amount))?;
            }
            Ok(())
        });
    let http = quorate_http::Server::builder()
        .listen(address)
        .bind()
        .await?;
    let _server = http.serve(&net, &group);
    std::future::pending().await
}

/// Returns Quorate's rates of transfers and of increments, and then etcd's if it is installed.
pub(crate) async fn per_s() -> anyhow::Result<Vec<f64>> {
    on_one_thread(async {
        let mut ours = Servers::new(&std::env::current_exe()?)?;
        for address in free_addresses::<3>()? {
            let mut command = ours.command();
            command.arg(format!("--{ARGUMENT}={address}"));
            ours.add(address, command)?;
        }
        let theirs = etcd::is_installed().then(|| etcd::start(&[])).transpose()?;
        let mut rates = [const { Vec::new() }; 4];
        for _ in 0..ROUNDS {
            rates[0].push(round(false, &[ours.quorate_leader().await?], transfer).await?);
            rates[1].push(round(false, &ours.addresses(), increment).await?);
            if let Some((theirs, _)) = &theirs {
                rates[2].push(round(true, &[etcd::leader(theirs).await?], transfer).await?);
                rates[3].push(round(true, &theirs.addresses(), increment).await?);
            }
        }
        Ok(rates
            .into_iter()
            .filter(|rates| !rates.is_empty())
            .map(median)
            .collect())
    })
    .await
}

fn transfer() -> Changes {
    let random = RandomState::new().hash_one(());
    let from = random % ACCOUNTS;
    let to = (from + 1 + (random >> 32) % (ACCOUNTS - 1)) % ACCOUNTS;
    vec![(from, -1), (to, 1)]
}

fn increment() -> Changes {
    vec![(ACCOUNTS, 1)]
}

async fn round(
    is_etcd: bool,
    servers: &[SocketAddr],
    changes: fn() -> Changes,
) -> anyhow::Result<f64> {
    let mut callers = Vec::new();
    for address in servers {
        // One gRPC connection carries many calls, which is etcd's fastest way.
        let shared = if is_etcd {
            Caller::Etcd(Box::new(etcd::connect(*address).await?.kv_client()))
        } else {
            Caller::Quorate(library_client(*address)?)
        };
        for _ in 0..CALLERS.div_ceil(servers.len()).min(CALLERS - callers.len()) {
            callers.push(shared.clone());
        }
    }
    let began = Instant::now();
    let calling = callers.into_iter().map(|mut caller| async move {
        let mut calls = 0;
        while began.elapsed() < ROUND {
            caller.add(changes()).await?;
            calls += 1;
        }
        anyhow::Ok(calls)
    });
    let calls: u32 = try_join_all(calling).await?.into_iter().sum();
    Ok(f64::from(calls) / began.elapsed().as_secs_f64())
}

#[derive(Clone)]
enum Caller {
    Quorate(quorate_client::Client),
    Etcd(Box<etcd_client::KvClient>),
}

impl Caller {
    async fn add(&mut self, changes: Changes) -> anyhow::Result<()> {
        match self {
            Self::Quorate(client) => Ok(client.call_procedure("add", &changes).await?),
            Self::Etcd(client) => add_in_etcd(client, changes).await,
        }
    }
}

/// Reads all accounts in one request. A transaction that fails reads them again.
async fn add_in_etcd(client: &mut etcd_client::KvClient, changes: Changes) -> anyhow::Result<()> {
    let gets = Vec::from_iter(
        changes
            .iter()
            .map(|(account, _)| TxnOp::get(account.to_string(), None)),
    );
    let mut response = client.txn(Txn::new().and_then(gets.clone())).await?;
    loop {
        let (mut unchanged, mut puts) = (Vec::new(), Vec::new());
        for (found, (account, amount)) in response.op_responses().into_iter().zip(&changes) {
            let TxnOpResponse::Get(found) = found else {
                anyhow::bail!("etcd has answered a read with another result");
            };
            let (revision, balance) = match found.kvs().first() {
                Some(item) => (item.mod_revision(), item.value_str()?.parse::<i64>()?),
                None => (0, 0),
            };
            unchanged.push(Compare::mod_revision(
                account.to_string(),
                CompareOp::Equal,
                revision,
            ));
            puts.push(TxnOp::put(
                account.to_string(),
                (balance + amount).to_string(),
                None,
            ));
        }
        response = client
            .txn(
                Txn::new()
                    .when(unchanged)
                    .and_then(puts)
                    .or_else(gets.clone()),
            )
            .await?;
        if response.succeeded() {
            return Ok(());
        }
    }
}
