//! [`Turn`], which wakes one waiting worker of this peer for each available job.
//!
//! A claim is a log entry even if another worker was faster, so waking all workers costs an entry
//! for each. One task per queue therefore hands out turns, first come first served. A turn ends:
//!
//! - when the state shows a claim, whoever has made it;
//! - when its worker drops it, after a cancellation or a failed claim;
//! - after [`CLAIM_TURN`], and then one more worker is woken, so that silent workers cannot hold a
//!   job back for long.
//!
//! Turns only save writes, and the log still decides who gets a job. Peers do not agree on turns:
//! a peer whose claim has lost backs off, so the winner gets the next jobs while it is idle.
//!
//! Rejected alternative: a mutex that the first waiter holds. A future that is no longer polled
//! would block all others.

use std::{
    collections::BTreeMap,
    marker::PhantomData,
    sync::{Arc, Mutex, MutexGuard, Weak},
    time::Duration,
};

use futures::{FutureExt as _, StreamExt as _};
use quorate_core::{Cursor, Index};
use quorate_env::unstable::{self as env, Locked as _};
use quorate_state::{
    Change,
    collections::{self, Event, Kind},
};
use tokio::{
    sync::{oneshot, watch},
    time::{Instant, sleep, timeout_at},
};

use super::Queue;
use crate::{
    api::{collection::handle::Handle, group::Group, procedure::timers, read::Read},
    limits::{CLAIM_BACKOFF, CLAIM_TURN, LEASE_RETRY},
    model::{batches::Batches, changes::Since, query::ReadError},
};

/// The address of a group's shared state, which a line keeps alive, and the name of a queue.
type Key = (usize, Arc<str>);

/// The queues for which a worker of this process waits.
static LINES: Mutex<BTreeMap<Key, Weak<Line>>> = Mutex::new(BTreeMap::new());

/// A worker's turn to claim a job. Dropping it wakes the next worker.
#[derive(Debug)]
pub struct Turn {
    line: Arc<Line>,
    /// The worker's place in the line, until the turn is kept or lost.
    place: Option<u64>,
}

/// The workers that wait for one queue. The task ends when this is dropped.
#[derive(Debug)]
struct Line {
    handle: Handle,
    state: watch::Sender<State>,
}

#[derive(Debug, Default)]
struct State {
    next_place: u64,
    waiting: BTreeMap<u64, oneshot::Sender<()>>,
    /// When each running turn began, and the index of the state that had a job for it.
    turns: BTreeMap<u64, (Instant, Index)>,
    /// The turns that have timed out since the last claim.
    unused: u64,
    /// The longest delay before a turn, after claims that another peer has won.
    backoff: Duration,
}

impl Turn {
    /// Waits until the queue `name` has a job for which no other worker of this peer was woken.
    /// Has no timeout, and outlasts a lost quorum. Cancel-safe.
    ///
    /// A collection of another kind gives a turn at once, and the claim then reports the cause.
    ///
    /// # Errors
    /// This peer cannot read any more, as with [`ReadError::Closed`].
    pub async fn wait(group: &Group, name: &str) -> Result<Self, ReadError> {
        Self::of(&Handle::new(group, name)).await
    }

    pub(super) async fn of(handle: &Handle) -> Result<Self, ReadError> {
        // The line reads only the local state, which this linearizable read brings up to date.
        match untyped(handle).wait_until(|_| Ok(true)).await {
            Ok(_) | Err(ReadError::WrongKind { .. }) => {}
            Err(error) => return Err(error),
        }
        let (line, (wake, woken), mut place) = (Line::of(handle), oneshot::channel(), 0);
        line.state.send_modify(|state| {
            place = state.next_place;
            state.next_place += 1;
            state.waiting.insert(place, wake);
        });
        let place = Some(place);
        let turn = Self { line, place };
        tokio::select! {
            _ = woken => {}
            () = turn.line.state.closed() => {}
        }
        Ok(turn)
    }

    /// Leaves the job to this worker, whose claim this peer has yet to apply or to receive.
    pub fn keep(mut self) {
        self.place = None;
        self.line.update(|state| state.backoff = Duration::ZERO);
    }

    /// Ends the turn after a claim that found no job. The backoff lasts while the line does, so the
    /// worker holds the turn until it has its next one.
    pub(super) fn lose(&mut self, claim_time: Duration) {
        // A backoff below the timer's resolution would not separate the peers.
        let least = (claim_time * 2).max(CLAIM_BACKOFF / 64);
        let grow = |backoff: Duration| CLAIM_BACKOFF.min(backoff.max(least) * 2);
        self.line.update(|it| it.backoff = grow(it.backoff));
        self.end();
    }

    /// Gives up the place or the turn.
    pub(super) fn end(&mut self) {
        if let Some(place) = self.place.take() {
            self.line.state.send_if_modified(|state| {
                state.waiting.remove(&place);
                state.turns.remove(&place).is_some()
            });
        }
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.end();
    }
}

