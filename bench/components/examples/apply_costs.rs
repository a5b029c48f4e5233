//! Measures what one replica needs to apply a command, without a log or a network.
//!
//! `just bench-component apply_costs [NAME]`
//!
//! The replica computes outcomes and collects changes, as a leader does. Each figure is from the
//! best round. The digest shows whether two builds have computed the same state.

#![allow(clippy::print_stdout, reason = "a benchmark prints its results")]

use std::{sync::Arc, time::Instant};

use quorate_bench_components::scatter;
use quorate_core::{
    Body, ClientSequence, Cursor, Entry, GenesisId, Index, SessionCommand, StateOp, Term, Wall,
};
use quorate_state::{
    ApplyContext, Collections, ItemError, Machine, Replica, StateMachine, Table, View,
    collections::{Command, MapOp, Op, Raw},
    typed::{Typed, encode_command},
};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const ROUNDS: u64 = 4;
const COMMANDS: u64 = 200_000;
const BATCH: u64 = 64;
const TERM: Term = Term(1);

/// Returns the body of the nth entry of a workload.
type Workload = fn(u64) -> Body;

/// Each workload with its name and its version of [`Collections`], or `None` for [`Sums`].
const WORKLOADS: [(&str, Option<u32>, Workload); 9] = [
    ("table update", None, |n| {
        Body::Command(encode_command(&(scatter(n) % 1_024)).expect("a number encodes"))
    }),
    ("v1 overwrite", Some(1), |n| insert(n % COMMANDS)),
    ("v2 overwrite", Some(2), |n| insert(n % COMMANDS)),
    ("v2 append", Some(2), insert),
    ("v2 random overwrite", Some(2), |n| {
        insert(scatter(n % COMMANDS))
    }),
    ("v2 random insert", Some(2), |n| insert(scatter(n))),
    ("v2 transaction of 10", Some(2), |n| {
        let keys = [0, 1, 2, 3, 4, 5, 6, 7, 8, 9].map(|at| ((n * 10 + at) % 1_000).to_be_bytes());
        Body::Command(Command::All(keys.iter().map(|key| op(key)).collect()).encode())
    }),
    ("idempotent, 1 open", Some(2), |n| idempotent(n, 1)),
    ("idempotent, 512 open", Some(2), |n| idempotent(n, 512)),
];

struct Sums;

impl StateMachine for Sums {
    type Command = u64;
    type Outcome = Result<u64, ItemError>;
    type Query = ();
    type Answer = ();

    fn name(&self) -> &str {
        "sums"
    }

    fn apply(&self, cx: &mut ApplyContext<'_>, key: u64) -> Self::Outcome {
        Table::<u64, u64>::new(1).try_update(cx, &key, |sum| sum.unwrap_or(0) + key)
    }

    fn query(&self, _: View<'_>, (): ()) {}
}

fn op(key: &[u8]) -> Op<'_> {
    let (key, value) = (Raw(key), Raw(&[7; 100]));
    let op = MapOp::Insert { key, value };
    Op::Map { name: "map", op }
}

fn insert(key: u64) -> Body {
    Body::Command(Command::One(op(&key.to_be_bytes())).encode())
}

/// Returns an overwrite by the client that the first entry has registered.
fn idempotent(sequence: u64, open: u64) -> Body {
    Body::Named(Box::new(SessionCommand {
        client: ClientSequence {
            client: Index(1),
            sequence,
            open: sequence.saturating_sub(open - 1),
        },
        at: Wall(sequence / 100),
        bytes: Command::One(op(&(sequence % COMMANDS).to_be_bytes())).encode(),
    }))
}

/// Applies one batch, and returns the seconds that it took.
fn apply(replica: &mut Replica, bodies: impl Iterator<Item = Body>) -> f64 {
    let entries = Vec::from_iter(bodies.map(|body| Entry { term: TERM, body }));
    let op = StateOp::Apply {
        first: Cursor::new(TERM, replica.applied().index.next()),
        entries: entries.into(),
        outcomes: true,
    };
    let start = Instant::now();
    replica.execute(op);
    replica.take_packed_changes();
    start.elapsed().as_secs_f64()
}

fn main() {
    let filter = std::env::args().nth(1).unwrap_or_default();
    println!("| Command | Nanoseconds | Digest |\n|---|--:|---|");
    for (name, version, workload) in WORKLOADS.into_iter().filter(|it| it.0.contains(&filter)) {
        let machine: Arc<dyn Machine> = match version {
            Some(_) => Arc::new(Collections),
            None => Arc::new(Typed(Arc::new(Sums))),
        };
        let mut replica = Replica::new(machine);
        replica.watch(true);
        let genesis = GenesisId([1; 16]);
        replica.execute(StateOp::Begin { genesis });
        let upgrade = version.map(|version| Body::Upgrade { version });
        let register = std::iter::once(Body::Register { at: Wall(0) });
        apply(&mut replica, register.chain(upgrade));
        let rounds = (0..ROUNDS).map(|round| {
            let firsts = (round * COMMANDS..(round + 1) * COMMANDS).step_by(BATCH as usize);
            let batches = firsts.map(|n| apply(&mut replica, (n..n + BATCH).map(workload)));
            batches.sum::<f64>()
        });
        let nanoseconds = rounds.fold(f64::MAX, f64::min) * 1e9 / COMMANDS as f64;
        let digest = replica.tree().digest();
        println!("| {name} | {nanoseconds:.0} | {digest} |");
    }
}
