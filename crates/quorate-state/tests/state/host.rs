//! The state host: its effects, the order of its replies, and the reads that it refuses.

use std::{iter, sync::Arc};

use quorate_core::{
    Body, Configuration, Cursor, Entry, FetchId, GenesisId, GroupEvent, Incarnation, Index, Member,
    Part, PeerId, Reply, SessionId, StateDone, StateOp, Term, Verdict,
};
use quorate_state::{
    BlockingJob, Collections, HostEffect, Replica, StateHost,
    collections::{Command, MapOp, Op, Raw},
};

use crate::common;

const GENESIS: GenesisId = GenesisId([5; 16]);
const BEGIN: StateOp = StateOp::Begin { genesis: GENESIS };
const ANCHOR: Cursor = Cursor::new(Term(1), Index(1));

fn replica() -> Replica {
    Replica::new(Arc::new(Collections))
}

fn effects(host: &mut StateHost) -> Vec<HostEffect> {
    iter::from_fn(|| host.pop_effect()).collect()
}

fn run(host: &mut StateHost, op: StateOp) -> Option<StateDone> {
    host.push(op);
    host.step().unwrap().into_reply()
}

/// Returns the operations that restore a snapshot at [`ANCHOR`]; the last one installs it.
fn restore_ops() -> [StateOp; 3] {
    let mut provider = replica();
    provider.execute(BEGIN);
    let voters = vec![Member {
        peer: PeerId([1; 32]),
        incarnation: Incarnation(1),
    }];
    let body = Body::Configuration(Box::new(Configuration::of_voters(voters)));
    let (anchor, term, session, fetch) = (ANCHOR, ANCHOR.term, SessionId(1), FetchId(1));
    provider.execute(StateOp::Apply {
        first: anchor,
        entries: vec![Entry { term, body }].into(),
        outcomes: false,
    });
    let Some(StateDone::Cut { items, .. }) = provider.execute(StateOp::Cut { anchor }) else {
        panic!("no snapshot");
    };
    let digest = common::hash(&mut provider, anchor);
    let part = Part::Items {
        start: 0,
        end: items,
        offset: 0,
    };
    let Some(StateDone::Read { chunk, .. }) = provider.execute(StateOp::Read {
        fetch,
        anchor,
        part,
        max_items: items,
        max_bytes: 1 << 20,
    }) else {
        panic!("no chunk");
    };
    [
        StateOp::Restore {
            session,
            anchor,
            items,
            digest,
            genesis: GENESIS,
        },
        StateOp::Verify {
            session,
            fetch,
            part,
            chunk: chunk.unwrap(),
        },
        StateOp::Install { session },
    ]
}

/// Returns a host with storage that has installed a snapshot and waits for its checkpoint.
fn installing() -> StateHost {
    let mut host = StateHost::new(replica()).with_storage(true);
    assert!(run(&mut host, BEGIN).is_none() && host.is_loading());
    host.checkpoint_loaded(GENESIS, None, Index(0), Vec::new());
    effects(&mut host);
    let [restore, verify, install] = restore_ops();
    for op in [restore, verify.clone(), verify] {
        run(&mut host, op);
    }
    assert!(run(&mut host, install).is_none());
    // The repeated chunk is not staged again.
    assert!(matches!(
        effects(&mut host)[..],
        [
            HostEffect::BeginStaging { .. },
            HostEffect::StageChunk(_),
            HostEffect::CancelCheckpoints,
            HostEffect::WriteCheckpoint { required: true, .. },
        ]
    ));
    host
}

#[test]
fn installed_and_later_operations_wait_for_the_snapshots_checkpoint() {
    let mut host = installing();
    host.push(StateOp::Sweep);
    let cancelled = host.checkpoint_written(Cursor::ZERO, false);
    assert!(matches!(
        cancelled,
        Some(StateDone::Checkpointed { kept: false, .. })
    ));
    assert!(host.is_idle() && host.step().is_none());
    let reply = host.checkpoint_written(ANCHOR, true);
    assert!(matches!(
        reply,
        Some(StateDone::Installed {
            restored: Some(_),
            ..
        })
    ));
    assert!(host.step().is_some());
}

