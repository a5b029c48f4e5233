//! Lists, retries and discards the jobs in a queue `NAME.failed`. That needs none of their code.

use bytes::Bytes;
use quorate_state::collections::{Kind, QueueView};

use super::{
    delivery::{RECORDS, record_of},
    subject::Subject,
};
use crate::{
    api::{collection::handle::Handle, group::Group, write::Write},
    limits::{MOVED_JOB_BYTES, MOVED_JOBS},
    model::snapshot::Snapshot,
};

/// The end of the name of the queue that gets the jobs which keep failing.
pub(super) const FAILED: &str = ".failed";

/// A job in `NAME.failed`.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct FailedJob {
    /// The id in that queue.
    pub id: u64,
    /// The encoded value.
    pub value: Bytes,
    /// The last error. Earlier releases did not store it.
    pub error: Option<String>,
}

/// Returns up to `limit` failed jobs of `queue` from the id `start` on, and the next job's id. A
/// page fits into one write.
pub fn failed_jobs(
    state: &Snapshot,
    queue: &str,
    start: u64,
    limit: usize,
) -> (Vec<FailedJob>, Option<u64>) {
    let name = format!("{queue}{FAILED}");
    let jobs = QueueView::new(state.state(), &name);
    let (mut page, mut bytes) = (Vec::new(), 0);
    for job in jobs.iter().flat_map(|jobs| jobs.iter_from(start)) {
        let value = job.value.to_bytes();
        bytes += value.len();
        if page.len() >= limit.min(MOVED_JOBS) || (bytes > MOVED_JOB_BYTES && !page.is_empty()) {
            return (page, Some(job.id));
        }
        let record = record_of(state, &Subject::job(&name, job.id));
        page.push(FailedJob {
            id: job.id,
            value,
            error: record.map(|record| record.error),
        });
    }
    (page, None)
}

/// Removes failed jobs, and with `retries` pushes them to `queue` again. The outcome is false, and
/// nothing is changed, if one of them is gone.
pub fn resolve_jobs(
    group: &Group,
    queue: &str,
    jobs: &[FailedJob],
    retries: bool,
) -> Write<(), bool> {
    let name = format!("{queue}{FAILED}");
    let (mut transaction, mut writes) = (group.transaction(), Vec::new());
    for job in jobs {
        let exists = Handle::new(group, &name).exists_condition(Kind::Queue, &job.id.to_be_bytes());
        transaction = transaction.when(exists);
        writes.push((
            group.queue::<()>(&name).remove(job.id),
            group
                .collection(RECORDS)
                .remove_many([Subject::job(&name, job.id)]),
            retries.then(|| group.queue::<()>(queue).push_encoded(&job.value)),
        ));
    }
    transaction
        .then(writes)
        .commit()
        .map_outcome(|branch| branch.succeeded())
}
