//! Work queues: jobs that workers claim under a lease.
//!
//! A job's key is its id, and the job stays in place until it is acknowledged. Jobs are claimed in
//! the order of their ids, so the registry's record tells which have never been claimed. An older
//! job is in one of two indexes: claimed, or released and waiting for its next delivery.
//!
//! A third index has the jobs that wait for a delay, which is a TTL on the lease clock whose expiry
//! releases the job. A job that was pushed with a delay is in that index before its first claim.

use std::time::Duration;

use super::{
    Collection, End, Job, Kind, OpOutcome, QueueOp, Raw, RawRange, Refusal,
    command::to_vec,
    event::Note,
    execute::Outcomes,
    layout::{CollectionView, Index, count, record},
    lease::{self, Expiry, LeaseId},
    registry::{self, Open},
};
use crate::{
    limits,
    machine::{ApplyContext, View},
    tree::ValueRef,
};

pub(super) fn apply(
    cx: &mut ApplyContext<'_>,
    open: &mut Open<'_>,
    op: &QueueOp<'_>,
    out: &mut Outcomes,
) -> Result<(), Refusal> {
    match *op {
        QueueOp::Push(value) => out.push(&OpOutcome::Count(push(cx, open, value, None)?)),
        QueueOp::PushAfter(value, delay) => {
            out.push(&OpOutcome::Count(push(cx, open, value, Some(delay))?))
        }
        QueueOp::Claim(lease) => claim(cx, open, lease, out),
        QueueOp::Ack(id, lease)
        | QueueOp::Release(id, lease)
        | QueueOp::ReleaseAfter(id, lease, _) => {
            let (queue, key) = (open.collection, id.to_be_bytes());
            lease::check_alive(cx.view(), lease)?;
            let claim = claim_of(cx.view(), queue, id).filter(|(holder, _)| *holder == lease);
            let (_, deliveries) = claim.ok_or(Refusal::NotClaimed { id })?;
            match *op {
                QueueOp::ReleaseAfter(.., delay) => {
                    lease::attach(cx, Expiry::Ttl(delay), &queue.item_key(&key))?;
                    set_delayed(cx, queue, id, deliveries)?;
                }
                QueueOp::Release(..) => release(cx, open, id, deliveries)?,
                _ => drop(cx.remove_own(&queue.own(&key))),
            }
            lease::detach(cx, lease, &queue.item_key(&key));
            cx.remove_hidden(&queue.index_key(Index::Claimed, &key));
            open.changed = true;
            out.push(&OpOutcome::Done)
        }
        QueueOp::Remove(id) => out.push(&OpOutcome::Flag(remove(cx, open, id))),
        // Half of the ids stay free, so that a push cannot overflow.
        QueueOp::SkipTo(id) if id > u64::MAX / 2 => Err(Refusal::Key),
        QueueOp::SkipTo(id) => {
            open.record.next_id = open.record.next_id.max(id);
            open.changed = true;
            out.push(&OpOutcome::Done)
        }
    }
}

/// Appends a job, and returns its id.
fn push(
    cx: &mut ApplyContext<'_>,
    open: &mut Open<'_>,
    value: Raw<'_>,
    delay: Option<Duration>,
) -> Result<u64, Refusal> {
    if value.0.len() > limits::JOB {
        return Err(Refusal::Value);
    }
    // The id must not depend on the cursor: an optimistic transaction predicts it.
    let (queue, id) = (open.collection, open.record.next_id.max(1));
    // Only the delay can still be refused, so it comes before the first write.
    if let Some(delay) = delay {
        lease::attach(cx, Expiry::Ttl(delay), &queue.item_key(&id.to_be_bytes()))?;
    }
    cx.put_own(&queue.own(&id.to_be_bytes()), value.0)?;
    if delay.is_some() {
        set_delayed(cx, queue, id, 0)?;
    }
    open.record.next_id = id + 1;
    open.changed = true;
    Ok(id)
}

/// Removes a job in any state, and returns true if it existed.
fn remove(cx: &mut ApplyContext<'_>, open: &mut Open<'_>, id: u64) -> bool {
    let (queue, key) = (open.collection, id.to_be_bytes());
    if queue.get(cx.view(), &key).is_none() {
        return false;
    }
    if let Some((lease, _)) = hold_of(cx.view(), queue, id) {
        lease::detach(cx, lease, &queue.item_key(&key));
    }
    cx.remove_own(&queue.own(&key));
    for index in [Index::Claimed, Index::Released, Index::Delayed] {
        cx.remove_hidden(&queue.index_key(index, &key));
    }
    open.changed = true;
    true
}