impl Line {
    fn of(handle: &Handle) -> Arc<Self> {
        let mut lines = lines();
        let found = lines.get(&key(handle)).and_then(Weak::upgrade);
        if let Some(line) = found.as_ref().filter(|it| !it.state.is_closed()) {
            return Arc::clone(line);
        }
        let (state, changed) = watch::channel(State::default());
        let handle = handle.clone();
        let line = Arc::new(Self { handle, state });
        lines.insert(key(&line.handle), Arc::downgrade(&line));
        // Dropping `found` takes the lock.
        drop(lines);
        tokio::spawn(run(untyped(&line.handle), Arc::downgrade(&line), changed));
        line
    }

    /// Changes the state without waking the task.
    fn update(&self, change: impl FnOnce(&mut State)) {
        self.state.send_if_modified(|state| {
            change(state);
            false
        });
    }
}

impl Drop for Line {
    fn drop(&mut self) {
        let (mut lines, key) = (lines(), key(&self.handle));
        if lines.get(&key).is_some_and(|it| it.strong_count() == 0) {
            lines.remove(&key);
        }
    }
}

impl State {
    /// Ends the oldest turn for each claim among the changes of one entry.
    fn count_claims(&mut self, cursor: Cursor, changes: &[Change]) {
        for at in 0..changes.len() {
            if let Some((.., Event::JobClaimed { .. })) = collections::event(changes, at) {
                self.unused = 0;
                let oldest = self.turns.first_entry();
                // A later turn was given for a job that was still available after this claim.
                if let Some(turn) = oldest.filter(|it| it.get().1 < cursor.index) {
                    turn.remove();
                }
            }
        }
    }

    /// Ends the turns that have timed out or have no job any more.
    fn expire(&mut self, available: u64) {
        let before = self.turns.len();
        self.turns.retain(|_, it| it.0.elapsed() < CLAIM_TURN);
        self.unused += (before - self.turns.len()) as u64;
        if available == 0 {
            (self.turns, self.unused) = Default::default();
        }
    }

    fn has_turn(&self, available: u64) -> bool {
        !self.waiting.is_empty() && (self.turns.len() as u64) < available + self.unused
    }

    fn give_turns(&mut self, available: u64, index: Index) {
        while self.has_turn(available)
            && let Some((place, wake)) = self.waiting.pop_first()
        {
            if wake.send(()).is_ok() {
                self.turns.insert(place, (Instant::now(), index));
            }
        }
    }
}

/// Hands out turns until the line is dropped or the queue cannot be read. Dropping `state` then
/// wakes all workers.
async fn run(queue: Queue<()>, line: Weak<Line>, mut state: watch::Receiver<State>) -> Option<()> {
    let update = |change: &mut dyn FnMut(&mut State)| line.upgrade().map(|it| it.update(change));
    let prefixes = [
        queue.handle.prefix(Kind::Queue, &[])?,
        timers::prefix(queue.name()),
    ];
    let feed = queue
        .handle
        .feed_of(prefixes.into_iter().collect(), Since::Now);
    let mut changes = Batches::new(feed).in_slices();
    let (mut change, mut has_backed_off) = (None, false);
    loop {
        state.mark_unchanged();
        // The changes come first: a claim that ends a turn must also be in the snapshot.
        while let Some(next) = change.take().or_else(|| changes.next().now_or_never()) {
            // The turns of claims that a gap hides time out.
            if let Ok((cursor, entry)) = next? {
                update(&mut |state| state.count_claims(cursor, &entry))?;
            }
        }
        let (available, index) = match queue.handle.snapshot(Read::Local).await {
            Ok(at) => {
                timers::start(&queue.handle, &at);
                (at.view(&queue).ok()?.available(), at.cursor().index)
            }
            Err(ReadError::Busy | ReadError::Unavailable | ReadError::NotCaughtUp) => {
                update(&mut |_| ())?;
                sleep(LEASE_RETRY).await;
                continue;
            }
            Err(_) => return None,
        };
        let mut backoff = Duration::ZERO;
        update(&mut |state| {
            state.expire(available);
            match has_backed_off || state.backoff.is_zero() {
                true => state.give_turns(available, index),
                false if state.has_turn(available) => backoff = state.backoff,
                false => {}
            }
        })?;
        has_backed_off = !backoff.is_zero();
        if has_backed_off {
            let jitter = env::random() % 512;
            sleep(backoff - backoff * jitter as u32 / 1024).await;
            continue;
        }
        let oldest = state.borrow().turns.values().next().map(|it| it.0);
        let woken = async {
            tokio::select! {
                next = changes.next() => Some(next),
                _ = state.changed() => None,
            }
        };
        change = match oldest {
            Some(began) => timeout_at(began + CLAIM_TURN, woken).await.ok().flatten(),
            None => woken.await,
        };
    }
}

fn untyped(handle: &Handle) -> Queue<()> {
    Queue {
        handle: handle.clone(),
        types: PhantomData,
    }
}

fn key(handle: &Handle) -> Key {
    let group = Arc::as_ptr(&handle.group_shared).addr();
    (group, Arc::clone(&handle.name))
}

fn lines() -> MutexGuard<'static, BTreeMap<Key, Weak<Line>>> {
    LINES.locked()
}