#[test]
fn a_begin_cancels_a_held_install_which_is_never_answered() {
    let mut host = installing();
    host.push(BEGIN);
    assert!(matches!(
        effects(&mut host)[..],
        [HostEffect::CancelCheckpoints]
    ));
    assert!(host.checkpoint_written(ANCHOR, false).is_none());
    assert!(matches!(host.next_op(), Some(StateOp::Begin { .. })));
}

#[test]
fn without_storage_an_install_is_answered_at_once() {
    let mut host = StateHost::new(replica());
    let ops = iter::once(BEGIN).chain(restore_ops());
    let replies: Vec<_> = ops.filter_map(|op| run(&mut host, op)).collect();
    assert!(matches!(
        replies.last(),
        Some(StateDone::Installed {
            restored: Some(_),
            ..
        })
    ));
    assert!(effects(&mut host).is_empty());
}

#[test]
fn a_turn_runs_one_slice_of_long_work() {
    let mut host = StateHost::new(replica());
    assert!(run(&mut host, StateOp::Sweep).is_some());
    host.push(StateOp::Sweep);
    assert!(host.step().is_none() && !host.is_idle());
    host.begin_turn();
    assert!(host.step().is_some());
}

#[test]
fn reads_are_refused_by_an_old_machine_and_a_poisoned_group() {
    assert_eq!(StateHost::new(replica()).read_refusal(), None);
    let mut host = StateHost::new(replica()).with_max_version(0);
    assert_eq!(host.read_refusal(), Some(Reply::TooOld));
    host.on_event(&GroupEvent::Poisoned { reason: "a test" });
    assert_eq!(host.read_refusal(), Some(Reply::Closed));
}

#[test]
fn workers_verify_in_any_order_and_an_install_waits_for_them() {
    let mut host = StateHost::new(replica()).with_workers(2.try_into().unwrap());
    let [restore, verify, install] = restore_ops();
    for op in [BEGIN, restore] {
        run(&mut host, op);
    }
    for op in [verify.clone(), verify.clone(), verify, install] {
        host.push(op);
    }
    let (mut jobs, mut verdicts) = (Vec::new(), Vec::new());
    for running in [2, 2, 1] {
        while let Some(step) = host.step() {
            assert!(step.into_reply().is_none());
        }
        jobs.extend(effects(&mut host));
        assert!(host.is_idle() && jobs.len() == running);
        let Some(HostEffect::RunJob(mut job)) = jobs.pop() else {
            panic!("no job");
        };
        job.run();
        let Some(StateDone::Verified { verdict, .. }) = host.job_finished(job).into_reply() else {
            panic!("no verdict");
        };
        verdicts.push(verdict);
    }
    use Verdict::{Kept, Known};
    assert!(matches!(verdicts[..], [Kept { .. }, Known, Known]));
    let installed = host.step().unwrap().into_reply();
    assert!(matches!(
        installed,
        Some(StateDone::Installed {
            restored: Some(_),
            ..
        })
    ));
}

/// Applies inserts of 1 kB at `keys`, and returns the last cursor.
fn fill(host: &mut StateHost, keys: std::ops::Range<u32>) -> Cursor {
    let term = ANCHOR.term;
    let entries = keys.map(|key| {
        let op = MapOp::Insert {
            key: Raw(&key.to_be_bytes()),
            value: Raw(&[7; 1_000]),
        };
        let body = Body::Command(Command::One(Op::Map { name: "map", op }).encode());
        Entry { term, body }
    });
    let apply = StateOp::Apply {
        first: Cursor::new(term, host.replica().applied().index.next()),
        entries: Vec::from_iter(entries).into(),
        outcomes: false,
    };
    assert!(matches!(run(host, apply), Some(StateDone::Applied { .. })));
    host.replica().applied()
}

