//! Timers and queued calls that no member runs, as after a rename or a rollback.
//!
//! A worker may be any program, so no peer knows all handlers. Both problems therefore rest on what
//! a peer sees: work that is due, and that stays where it is.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use quorate_state::collections::{
    self, Kind, QueueView,
    lease::{self, ItemExpiry},
    outbox::{Device, position},
};
use tokio::time::Instant;

use super::{problems::named, timers};
use crate::{
    api::{
        collection::{Named, handle::Handle},
        group::Group,
        map::Map,
        write::Write,
    },
    limits::{MOVED_JOB_BYTES, MOVED_JOBS},
    mailbox::request::WriteClass,
    model::{
        problem::{Problem, kind::ProblemKind},
        snapshot::Snapshot,
    },
};

/// The queues whose jobs a closure has run. Other queues may wait for workers for any time.
pub(super) const HANDLED: Named<Map<String, ()>> = Named::new("quorate.handled");

/// The procedures whose queued calls a peer refuses if it does not offer them.
const REFUSED: Named<Map<String, ()>> = Named::new("quorate.refused-calls");

/// How long a procedure stays in [`REFUSED`]. Pages that return later are reported again.
const REFUSED_TTL: Duration = Duration::from_secs(30 * 24 * 60 * 60);

/// How long due work must stay. A failover, or a client's search for a newer peer, takes less.
const STAYS: Duration = Duration::from_secs(15);

/// How long a blocked outbox is reported after its last attempt.
const BLOCKED_TIME: Duration = Duration::from_secs(60 * 60);

/// The queues and the outboxes that a peer follows.
const FOLLOWED: usize = 256;

/// The queues with due jobs that nobody takes.
#[derive(Default)]
pub(super) struct IdleQueues(BTreeMap<String, (Option<timers::Timer>, Instant)>);

/// The outboxes whose next write is a call that this peer has declined.
#[derive(Default)]
pub(super) struct BlockedCalls(BTreeMap<Device, Blocked>);

struct Blocked {
    procedure: String,
    /// The number of the device's writes before the call.
    decided: u64,
    is_offered: bool,
    first: Instant,
    last: Instant,
}

/// Returns the queues that have timers for a date, or that a closure has handled.
pub(super) fn timer_queues(state: &Snapshot) -> BTreeSet<String> {
    let handled = state.iter::<String, ()>(HANDLED.name()).flatten();
    let handled = handled.map(|(name, ())| name).take(FOLLOWED);
    handled
        .chain(timers::queues(state).take(FOLLOWED))
        .collect()
}

impl IdleQueues {
    /// Returns the problems. `now` is in milliseconds since the Unix epoch, and `own` has the
    /// queues that this peer handles.
    pub(super) fn check(&mut self, state: &Snapshot, now: u64, own: &[&str]) -> Vec<Problem> {
        let mut before = std::mem::take(&mut self.0);
        for name in timer_queues(state) {
            let overdue = timers::first(state, &name).filter(|timer| timer.is_due(now));
            let is_handled = matches!(state.get::<String, ()>(HANDLED.name(), &name), Ok(Some(())));
            let jobs = QueueView::new(state.state(), &name);
            let is_taken = jobs.as_ref().is_some_and(|jobs| jobs.claimed() > 0);
            let has_jobs = is_handled && jobs.is_some_and(|jobs| jobs.available() > 0);
            if (overdue.is_some() || has_jobs) && !is_taken && !own.contains(&name.as_str()) {
                let seen = before.remove(&name).filter(|(timer, _)| *timer == overdue);
                self.0
                    .insert(name, seen.unwrap_or((overdue, Instant::now())));
            }
        }
        let lasting = self
            .0
            .iter()
            .filter(|(_, (_, since))| since.elapsed() >= STAYS);
        let problem = |name: &String| {
            named(
                ProblemKind::UnhandledJobs,
                name,
                format!("the queue {name:?} has due timers, and no member runs them"),
                format!(
                    "deploy a handler, run `quorate job move {word} NEW_QUEUE`, or remove them \
                     for good with `quorate job drop {word}`",
                    word = shell_word(name),
                ),
            )
        };
        lasting.map(|(name, _)| problem(name)).collect()
    }
}

/// Returns `name` if a shell takes it as it is, and a placeholder otherwise.
fn shell_word(name: &str) -> &str {
    if super::unstable::is_name(name) {
        name
    } else {
        "QUEUE"
    }
}

impl BlockedCalls {
    /// Notes that this peer has declined the write of `device` that follows `decided` others.
    pub(super) fn note(&mut self, device: Device, decided: u64, procedure: &str, is_offered: bool) {
        let now = Instant::now();
        let earlier = self.0.remove(&device);
        let earlier = earlier.filter(|blocked| blocked.decided == decided);
        if self.0.len() < FOLLOWED {
            let blocked = Blocked {
                procedure: procedure.to_owned(),
                decided,
                is_offered,
                first: earlier.map_or(now, |blocked| blocked.first),
                last: now,
            };
            self.0.insert(device, blocked);
        }
    }

