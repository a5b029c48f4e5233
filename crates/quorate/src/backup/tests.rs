//! The backup under a seeded random test against a model of the acknowledged writes.
//!
//! Real peers with data directories run on in-process networks and tokio's paused clock. Each
//! machine has its own wall clock and its own faulty connection to one store. A seed picks the
//! steps; [`checks`] has the rules. Keys and the order of blocking jobs are not seeded, so a rare
//! failure may need several runs of its seed.
//!
//! `QUORATE_BACKUP_SEEDS=FIRST..END` selects other seeds than the default ones.

mod checks;
mod directed;
mod model;
mod operator;
mod simulated_time;
mod steps;
mod world;

use std::{
    ops::Range,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Mutex,
    thread,
};

use quorate_env::unstable::Locked as _;

use self::world::World;

const STEPS: usize = 30;

fn seeds() -> Range<u64> {
    let Ok(text) = std::env::var("QUORATE_BACKUP_SEEDS") else {
        return 0..12;
    };
    let (first, end) = text.split_once("..").expect("seeds are FIRST..END");
    first.parse().unwrap()..end.parse().unwrap()
}

/// Runs one seed, and returns its steps and its violation if it has one.
fn run(seed: u64) -> Result<(), String> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .unwrap();
    let mut world = runtime.block_on(async { World::new(seed) });
    let outcome = catch_unwind(AssertUnwindSafe(|| {
        runtime.block_on(Box::pin(async {
            let peers = world.pick(&[1, 3]);
            world.bootstrap(peers).await;
            for _ in 0..STEPS {
                world.step().await;
            }
            world.finish().await;
        }));
    }));
    outcome.map_err(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or(panic.downcast_ref::<&str>().copied());
        let steps = world.steps.join("\n");
        format!("seed {seed}:\n{steps}\nviolation: {}", text.unwrap_or("?"))
    })
}

#[test]
#[ignore = "slow"]
fn random_faults_and_mistakes_keep_the_promises_of_a_backup() {
    let (seeds, failures) = (Mutex::new(seeds()), Mutex::new(Vec::new()));
    let next = || seeds.locked().next();
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| {
                while let Some(seed) = next() {
                    if let Err(failure) = run(seed) {
                        failures.lock().unwrap().push(failure);
                    }
                }
            });
        }
    });
    let failures = failures.into_inner().unwrap();
    let (count, text) = (failures.len(), failures.join("\n\n"));
    assert!(count == 0, "{text}\n\n{count} seeds failed");
}