/// Returns a host with workers, and the anchor of its snapshot of a megabyte.
fn serving() -> (StateHost, Cursor) {
    let mut host = StateHost::new(replica()).with_workers(2.try_into().unwrap());
    run(&mut host, BEGIN);
    let anchor = fill(&mut host, 0..1_000);
    run(&mut host, StateOp::Cut { anchor });
    (host, anchor)
}

/// Runs an operation that must leave its work to a job.
#[track_caller]
fn start(host: &mut StateHost, op: StateOp) -> BlockingJob {
    host.begin_turn();
    assert!(run(host, op).is_none());
    let Some(HostEffect::RunJob(job)) = host.pop_effect() else {
        panic!("no job");
    };
    job
}

fn finish(host: &mut StateHost, mut job: BlockingJob) -> StateDone {
    job.run();
    host.job_finished(job).into_reply().unwrap()
}

fn read(anchor: Cursor, part: Part) -> StateOp {
    StateOp::Read {
        fetch: FetchId(1),
        anchor,
        part,
        max_items: 1_000,
        max_bytes: 1 << 20,
    }
}

const OUTLINE: Part = Part::Outline {
    start: 0,
    end: 1_000,
    told: false,
};

#[test]
fn entries_are_applied_while_workers_serve_a_snapshot_and_only_a_begin_waits() {
    let (mut host, anchor) = serving();
    let expected = host.replica().peek_tree().digest();
    let hashing = start(&mut host, StateOp::Hash { anchor });
    let items = Part::Items {
        start: 0,
        end: 1_000,
        offset: 0,
    };
    let fingerprints = quorate_core::unstable::Query::Fingerprints.part((0, 1_000));
    let reads = [items, OUTLINE, fingerprints].map(|part| start(&mut host, read(anchor, part)));
    fill(&mut host, 1_000..1_100);
    let hashed = finish(&mut host, hashing);
    assert!(matches!(hashed, StateDone::Hashed { digest, .. } if digest == Some(expected)));
    host.push(BEGIN);
    for job in reads {
        assert!(host.step().is_none());
        let reply = finish(&mut host, job);
        assert!(matches!(reply, StateDone::Read { chunk: Some(_), .. }));
    }
    assert!(host.step().is_some());
}

#[test]
fn a_job_that_outlives_its_snapshot_is_answered_and_freed_in_slices() {
    let (mut host, anchor) = serving();
    let hashing = start(&mut host, StateOp::Hash { anchor });
    fill(&mut host, 1_000..1_100);
    run(&mut host, StateOp::Forget { anchor });
    assert!(host.is_idle());
    let hashed = finish(&mut host, hashing);
    assert!(matches!(hashed, StateDone::Hashed { digest: None, .. }));
    host.begin_turn();
    assert!(matches!(host.next_op(), Some(StateOp::Sweep)));
}

#[test]
fn a_worker_compares_an_outline_and_the_restore_waits_for_it() {
    let ((mut host, anchor), session) = (serving(), SessionId(1));
    let reading = start(&mut host, read(anchor, OUTLINE));
    let StateDone::Read { chunk, .. } = finish(&mut host, reading) else {
        panic!("no outline");
    };
    let tree = host.replica().peek_tree();
    let gathering = start(&mut host, StateOp::Gather { session });
    host.push(StateOp::Restore {
        session,
        anchor,
        items: tree.len(),
        digest: tree.digest(),
        genesis: GENESIS,
    });
    assert!(host.step().is_none());
    finish(&mut host, gathering);
    assert!(host.step().is_some());
    let verify = StateOp::Verify {
        session,
        fetch: FetchId(1),
        part: OUTLINE,
        chunk: chunk.unwrap(),
    };
    let comparing = start(&mut host, verify);
    host.push(StateOp::Abandon { session });
    assert!(host.step().is_none());
    let StateDone::Verified { verdict, .. } = finish(&mut host, comparing) else {
        panic!("no verdict");
    };
    assert!(matches!(verdict, Verdict::Outlined { here, .. } if !here.is_empty()));
    assert!(host.step().is_some());
}
