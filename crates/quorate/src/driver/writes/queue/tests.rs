use std::sync::LazyLock;

use bytes::Bytes;
use proptest::prelude::*;
use quorate_core::GroupId;
use tokio::sync::oneshot;

use super::*;
use crate::mailbox::request::{WriteClass, WriteRequest};

/// A command of which three overflow the delayed line, and five fill the unchecked one.
static LARGE: LazyLock<Bytes> = LazyLock::new(|| vec![0; UNCOMMITTED_BYTES / 5 + 1].into());

/// The circumstances of one write, from its arrival to its end.
#[derive(Clone, Debug)]
struct Plan {
    is_large: bool,
    timeout: u64,
    /// The time at which its blocker ends. `None` if it may overtake the delayed writes.
    blocked_until: Option<u64>,
    needs_read: bool,
    is_over_quota: bool,
    /// The steps that each of its reads takes.
    read_time: u64,
    read_fails: bool,
}

/// Uses the queue as the driver does. The write `id` arrives at the time `id`.
#[derive(Default)]
struct Rig {
    plans: Vec<Plan>,
    queue: WriteQueue,
    now: u64,
    /// The end of each read with its write, and whether that is over the quota.
    reads: Vec<(u64, usize, bool)>,
    /// The writes in the order in which they have passed each point.
    undelayed: Vec<usize>,
    checked: Vec<usize>,
    proposed: Vec<usize>,
    refused: Vec<usize>,
}

fn plan() -> impl Strategy<Value = Plan> {
    let rarely = || prop::bool::weighted(0.25);
    let blocked_until = prop::option::weighted(0.8, 0..60_u64);
    let read = (0..12_u64, rarely());
    (
        any::<bool>(),
        4..80_u64,
        blocked_until,
        rarely(),
        rarely(),
        read,
    )
        .prop_map(
            |(is_large, timeout, blocked_until, needs_read, is_over_quota, read)| Plan {
                is_large,
                timeout,
                blocked_until,
                needs_read,
                is_over_quota,
                read_time: read.0,
                read_fails: read.1,
            },
        )
}

fn id_of(write: &Write) -> usize {
    write.group().0[0].into()
}

impl Rig {
    fn step(&mut self) {
        while self
            .queue
            .has_ready(|write| self.plans[id_of(write)].needs_read)
        {
            match self.queue.pop_ready().unwrap() {
                (write, None) => self.check(write),
                (write, Some(held)) if held.is_overtaken => self.refused.push(id_of(&write)),
                (write, Some(_)) => self.proposed.push(id_of(&write)),
            }
        }
        if let Some(plan) = self.plans.get(self.now as usize).cloned() {
            self.arrive(&plan);
        }
        self.finish_reads();
        let now = self.now;
        let ended = |blockers: &[u64]| blockers.iter().all(|end| *end <= now);
        while let Some(write) = self.queue.undelay(Time(now), ended) {
            self.take_unchecked(write);
        }
        self.check_limits();
        self.now += 1;
    }

    fn arrive(&mut self, plan: &Plan) {
        let write = Write::Awaited(WriteRequest {
            group: GroupId([self.now as u8; 16]),
            command: LARGE.slice(..if plan.is_large { LARGE.len() } else { 1 }),
            name: None,
            guard: None,
            class: WriteClass::Plain,
            deadline: Time(self.now + plan.timeout),
            reply: oneshot::channel().0,
        });
        let Some(end) = plan.blocked_until else {
            return self.take_unchecked(write);
        };
        let blockers = Vec::from_iter((end > self.now).then_some(end));
        if let Some(write) = self.queue.delay(Time(self.now), write, blockers) {
            self.take_unchecked(write);
        }
    }

    fn take_unchecked(&mut self, write: Write) {
        let id = id_of(&write);
        let plan = &self.plans[id];
        assert!(self.now - id as u64 <= plan.timeout * 3 / 4, "{id} is late");
        self.undelayed.push(id);
        if !self.queue.blocks_check() && !plan.needs_read {
            self.check(write);
        } else if self.queue.has_room() {
            let number = self.start_read(id, false);
            self.queue.hold(number, write, None);
        } else {
            self.refused.push(id);
        }
    }

    fn check(&mut self, write: Write) {
        let id = id_of(&write);
        self.checked.push(id);
        if self.plans[id].is_over_quota {
            let number = self.start_read(id, true);
            self.queue.hold(number, write, Some(0));
        } else {
            self.queue.overtake();
            self.proposed.push(id);
        }
    }

    fn start_read(&mut self, id: usize, is_over_quota: bool) -> u64 {
        self.reads
            .push((self.now + self.plans[id].read_time, id, is_over_quota));
        self.reads.len() as u64
    }

    fn finish_reads(&mut self) {
        for (number, (end, id, is_over_quota)) in (1..).zip(self.reads.clone()) {
            if end != self.now && end + 1 != self.now {
                continue;
            }
            // Each reply comes twice, so the second one is for a write that may be gone.
            let is_fresh = !self.plans[id].read_fails;
            let failed = if is_over_quota {
                self.queue.over_quota.finish_read(number, is_fresh)
            } else {
                self.queue.unchecked.finish_read(number, is_fresh)
            };
            self.refused.extend(failed.as_ref().map(id_of));
        }
    }

    fn check_limits(&self) {
        let queue = &self.queue;
        assert!(bytes_of(&queue.delayed) <= UNCOMMITTED_BYTES / 2);
        assert!(bytes_of(&queue.unchecked) < UNCOMMITTED_BYTES + LARGE.len());
        let ends = queue.delayed.writes.values().map(|(_, (_, end))| *end);
        assert_eq!(queue.deadline(), ends.min());
    }
}

fn bytes_of<T>(line: &Line<T>) -> usize {
    let bytes = line
        .writes
        .values()
        .map(|(write, _)| write.command().len())
        .sum();
    assert_eq!(line.bytes, bytes);
    bytes
}

fn is_subsequence(part: &[usize], whole: &[usize]) -> bool {
    let mut whole = whole.iter();
    part.iter().all(|id| whole.any(|other| other == id))
}

proptest! {
    #[test]
    fn every_write_leaves_once_in_order_and_within_the_limits(
        plans in prop::collection::vec(plan(), 1..40),
    ) {
        let mut rig = Rig { plans, ..Rig::default() };
        while rig.now < 140 {
            rig.step();
        }
        prop_assert!(rig.queue.is_empty());
        let mut ended = [rig.proposed.as_slice(), &rig.refused].concat();
        ended.sort_unstable();
        prop_assert_eq!(ended, Vec::from_iter(0..rig.plans.len()));

        let waits = |id: &&usize| rig.plans[**id].blocked_until.is_some();
        prop_assert!(rig.undelayed.iter().filter(waits).is_sorted());
        prop_assert!(is_subsequence(&rig.checked, &rig.undelayed));
        prop_assert!(is_subsequence(&rig.proposed, &rig.checked));
    }
}
