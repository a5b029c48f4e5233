//! Timers for a date.
//!
//! The lease clock stops without a quorum, so a delay cannot stand for a date. Such a job waits in
//! the map [`TIMERS`] instead. The peers whose workers wait for its queue move it there once the
//! group's time has reached the date.

use std::{
    mem,
    sync::Arc,
    time::{Duration, SystemTime},
};

use bytes::Bytes;
use futures::StreamExt as _;
use quorate_core::Role;
use quorate_env::unstable::{self as env, Locked as _};
use quorate_state::collections::{
    self, Collections, Command, Kind, MapOp, Op, Raw, Refusal, decode_key, encode_key,
};
use quorate_state::tree::ValueRef;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tokio::time::{sleep, timeout};

use super::{LOG, Procedures, run::unreadable};
use crate::{
    api::group_time::{from_millis, to_millis},
    api::{
        collection::{codec, handle::Handle},
        group::Group,
        queue::Queue,
        read::Read,
        transaction::condition::Condition,
        write::{Rejected, Write, WriteError, single},
    },
    limits::{COMMAND, MOVED_JOB_BYTES, MOVED_JOBS, SCHEDULE_CHECK},
    mailbox::request::WriteClass,
    model::group_time::GroupTime,
    model::{changes::Since, snapshot::Snapshot},
};

/// The name of the map from a queue's name, a date and a random number to the job's value.
const TIMERS: &str = "quorate.timers";

/// The bytes of a job, so that the write which moves it fits into an entry.
const JOB_BYTES: usize = 1_000_000;

const _: () = assert!(JOB_BYTES + 4_096 < COMMAND && JOB_BYTES <= quorate_state::limits::JOB);

/// The time by which other peers follow the leader, so that usually one of them writes.
const FOLLOWER_DELAY: Duration = Duration::from_millis(250);

/// Identifies a job from [`Queue::push_at`]. Store it to [cancel](Queue::cancel) the job later.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Timer {
    /// Milliseconds since the Unix epoch.
    date: u64,
    id: u64,
}

impl Timer {
    const FIRST: Self = Self { date: 0, id: 0 };
    const LAST: Self = Self {
        date: u64::MAX,
        id: 0,
    };

    fn key(self, queue: &str) -> Vec<u8> {
        encode_key(&(queue.to_owned(), self.date, self.id))
    }

    /// `now` is in milliseconds since the Unix epoch.
    pub(super) fn is_due(self, now: u64) -> bool {
        self.date <= now
    }

    /// Returns the condition that `queue` still has this timer.
    pub(super) fn exists(self, group: &Group, queue: &str) -> Condition {
        Handle::new(group, TIMERS).exists_condition(Kind::Map, &self.key(queue))
    }

    fn of(key: &[u8]) -> Option<Self> {
        decode_key::<(String, u64, u64)>(key).map(|(_, date, id)| Self { date, id })
    }
}

impl<T: Serialize + DeserializeOwned> Queue<T> {
    /// Adds a job that joins the queue once a majority of the voters' clocks has reached `date`.
    /// Unlike a delay, a date also passes while the group is stopped.
    ///
    /// A worker must also wait in [`Self::claim`] or [`Procedures::on_job`]; `try_claim` is not
    /// enough. Until the job joins, it is not part of the queue's length, views or `clear`. A value
    /// of over 1,000,000 bytes is refused.
    pub fn push_at(&self, value: T, date: SystemTime) -> Write<T, Timer> {
        let millis = to_millis(date);
        let timer = Timer {
            date: millis + u64::from(from_millis(millis) < date),
            // JavaScript reads only 53 bits of a number.
            id: env::random() >> 11,
        };
        let command = codec::encode(&value).and_then(|value| {
            if value.len() > JOB_BYTES {
                return Err(Rejected::Refused(Refusal::Value));
            }
            let op = MapOp::Insert {
                key: Raw(&timer.key(self.name())),
                value: Raw(&value),
            };
            Ok(Command::One(Op::Map { name: TIMERS, op }).encode())
        });
        let write = self
            .handle
            .write(command, value, |outcome| single(outcome).map(drop));
        write.map_outcome(move |()| timer)
    }

    /// Cancels a job from [`Self::push_at`]. The outcome is true if the job will never run, and
    /// false if it has already joined the queue or was cancelled before.
    pub fn cancel(&self, timer: Timer) -> Write<(), bool> {
        let key = timer.key(self.name());
        let op = MapOp::RemoveMany(vec![Raw(&key)]);
        let write = self
            .handle
            .submit(Op::Map { name: TIMERS, op }, (), codec::count);
        write.map_outcome(|removed| removed > 0)
    }
}

impl Queue<()> {
    /// Stores a timer that another queue has had.
    pub(super) fn push_timer(&self, timer: Timer, value: &[u8]) -> Write<(), ()> {
        let op = MapOp::Insert {
            key: Raw(&timer.key(self.name())),
            value: Raw(value),
        };
        let command = Command::One(Op::Map { name: TIMERS, op }).encode();
        (self.handle).write(Ok(command), (), |outcome| single(outcome).map(drop))
    }
}

/// Returns the prefix of the tree's keys for the timers of `queue`.
pub(crate) fn prefix(queue: &str) -> Bytes {
    let bytes = Timer::FIRST
        .key(queue)
        .into_iter()
        .zip(Timer::LAST.key(queue));
    let mut prefix = collections::prefix(Kind::Map, TIMERS).unwrap_or_default();
    prefix.extend(bytes.map_while(|(first, last)| (first == last).then_some(first)));
    prefix.into()
}

