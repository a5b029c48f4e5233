//! Delayed jobs, compared with a model.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;
use crate::collections::{QueueOp, QueueView};

const LEASE: LeaseId = LeaseId(1);

#[derive(Clone, Copy, PartialEq, Debug)]
enum Phase {
    Available,
    Claimed,
    /// Until the lease clock reaches this time.
    Delayed(u64),
}

#[derive(Default)]
struct Model {
    /// The phase and the deliveries of each job.
    jobs: BTreeMap<u64, (Phase, u32)>,
    last_id: u64,
    now: u64,
}

impl Model {
    fn first(&self, phase: Phase) -> Option<u64> {
        self.jobs
            .iter()
            .find(|(_, job)| job.0 == phase)
            .map(|(id, _)| *id)
    }

    fn set(&mut self, id: u64, phase: Phase) {
        let job = self.jobs.entry(id).or_insert((phase, 0));
        *job = (phase, job.1 + u32::from(phase == Phase::Claimed));
    }
}

fn queue(state: &mut State, op: QueueOp<'_>) -> Result<(), Refusal> {
    state.op(Op::Queue { name: "q", op }).map(drop)
}

/// Returns a state under machine version 6, with a lease that outlasts the test.
fn upgraded() -> State {
    let mut state = State::new();
    state.applied.index = Index(100);
    state.grant(LEASE.0, limits::MAX_TTL);
    state
}

fn step(state: &mut State, model: &mut Model, (choice, millis): (u8, u64)) {
    let (delay, delayed) = (
        Duration::from_millis(millis),
        Phase::Delayed(model.now + millis + 1),
    );
    let (op, change) = match (choice, model.first(Phase::Claimed)) {
        (0..2, _) => (
            QueueOp::Push(Raw(b"v")),
            Some((model.last_id + 1, Phase::Available)),
        ),
        (2..6, _) => (
            QueueOp::PushAfter(Raw(b"v"), delay),
            Some((model.last_id + 1, delayed)),
        ),
        (6..10, _) => (
            QueueOp::Claim(LEASE),
            model.first(Phase::Available).zip(Some(Phase::Claimed)),
        ),
        (10..12, Some(id)) => (QueueOp::ReleaseAfter(id, LEASE, delay), Some((id, delayed))),
        (12, Some(id)) => (QueueOp::Release(id, LEASE), Some((id, Phase::Available))),
        (13, Some(id)) => {
            model.jobs.remove(&id);
            (QueueOp::Ack(id, LEASE), None)
        }
        (14, _) => {
            model.last_id = model.last_id.max(millis - 1);
            (QueueOp::SkipTo(millis), None)
        }
        (16, _) => {
            let id = millis % (model.last_id + 2);
            model.jobs.remove(&id);
            (QueueOp::Remove(id), None)
        }
        (15, _) if millis < 20 => {
            // The timers of the removed jobs keep running, and must not touch later jobs.
            model.jobs.clear();
            let (kind, name) = (Kind::Queue, "q");
            if millis < 10 {
                model.last_id = 0;
            }
            state
                .op(if millis < 10 {
                    Op::Drop { name }
                } else {
                    Op::Clear { kind, name }
                })
                .unwrap();
            return;
        }
        _ => {
            model.now += millis / 2;
            return;
        }
    };
    queue(state, op).unwrap();
    if let Some((id, phase)) = change {
        model.set(id, phase);
        model.last_id = model.last_id.max(id);
    }
}

proptest! {
    #[test]
    fn the_oldest_job_whose_delay_has_ended_is_claimed(
        steps in prop::collection::vec((0_u8..20, 1_u64..60), 0..120),
    ) {
        let (mut state, mut model) = (upgraded(), Model::default());
        for choice in steps {
            step(&mut state, &mut model, choice);
            state.tick(model.now);
            for (phase, _) in model.jobs.values_mut() {
                if matches!(*phase, Phase::Delayed(until) if until <= model.now) {
                    *phase = Phase::Available;
                }
            }
            let queue = QueueView::new(state.view(), "q").unwrap();
            let jobs = queue.iter().map(|job| (job.id, job.lease.is_some(), job.deliveries));
            let expected = model.jobs.iter().map(|(id, job)| (*id, job.0 == Phase::Claimed, job.1));
            prop_assert_eq!(Vec::from_iter(jobs), Vec::from_iter(expected));
            let available = model.jobs.values().filter(|job| job.0 == Phase::Available);
            prop_assert_eq!(queue.available(), available.count() as u64);
            prop_assert_eq!(queue.next_id(), model.last_id + 1);
        }
    }
}

#[test]
fn an_invalid_delay_or_id_changes_nothing() {
    let mut state = upgraded();
    queue(&mut state, QueueOp::Push(Raw(b"v"))).unwrap();
    queue(&mut state, QueueOp::Claim(LEASE)).unwrap();
    for delay in [Duration::ZERO, Duration::MAX] {
        for op in [
            QueueOp::PushAfter(Raw(b"v"), delay),
            QueueOp::ReleaseAfter(1, LEASE, delay),
        ] {
            assert_eq!(queue(&mut state, op), Err(LeaseRefusal::Ttl.into()));
        }
    }
    assert_eq!(
        queue(&mut state, QueueOp::SkipTo(u64::MAX)),
        Err(Refusal::Key)
    );
}

#[test]
fn version_2_cannot_decode_a_delay() {
    for op in [
        QueueOp::PushAfter(Raw(b"v"), SECOND),
        QueueOp::ReleaseAfter(1, LEASE, SECOND),
        QueueOp::SkipTo(7),
        QueueOp::Remove(1),
    ] {
        assert_eq!(queue(&mut State::new(), op), Err(Refusal::Malformed));
    }
}