fn set_delayed(
    cx: &mut ApplyContext<'_>,
    queue: Collection<'_>,
    id: u64,
    deliveries: u32,
) -> Result<(), Refusal> {
    let key = queue.index_key(Index::Delayed, &id.to_be_bytes());
    cx.put_hidden(&key, &to_vec(&deliveries))?;
    queue.note(cx, &Note::JobDelayed { id });
    Ok(())
}

/// Returns the lowest id from `from` on whose job is not delayed; O(log^2 n).
fn first_undelayed(view: View<'_>, queue: Collection<'_>, from: u64) -> Option<u64> {
    let from = from.to_be_bytes();
    let range = RawRange::new(&from, None);
    let jobs = queue.ranks(view, range);
    let delayed = queue.index_ranks(view, Index::Delayed, range);
    let id_at = |rank: u64| job_id(queue.items(view, rank..rank + 1).next()?.0);
    // The delayed ids are a subset of all ids, so the two lists agree up to the wanted job only.
    let (mut low, mut high) = (0, count(&delayed));
    while low < high {
        let middle = low.midpoint(high);
        match id_at(jobs.start + middle) == id_at(delayed.start + middle) {
            true => low = middle + 1,
            false => high = middle,
        }
    }
    (low < count(&jobs)).then(|| id_at(jobs.start + low))?
}

fn claim(
    cx: &mut ApplyContext<'_>,
    open: &mut Open<'_>,
    lease: LeaseId,
    out: &mut Outcomes,
) -> Result<(), Refusal> {
    let (view, queue) = (cx.view(), open.collection);
    let released = queue.index_ranks(view, Index::Released, RawRange::default());
    let released = queue.items(view, released).next();
    let from = open.record.unclaimed_from;
    // A job whose first delay has ended can be newer than one that has never been claimed.
    let id = released
        .and_then(|(key, _)| job_id(key))
        .filter(|id| *id < from);
    let id = id.or_else(|| first_undelayed(view, queue, from));
    lease::check_alive(view, lease)?;
    let Some(job) = id.and_then(|id| get(view, queue, id)) else {
        return out.push(&OpOutcome::Job(None));
    };
    let (id, deliveries) = (job.id, job.deliveries.saturating_add(1));
    out.push(&OpOutcome::Job(Some(Job {
        id,
        value: Raw(&job.value.in_one_piece()),
        deliveries,
        lease: Some(lease),
    })))?;
    let (key, claim) = (id.to_be_bytes(), to_vec(&(lease, deliveries)));
    lease::attach(cx, Expiry::Lease(lease), &queue.item_key(&key))?;
    cx.put_hidden(&queue.index_key(Index::Claimed, &key), &claim)?;
    cx.remove_hidden(&queue.index_key(Index::Released, &key));
    queue.note(cx, &Note::JobClaimed { id });
    open.record.unclaimed_from = open.record.unclaimed_from.max(id + 1);
    open.changed = true;
    Ok(())
}

fn release(
    cx: &mut ApplyContext<'_>,
    open: &mut Open<'_>,
    id: u64,
    deliveries: u32,
) -> Result<(), Refusal> {
    let (queue, key) = (open.collection, id.to_be_bytes());
    cx.put_hidden(
        &queue.index_key(Index::Released, &key),
        &to_vec(&deliveries),
    )?;
    cx.remove_hidden(&queue.index_key(Index::Claimed, &key));
    cx.remove_hidden(&queue.index_key(Index::Delayed, &key));
    queue.note(cx, &Note::JobReleased { id });
    open.changed = true;
    Ok(())
}

/// Releases a job whose lease or delay has ended, unless it is neither claimed nor delayed.
pub(super) fn expire(cx: &mut ApplyContext<'_>, queue: Collection<'_>, key: &[u8]) {
    if let Some(id) = job_id(key)
        && let Some((_, deliveries)) = hold_of(cx.view(), queue, id)
    {
        let released = registry::with(cx, Kind::Queue, queue.name, |cx, open| {
            release(cx, open, id, deliveries)
        });
        debug_assert!(released.is_ok(), "a queue with a claim is registered");
    }
}

