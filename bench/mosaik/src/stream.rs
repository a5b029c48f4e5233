//! The throughput of a stream of 100-byte items, from one producer to one consumer.

use std::time::Instant;

use anyhow::{Context as _, anyhow};
use mosaik::futures::SinkExt as _;

use crate::{peers::Peers, sample::median};

/// Items of one round, as in the example `stream_figures`.
const ITEMS: usize = 500_000;
const ROUNDS: usize = 5;

/// Measures items per second, from the first send until the consumer has decoded the last item.
pub(crate) async fn items_per_s() -> anyhow::Result<f64> {
    let mut peers = Peers::empty().await?;
    // A consumer does not slow the producer down, so only a queue for a whole round loses nothing.
    let builder = peers.connect().await?.streams().producer::<String>();
    let built = builder.with_buffer_size(ITEMS).build();
    let mut producer = built.map_err(|_| anyhow!("the producer exists already"))?;
    let mut consumer = peers.connect().await?.streams().consume::<String>();
    producer.when().online().await;
    consumer.when().online().await;

    let item = "x".repeat(100);
    let mut rates = Vec::new();
    // The first round lets the congestion window grow.
    for round in 0..=ROUNDS {
        let began = Instant::now();
        let reader = tokio::spawn(async move {
            for _ in 0..ITEMS {
                consumer.recv().await.context("the stream ended")?;
            }
            anyhow::Ok(consumer)
        });
        for _ in 0..ITEMS {
            let fed = producer.feed(item.clone()).await;
            fed.map_err(|_| anyhow!("the producer refused an item"))?;
        }
        consumer = reader.await??;
        if round > 0 {
            rates.push(ITEMS as f64 / began.elapsed().as_secs_f64());
        }
    }
    Ok(median(rates))
}
