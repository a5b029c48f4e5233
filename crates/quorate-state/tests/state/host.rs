//! The state host: its effects, the order of its replies, and the reads that it refuses.

use std::{iter, sync::Arc};

use quorate_core::{
    Body, Configuration, Cursor, Entry, FetchId, GenesisId, GroupEvent, Incarnation, Index, Member,
    Part, PeerId, Reply, SessionId, StateDone, StateOp, Term,
};
use quorate_state::{Collections, HostEffect, Replica, StateHost};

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
    use quorate_core::Verdict::{Kept, Known};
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
