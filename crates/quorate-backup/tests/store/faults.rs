//! A writer, two maintainers and a verifier at once, on a store with errors, lost replies and
//! delays. Time is virtual.

use std::{cell::Cell, time::Duration};

use quorate_backup::{
    Depth, Reader, Role, StoreConfig, StoreError, Target, Writer, testing::Faults,
};
use quorate_core::Index;

use crate::{maintenance::keep_last, model::*};

const LAST: u64 = 40;

fn connect(memory: &Memory, seed: u64, retries: usize) -> StoreConfig {
    let (store, config) = memory.faulty(seed);
    store.set(Faults {
        errors: 0.05,
        lost_replies: 0.1,
        latency: Duration::from_millis(1),
        jitter: Duration::from_millis(40),
        ..Faults::default()
    });
    config.retries(retries)
}

/// Runs one life of a writer that resumes from the store alone.
async fn write(config: &StoreConfig) -> Result<(), StoreError> {
    let writer = Writer::open(config, info(HISTORY), "a", TIMEOUT).await?;
    if writer.poll(Index(LAST)).await? != Role::Writer {
        return Err(StoreError::Fenced);
    }
    while let Some(stored) = writer.position().log.filter(|log| log.0 < LAST) {
        let due = stored.0 / 10 * 10;
        let (segment, state) = tokio::join!(
            append(&writer, stored.0 + 1..=stored.0 + 2),
            snapshot(&writer, due)
        );
        segment.and(state)?;
    }
    Ok(())
}

/// Restarts the writer after every error, and kills it at times that depend on the seed.
async fn keep_writing(memory: &Memory, seed: u64) {
    for life in 0.. {
        let config = connect(memory, seed * 1000 + life, 1);
        let lifetime = Duration::from_millis(500 + (seed + life) * 277 % 3000);
        match tokio::time::timeout(lifetime, write(&config)).await {
            Ok(Ok(())) => return,
            Ok(Err(error)) => assert!(!error.is_damage(), "seed {seed}: {error}"),
            Err(_killed) => assert!(life < 500, "seed {seed}: no progress"),
        }
    }
}

async fn keep_maintaining(config: StoreConfig, prunes: bool, done: &Cell<bool>) -> u64 {
    let mut successes = 0;
    let mut schedule = tokio::time::interval(Duration::from_secs(3));
    schedule.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Skip);
    while !done.get() || successes == 0 {
        schedule.tick().await;
        let attempt = async {
            let reader = Reader::open(&config).await?;
            match prunes {
                true => reader.prune(&keep_last(2), false).await.map(drop),
                false => reader.compact(false).await.map(drop),
            }
        };
        match attempt.await {
            Ok(()) => successes += 1,
            Err(error) => assert!(error.is_transient(), "{error}"),
        }
    }
    successes
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn verify_passes_at_any_moment_and_nothing_is_lost() {
    for seed in 0..20 {
        let (memory, done) = (Memory::new(), Cell::new(false));
        fill(&memory.config(), 10).await;
        let writing = async {
            keep_writing(&memory, seed).await;
            done.set(true);
        };
        let verifying = async {
            let config = connect(&memory, !seed, 20);
            while !done.get() {
                let reader = Reader::open(&config).await.unwrap();
                let report = reader.verify(Depth::Deep).await.unwrap();
                assert_eq!(report.problems, [], "seed {seed}");
            }
        };
        let pruning = keep_maintaining(connect(&memory, seed + 100, 3), true, &done);
        let compacting = keep_maintaining(connect(&memory, seed + 200, 3), false, &done);
        let all = async { tokio::join!(writing, verifying, pruning, compacting) };
        Box::pin(all).await;
        let reader = assert_all_points_restore(&memory.config()).await;
        assert_eq!(restore(&reader, Target::Latest).await.unwrap(), LAST);
        assert_eq!(reader.catalog().status().gaps, [], "seed {seed}");
    }
}

#[tokio::test]
async fn a_failure_repeats_no_segment_that_was_committed() {
    let memory = Memory::new();
    let (store, config) = memory.faulty(0);
    let writer = fill(&config, 30).await;
    for allowed in [0, 1] {
        store.set(Faults {
            put_limit: Some(store.counts().puts + allowed),
            ..Faults::default()
        });
        append(&writer, 31..=40).await.unwrap_err();
        assert_eq!(writer.position().log, Some(Index(30)));
    }
    store.set(Faults::default());
    assert_eq!(append(&writer, 6..=40).await.unwrap().objects, 1);
    assert_eq!(memory.names("segment/").await.len(), 4);
    assert_all_points_restore(&config).await;
}