/// Ensures that this peer moves the timers that `queue` has in `state`, each at its date.
pub(crate) fn start(queue: &Handle, state: &Snapshot) {
    if first(state, &queue.name).is_none() {
        return;
    }
    let group = Group::new(
        Arc::clone(&queue.shared),
        Arc::clone(&queue.group_shared),
        Arc::new(Collections),
        Arc::new(Collections),
    );
    let procedures = group.procedures();
    let earlier = procedures
        .0
        .timer_queues
        .locked()
        .insert(Arc::clone(&queue.name), true);
    if earlier.is_none() {
        procedures.spawn(procedures.clone().release_timers(Arc::clone(&queue.name)));
    }
}

impl Procedures {
    /// Moves the timers of `queue` into it, until none is left.
    async fn release_timers(self, queue: Arc<str>) {
        let queue = &*queue;
        self.upgraded(queue).await;
        loop {
            match self.release_next(queue).await {
                Ok(true) => {}
                Ok(false) => {
                    let mut queues = self.0.timer_queues.locked();
                    if !queues.get_mut(queue).is_some_and(mem::take) {
                        queues.remove(queue);
                        return;
                    }
                }
                Err(error) => {
                    if let WriteError::Refused(_) = error {
                        tracing::warn!(target: LOG, queue, %error, "cannot start a timer");
                    }
                    sleep(SCHEDULE_CHECK).await;
                }
            }
        }
    }

    /// Moves the timers that are due, or waits until that may have changed. Returns false if the
    /// queue has no timer.
    async fn release_next(&self, queue: &str) -> Result<bool, WriteError<()>> {
        let group = &self.0.group;
        let handle = Handle::new(group, TIMERS);
        let mut changes = handle.subscribe(prefix(queue), Since::Now).in_slices();
        let local = async || group.snapshot(Read::Local).await.map_err(unreadable);
        let Some(first) = first(&local().await?, queue) else {
            return Ok(false);
        };
        let GroupTime::Agreed(mut now) = self.time().await else {
            return Err(WriteError::Unavailable { value: () });
        };
        if group.group_shared.status.borrow().role != Role::Leader {
            now -= FOLLOWER_DELAY;
        }
        let wait = Duration::from_millis(first.date.saturating_sub(to_millis(now)));
        if !wait.is_zero() {
            drop(timeout(wait.min(SCHEDULE_CHECK), changes.next()).await);
            return Ok(true);
        }
        let write = self.move_due(&local().await?, queue, now);
        let done = write.class(WriteClass::Bookkeeping).await?;
        drop(group.snapshot(Read::AtLeast(done.cursor)).await);
        Ok(true)
    }

    fn move_due(&self, state: &Snapshot, queue: &str, now: SystemTime) -> Write<(), ()> {
        let group = &self.0.group;
        let (handle, jobs) = (Handle::new(group, TIMERS), group.queue::<()>(queue));
        let end = Timer {
            date: to_millis(now) + 1,
            id: 0,
        };
        let due = state
            .map(TIMERS)
            .map(|map| map.range(&Timer::FIRST.key(queue), Some(&end.key(queue))));
        let (mut transaction, mut writes, mut bytes) = (group.transaction(), Vec::new(), 0);
        for (key, value) in due.into_iter().flatten().take(MOVED_JOBS) {
            let value = value.to_bytes();
            bytes += value.len();
            if bytes > MOVED_JOB_BYTES && !writes.is_empty() {
                break;
            }
            transaction = transaction.when(handle.exists_condition(Kind::Map, key));
            writes.extend(
                Timer::of(key).map(|timer| (jobs.cancel(timer), jobs.push_encoded(&value))),
            );
        }
        transaction.then(writes).commit().map_outcome(drop)
    }
}

pub(super) fn first(state: &Snapshot, queue: &str) -> Option<Timer> {
    all(state, queue).next().map(|(timer, _)| timer)
}

/// Iterates over the timers of `queue` by their dates, with their jobs.
pub(super) fn all<'a>(
    state: &'a Snapshot,
    queue: &str,
) -> impl Iterator<Item = (Timer, ValueRef<'a>)> + use<'a> {
    let (start, end) = (Timer::FIRST.key(queue), Timer::LAST.key(queue));
    let items = state.map(TIMERS).map(|map| map.range(&start, Some(&end)));
    let items = items.into_iter().flatten();
    items.filter_map(|(key, job)| Some((Timer::of(key)?, job)))
}

/// Iterates over the queues that have a timer; O(log n) for each.
pub(super) fn queues(state: &Snapshot) -> impl Iterator<Item = String> {
    let from = |start: &[u8]| {
        let (key, _) = state.map(TIMERS)?.range(start, None).next()?;
        decode_key::<(String, u64, u64)>(key).map(|(queue, ..)| queue)
    };
    let after = |queue: &str| encode_key(&(queue.to_owned(), u64::MAX, u64::MAX));
    std::iter::successors(from(&[]), move |queue| {
        from(&after(queue)).filter(|next| next != queue)
    })
}

/// Returns the number of the jobs of `queue` that wait for a date.
pub(super) fn count(state: &Snapshot, queue: &str) -> u64 {
    let (start, end) = (Timer::FIRST.key(queue), Timer::LAST.key(queue));
    state
        .map(TIMERS)
        .map_or(0, |map| map.count(&start, Some(&end)))
}
