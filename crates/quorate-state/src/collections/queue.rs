//! Work queues: jobs that workers claim under a lease.
//!
//! A job's key is its id, and the job stays in place until it is acknowledged. Jobs are claimed in
//! the order of their ids, so the registry's record tells which have never been claimed. An older
//! job is in one of two indexes: claimed, or released and waiting for its next delivery.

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
    let queue = open.collection;
    match *op {
        QueueOp::Push(value) if value.0.len() > limits::JOB => Err(Refusal::Value),
        QueueOp::Push(value) => {
            // The id must not depend on the cursor: an optimistic transaction predicts it.
            let id = open.record.next_id.max(1);
            cx.put_own(&queue.own(&id.to_be_bytes()), value.0)?;
            open.record.next_id = id + 1;
            open.changed = true;
            out.push(&OpOutcome::Count(id))
        }
        QueueOp::Claim(lease) => claim(cx, open, lease, out),
        QueueOp::Ack(id, lease) | QueueOp::Release(id, lease) => {
            let key = id.to_be_bytes();
            lease::check_alive(cx.view(), lease)?;
            let claim = claim_of(cx.view(), queue, id).filter(|(holder, _)| *holder == lease);
            let (_, deliveries) = claim.ok_or(Refusal::NotClaimed { id })?;
            lease::detach(cx, lease, &queue.item_key(&key));
            if matches!(op, QueueOp::Ack(..)) {
                cx.remove_hidden(&queue.index_key(Index::Claimed, &key));
                cx.remove_own(&queue.own(&key));
                open.changed = true;
            } else {
                release(cx, open, id, deliveries)?;
            }
            out.push(&OpOutcome::Done)
        }
    }
}

fn claim(
    cx: &mut ApplyContext<'_>,
    open: &mut Open<'_>,
    lease: LeaseId,
    out: &mut Outcomes,
) -> Result<(), Refusal> {
    let (view, queue) = (cx.view(), open.collection);
    let unclaimed = open.record.unclaimed_from.to_be_bytes();
    let released = queue.index_ranks(view, Index::Released, RawRange::default());
    let oldest = queue.items(view, released).next().or_else(|| {
        let ranks = queue.ranks(view, RawRange::new(&unclaimed, None));
        queue.items(view, ranks).next()
    });
    let id = oldest.and_then(|(key, _)| job_id(key));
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
    queue.note(cx, &Note::JobReleased { id });
    open.changed = true;
    Ok(())
}

/// Releases a job whose lease has ended, unless it is not claimed.
pub(super) fn expire(cx: &mut ApplyContext<'_>, queue: Collection<'_>, key: &[u8]) {
    if let Some(id) = job_id(key)
        && let Some((_, deliveries)) = claim_of(cx.view(), queue, id)
    {
        let released = registry::with(cx, Kind::Queue, queue.name, |cx, open| {
            release(cx, open, id, deliveries)
        });
        debug_assert!(released.is_ok(), "a queue with a claim is registered");
    }
}

/// Returns the lease that has claimed the job with this key.
pub(super) fn holder(view: View<'_>, queue: Collection<'_>, key: &[u8]) -> Option<LeaseId> {
    Some(claim_of(view, queue, job_id(key)?)?.0)
}

pub(super) fn job_id(key: &[u8]) -> Option<u64> {
    Some(u64::from_be_bytes(key.try_into().ok()?))
}

/// Returns the lease and the deliveries of a claimed job.
fn claim_of(view: View<'_>, queue: Collection<'_>, id: u64) -> Option<(LeaseId, u32)> {
    record(view.get_own(&queue.index_key(Index::Claimed, &id.to_be_bytes()))?)
}

fn get<'v>(view: View<'v>, queue: Collection<'_>, id: u64) -> Option<Job<ValueRef<'v>>> {
    let key = id.to_be_bytes();
    let (value, claim) = (queue.get(view, &key)?, claim_of(view, queue, id));
    let released = || record(view.get_own(&queue.index_key(Index::Released, &key))?);
    let deliveries = claim.map(|(_, deliveries)| deliveries).or_else(released);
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
        self.len() - self.claimed()
    }

    /// Returns the job with this id; O(log n).
    pub fn get(&self, id: u64) -> Option<Job<ValueRef<'a>>> {
        get(self.0.state, self.0.collection(), id)
    }

    /// Iterates over all jobs from the oldest to the newest; O(log n) for each.
    pub fn iter(&self) -> impl Iterator<Item = Job<ValueRef<'a>>> + use<'a> {
        let (queue, items) = (
            self.clone(),
            self.0.items(self.0.ranks(&[], None), End::Front),
        );
        items.filter_map(move |(key, _)| queue.get(job_id(key)?))
    }
}
