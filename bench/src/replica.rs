//! What the newest machine version costs one replica, without a log or a network.
//!
//! The replica computes outcomes and collects changes, as a leader does. The workload is
//! "overwrite" of the example `apply_costs`.

use std::{sync::Arc, time::Instant};

use anyhow::ensure;
use quorate_core::{Body, Cursor, Entry, GenesisId, StateOp, Term};
use quorate_state::{
    Collections, Machine as _, Replica,
    collections::{Command, MapOp, Op, Raw},
};

use crate::cluster::ENTRY;

const ROUNDS: usize = 7;
const KEYS: u64 = 200_000;
const BATCH: u64 = 64;
const TERM: Term = Term(1);

/// Measures the rate of overwrites under the newest machine version, relative to version 1.
///
/// The rounds alternate between the versions, and the best round of each counts.
pub(crate) fn overwrite_ratio() -> anyhow::Result<f64> {
    let mut replicas = [1, *Collections.versions().end()].map(loaded);
    for replica in &mut replicas {
        ensure!(
            replica.tree().len() >= KEYS,
            "the replica did not store the keys"
        );
    }
    let mut best = [f64::MAX; 2];
    for _ in 0..ROUNDS {
        for (replica, best) in replicas.iter_mut().zip(&mut best) {
            *best = best.min(write_all(replica));
        }
    }
    Ok(best[0] / best[1])
}

fn loaded(version: u32) -> Replica {
    let mut replica = Replica::new(Arc::new(Collections));
    replica.watch(true);
    let genesis = GenesisId([1; 16]);
    replica.execute(StateOp::Begin { genesis });
    apply(&mut replica, [Body::Upgrade { version }].into_iter());
    write_all(&mut replica);
    replica
}

/// Writes every key in ascending order. Returns the seconds that the replica took.
fn write_all(replica: &mut Replica) -> f64 {
    let firsts = (0..KEYS).step_by(BATCH as usize);
    firsts
        .map(|first| apply(replica, (first..first + BATCH).map(insert)))
        .sum()
}

fn insert(key: u64) -> Body {
    let key = key.to_be_bytes();
    let (key, value) = (Raw(&key), Raw(&[7; ENTRY]));
    let op = MapOp::Insert { key, value };
    Body::Command(Command::One(Op::Map { name: "map", op }).encode())
}

/// Applies one batch. Returns the seconds that the replica took.
fn apply(replica: &mut Replica, bodies: impl Iterator<Item = Body>) -> f64 {
    let entries = Vec::from_iter(bodies.map(|body| Entry { term: TERM, body }));
    let op = StateOp::Apply {
        first: Cursor::new(TERM, replica.applied().index.next()),
        entries: entries.into(),
        outcomes: true,
    };
    let began = Instant::now();
    replica.execute(op);
    replica.take_packed_changes();
    began.elapsed().as_secs_f64()
}
