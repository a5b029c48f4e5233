//! A store is one of three members of a group. It subscribes to the numbers, has a worker factor
//! each, and writes the result to the group's map.
//!
//! Every store handles every number that is not in the map yet. That repeats work, but no store
//! has to detect the death of another and take over its numbers.

use std::time::Duration;

use futures::StreamExt;
use quorate::{
    Bootstrap, Changes, GroupKey, Map, Network, Read, Since,
    mesh::{Caller, Consumer, PeerFilter},
};

use super::{FACTOR, NETWORK, NUMBERS, SECRET};

type Results = Map<u32, Vec<u32>>;

pub(crate) async fn run(directory: Option<&str>) -> anyhow::Result<()> {
    let mut net = Network::builder(NETWORK);
    if let Some(directory) = directory {
        net = net.data_dir(directory);
    }
    let net = net.build().await?;
    let mesh = net.mesh(SECRET).tag("role", "store").join().await?;
    let group = net.group(GroupKey::named("results"));
    let group = group.bootstrap(Bootstrap::Expect(3)).open().await?;
    println!("waiting for the other stores");
    group.when().caught_up().await?;
    let results: Results = group.map("factors");
    let changes = results.changes(Since::Now);

    // A store that starts late also gets the numbers that the sources still have in their buffers.
    let numbers = mesh.consumer(NUMBERS).replay().open()?;
    let workers = PeerFilter::any().tag("role", "worker");
    let factor = mesh.caller(&FACTOR).require(workers);
    println!("ready: {} results", results.len(Read::Local).await?);
    tokio::join!(process(numbers, &factor, &results), print(changes));
    Ok(())
}

async fn process(mut numbers: Consumer<u32>, factor: &Caller<u32, Vec<u32>>, results: &Results) {
    while let Some(message) = numbers.recv().await {
        match message {
            Ok(message) => {
                // Fails while there is no worker or no quorum. Both steps are safe to repeat.
                while let Err(error) = store(message.value, factor, results).await {
                    println!("retrying {}: {error}", message.value);
                    tokio::time::sleep(Duration::from_millis(200)).await;
                }
            }
            Err(missed) => println!("{missed}"),
        }
    }
}

async fn store(
    number: u32,
    factor: &Caller<u32, Vec<u32>>,
    results: &Results,
) -> anyhow::Result<()> {
    if results.get(&number, Read::Local).await?.is_none() {
        let factors = factor.call(&number).await?;
        // Only the first store's write changes the map.
        results
            .compare_exchange(number, None, Some(factors))
            .await?;
    }
    Ok(())
}

/// Prints each result as it reaches this replica, whichever store wrote it.
async fn print(mut changes: Changes<u32, Vec<u32>>) {
    while let Some(change) = changes.next().await {
        match change {
            Ok(change) => println!("{} = {:?}", change.key, change.value.unwrap_or_default()),
            Err(gap) => println!("{gap}"),
        }
    }
}