    /// Forgets the outboxes that have gone on, and returns one problem for each procedure. `newer`
    /// describes a member with a newer version, which may be absent.
    pub(super) fn check(&mut self, state: &Snapshot, newer: Option<&str>) -> Vec<Problem> {
        self.0.retain(|device, blocked| {
            position(state.state(), device).sequence <= blocked.decided
                && blocked.last.elapsed() < BLOCKED_TIME
                && (blocked.is_offered || !is_refused(state, &blocked.procedure))
        });
        let mut counts = BTreeMap::<_, usize>::new();
        for blocked in self.0.values().filter(|it| it.first.elapsed() >= STAYS) {
            *counts
                .entry((&blocked.procedure, blocked.is_offered))
                .or_default() += 1;
        }
        let problem = |((name, is_offered), count): ((&String, bool), usize)| {
            let outboxes = if count == 1 { "outbox" } else { "outboxes" };
            let (why, next_step) = if is_offered {
                let next_step = "finish the deployment, or give the devices a newer member";
                ("is too new for this peer", next_step.to_owned())
            } else if let Some(newer) = newer {
                let next_step = format!(
                    "{newer}: let the devices reach it, or remove it if it is gone for good"
                );
                ("this peer does not offer", next_step)
            } else {
                let next_step = format!(
                    "deploy a version with that procedure, or refuse those calls for good with \
                     `quorate job refuse {name}`"
                );
                ("this peer does not offer", next_step)
            };
            let message = format!("a call of {name:?}, which {why}, blocks {count} {outboxes}");
            named(ProblemKind::BlockedCall, name, message, next_step)
        };
        counts.into_iter().map(problem).collect()
    }
}

/// Returns true if an operator has refused the queued calls of `procedure`.
pub(crate) fn is_refused(state: &Snapshot, procedure: &str) -> bool {
    matches!(
        state.get::<String, ()>(REFUSED.name(), procedure),
        Ok(Some(()))
    )
}

/// Makes every peer without `procedure` refuse its queued calls, so that their outboxes go on.
pub fn refuse_calls(group: &Group, procedure: &str) -> Write<(), ()> {
    let refused = group.collection(REFUSED);
    let write = refused.insert_with_ttl(procedure.to_owned(), (), REFUSED_TTL);
    (write.without_input().map_outcome(drop)).class(WriteClass::Bookkeeping)
}

/// Ends the refusal of procedures that this peer offers again. Their calls must then wait for it
/// while it is away.
pub(super) async fn end_refusals(group: &Group, procedures: Vec<String>) {
    if !procedures.is_empty() {
        let write = group.collection(REFUSED).remove_many(procedures);
        // After a failure, the next check repeats the write.
        drop(write.class(WriteClass::Bookkeeping).await);
    }
}

/// Moves one page of the unclaimed jobs and timers of `from` to the queue `to`, or else removes it.
/// Each keeps its date or its remaining delay.
///
/// Returns the write and its number of jobs. Its outcome is false, and nothing is changed, if one
/// of the jobs has gone since `state`.
pub fn move_jobs(
    group: &Group,
    state: &Snapshot,
    from: &str,
    to: Option<&str>,
) -> (Write<(), bool>, u64) {
    let (mut transaction, mut writes, mut bytes) = (group.transaction(), Vec::new(), 0);
    let mut has_room = |count: usize, value: &[u8]| {
        bytes += value.len();
        count == 0 || (count < MOVED_JOBS && bytes <= MOVED_JOB_BYTES)
    };
    let (source, target) = (group.queue::<()>(from), to.map(|to| group.queue::<()>(to)));
    let mut dated = Vec::new();
    for (timer, value) in timers::all(state, from) {
        let value = value.to_bytes();
        if !has_room(dated.len(), &value) {
            break;
        }
        transaction = transaction.when(timer.exists(group, from));
        let push = target.as_ref().map(|to| to.push_timer(timer, &value));
        dated.push((source.cancel(timer), push));
    }
    let jobs = QueueView::new(state.state(), from);
    let jobs = jobs.iter().flat_map(QueueView::iter);
    for job in jobs.filter(|job| job.lease.is_none()) {
        let value = job.value.to_bytes();
        if !has_room(dated.len() + writes.len(), &value) {
            break;
        }
        let id = job.id.to_be_bytes();
        transaction = transaction.when(Handle::new(group, from).exists_condition(Kind::Queue, &id));
        let mut item = collections::prefix(Kind::Queue, from).unwrap_or_default();
        item.extend(id);
        let delay = match lease::expiry_of(state.state(), &item) {
            Some(ItemExpiry::Ttl { remaining, .. }) => remaining,
            _ => Duration::ZERO,
        };
        let push = target
            .as_ref()
            .map(|to| to.push_encoded_after(&value, delay));
        writes.push((source.remove(job.id), push));
    }
    let count = (dated.len() + writes.len()) as u64;
    let handled = group.collection(HANDLED);
    // If the name is mistyped, the moved jobs must be reported again.
    let mark = to.filter(|_| count > 0);
    let mark = mark.map(|to| handled.insert(to.to_owned(), ()));
    let write = transaction.then((dated, writes, mark)).commit();
    let write = write.map_outcome(|branch| branch.succeeded());
    (write.class(WriteClass::Bookkeeping), count)
}