/// Returns the lease that has claimed the job with this key, or [`LeaseId::TTL`] for a delayed job.
pub(super) fn holder(view: View<'_>, queue: Collection<'_>, key: &[u8]) -> Option<LeaseId> {
    Some(hold_of(view, queue, job_id(key)?)?.0)
}

pub(super) fn job_id(key: &[u8]) -> Option<u64> {
    Some(u64::from_be_bytes(key.try_into().ok()?))
}

/// Returns the lease and the deliveries of a claimed job.
fn claim_of(view: View<'_>, queue: Collection<'_>, id: u64) -> Option<(LeaseId, u32)> {
    record(view.get_own(&queue.index_key(Index::Claimed, &id.to_be_bytes()))?)
}

/// As [`claim_of`], and with [`LeaseId::TTL`] for a delayed job.
fn hold_of(view: View<'_>, queue: Collection<'_>, id: u64) -> Option<(LeaseId, u32)> {
    let delayed = || {
        Some((
            LeaseId::TTL,
            deliveries_in(view, queue, Index::Delayed, id)?,
        ))
    };
    claim_of(view, queue, id).or_else(delayed)
}

fn deliveries_in(view: View<'_>, queue: Collection<'_>, index: Index, id: u64) -> Option<u32> {
    record(view.get_own(&queue.index_key(index, &id.to_be_bytes()))?)
}

fn get<'v>(view: View<'v>, queue: Collection<'_>, id: u64) -> Option<Job<ValueRef<'v>>> {
    let key = id.to_be_bytes();
    let (value, claim) = (queue.get(view, &key)?, claim_of(view, queue, id));
    let mut indexes = [Index::Released, Index::Delayed].into_iter();
    let waiting = || indexes.find_map(|index| deliveries_in(view, queue, index, id));
    let deliveries = claim.map(|(_, deliveries)| deliveries).or_else(waiting);
    Some(Job {
        id,
        value,
        deliveries: deliveries.unwrap_or(0),
        lease: claim.map(|(lease, _)| lease),
    })
}

/// A read-only view of one work queue.
#[derive(Clone, Debug)]
pub struct QueueView<'a>(CollectionView<'a>);

impl<'a> QueueView<'a> {
    /// Returns a view of the queue called `name`, or `None` if the name is too long.
    pub fn new(state: View<'a>, name: &str) -> Option<Self> {
        CollectionView::new(state, Kind::Queue, name).map(Self)
    }

    /// Returns the number of jobs, claimed or not; O(log n).
    pub fn len(&self) -> u64 {
        self.0.len()
    }

    /// Returns true if the queue has no jobs.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the number of claimed jobs; O(log n).
    pub fn claimed(&self) -> u64 {
        let queue = self.0.collection();
        count(&queue.index_ranks(self.0.state, Index::Claimed, RawRange::default()))
    }

    /// Returns the number of jobs that can be claimed; O(log n).
    pub fn available(&self) -> u64 {
        let queue = self.0.collection();
        let delayed = queue.index_ranks(self.0.state, Index::Delayed, RawRange::default());
        self.len() - self.claimed() - count(&delayed)
    }

    /// Returns the id that the next job will get; O(log n).
    pub fn next_id(&self) -> u64 {
        let record = registry::get(self.0.state, self.0.collection().name);
        record.map_or(1, |record| record.next_id.max(1))
    }

    /// Returns the job with this id; O(log n).
    pub fn get(&self, id: u64) -> Option<Job<ValueRef<'a>>> {
        get(self.0.state, self.0.collection(), id)
    }

    /// Iterates over all jobs from the oldest to the newest; O(log n) for each.
    pub fn iter(&self) -> impl Iterator<Item = Job<ValueRef<'a>>> + use<'a> {
        self.iter_from(0)
    }

    /// As [`Self::iter`], from the id `first` on. The method has no stable API.
    #[doc(hidden)]
    pub fn iter_from(&self, first: u64) -> impl Iterator<Item = Job<ValueRef<'a>>> + use<'a> {
        let queue = self.clone();
        let items = self
            .0
            .items(self.0.ranks(&first.to_be_bytes(), None), End::Front);
        items.filter_map(move |(key, _)| queue.get(job_id(key)?))
    }
}
