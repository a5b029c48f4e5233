//! The loop that sends a queue's writes, one batch at a time.
//!
//! A batch without writes learns the history, checks the position or acknowledges receipts. It is
//! sent by the loop only while no write can be under way, because the group would otherwise be
//! ahead of the checked position and report a divergence.

use std::{fmt, sync::Arc};

use bytes::Bytes;
use tokio::time::{sleep, timeout};

use crate::{Entry, Position, Queue, Receipt, Stop, limits, queue::State};

/// The next writes of a device.
#[derive(Clone)]
#[allow(clippy::exhaustive_structs, reason = "unstable")]
pub struct Batch {
    /// The device's random id.
    pub device: [u8; 16],
    /// The history that the group must have. It is `None` only in a batch without writes.
    pub history: Option<String>,
    /// The last write with a stored receipt. The first of `writes` follows it.
    pub acknowledged: Position,
    /// The chain and the payload of each write. A withdrawn write has no payload.
    pub writes: Vec<([u8; 16], Option<Bytes>)>,
}

impl fmt::Debug for Batch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (count, after) = (self.writes.len(), self.acknowledged.sequence);
        write!(f, "Batch({count} writes after {after})")
    }
}

/// The group's answer to a [`Batch`].
#[derive(Clone, Debug)]
#[allow(clippy::exhaustive_structs, reason = "unstable")]
pub struct Answer {
    /// The group's history.
    pub history: String,
    /// The receipts of a prefix of the writes.
    pub receipts: Vec<Receipt>,
}

/// Why a [`Batch`] has no [`Answer`].
#[derive(Clone, Debug)]
#[allow(clippy::exhaustive_enums, reason = "unstable")]
pub enum Failure {
    /// The queue must stop.
    Stop(Stop),
    /// The queue tries again. The text becomes the status's `problem`.
    Problem(String),
}

/// An answer whose receipts are not stored yet, with the device and the position that they follow.
type Unstored = Option<(([u8; 16], Position), Answer)>;

impl Queue {
    /// Sends the writes through `sender` until the queue is closed. A queue must
    /// have only one such loop. `sender` needs its own timeout. The future may be dropped at any
    /// time.
    pub async fn run<F>(&self, mut sender: impl FnMut(Batch) -> F)
    where
        F: Future<Output = Result<Answer, Failure>>,
    {
        let mut changes = self.0.changed.subscribe();
        let mut pause = limits::FIRST_PAUSE;
        // Whether the group has confirmed the current position and dropped the receipts.
        let (mut is_checked, mut unstored) = (false, None);
        while self.state().closed.is_none() {
            changes.mark_unchanged();
            let status = self.status();
            is_checked &= !self.state().is_stale;
            if status.stopped.is_some() || (is_checked && status.pending == 0) {
                is_checked &= status.stopped.is_none();
                tokio::select! {
                    _ = changes.changed() => {}
                    () = self.0.wake.notified() => is_checked = false,
                }
                continue;
            }
            let sent = self.send(&mut sender, &mut unstored).await;
            self.report(sent.as_ref().err().cloned());
            is_checked = sent == Ok(0);
            if sent.is_err() {
                tokio::select! {
                    () = sleep(pause) => pause = limits::LONGEST_PAUSE.min(pause * 2),
                    () = self.0.wake.notified() => pause = limits::FIRST_PAUSE,
                    () = self.until(|state| state.closed.is_some()) => {}
                }
                continue;
            }
            pause = limits::FIRST_PAUSE;
            if !is_checked {
                let more = self.until(|it| !it.pending.is_empty() || it.closed.is_some());
                timeout(limits::ACKNOWLEDGE_AFTER, more).await.ok();
            }
        }
    }

    /// Makes the loop contact the group now, for example because the network has returned.
    pub fn wake(&self) {
        self.0.wake.notify_one();
    }

    /// Returns a batch without writes. If the group accepts it, no pending write has been applied
    /// so far. A refusal says nothing, because a write may have been under way.
    pub fn position(&self) -> Batch {
        position(&self.state())
    }

    /// Sends one batch and stores the answer. Returns the number of receipts, or the problem.
    async fn send<F>(
        &self,
        sender: &mut impl FnMut(Batch) -> F,
        unstored: &mut Unstored,
    ) -> Result<usize, String>
    where
        F: Future<Output = Result<Answer, Failure>>,
    {
        // While the disk is full, sending the batch again would only bring the same receipts.
        if unstored.is_some() {
            return self.store(unstored).await;
        }
        if self.state().is_stale {
            self.update(|_, _| Ok(()))
                .await
                .map_err(|it| it.to_string())?;
        }
        if self.state().receipt_bytes >= limits::RECEIPT_BYTES {
            let limit = limits::RECEIPT_BYTES >> 20;
            return Err(format!("the outcomes take {limit} MiB; dismiss them"));
        }
        let is_unused = self.state().is_unused();
        let (batch, answer) = loop {
            let batch = next_batch(&self.state());
            self.doubt(&batch).await;
            // A sender retries by itself, and must not deliver a write after its withdrawal.
            tokio::select! {
                biased;
                () = self.until(|state| has_withdrawn(state, &batch)) => {}
                answer = sender(batch.clone()) => break (batch, answer),
            }
        };
        let (count, history) = (batch.writes.len(), batch.history);
        let answer = match answer {
            Ok(answer) if history.as_ref().is_none_or(|it| *it == answer.history) => answer,
            Ok(_) => return self.stop(Stop::OtherHistory).await,
            Err(Failure::Stop(Stop::OtherHistory)) if is_unused => return self.forget().await,
            Err(Failure::Stop(stop)) => return self.stop(stop).await,
            Err(Failure::Problem(problem)) => return Err(problem),
        };
        let decided = answer.receipts.len();
        if decided > count || (decided == 0 && count > 0) {
            return Err(format!("{count} writes got {decided} receipts"));
        }
        if decided > 0 || history.is_none() {
            *unstored = Some(((batch.device, batch.acknowledged), answer));
        }
        self.store(unstored).await
    }

    /// Records that the writes of `batch` may be applied from now on.
    async fn doubt(&self, batch: &Batch) {
        if !batch.writes.is_empty() {
            let held = self.state().in_doubt.take();
            let (sent, guard) = match held {
                Some(held) => held,
                None => (0, Arc::clone(&self.0.settled).write_owned().await),
            };
            let last = batch.acknowledged.sequence + batch.writes.len() as u64;
            self.state().in_doubt = Some((sent.max(last), guard));
        }
    }

    /// Stores an answer, and returns the number of its receipts. A failure leaves it in `unstored`.
    async fn store(&self, unstored: &mut Unstored) -> Result<usize, String> {
        let Some((after, answer)) = unstored.clone() else {
            return Ok(0);
        };
        let decided = answer.receipts.len();
        let stored = self.update(move |state, change| {
            // The file may have been read anew, and the receipts would go to other writes.
            if (state.header.device, state.header.decided) != after {
                return Ok(());
            }
            change.header.history = Some(answer.history);
            for (entry, receipt) in state.pending.values().zip(answer.receipts) {
                change.header.decided = entry.position;
                change.put.push(Entry {
                    receipt: Some(receipt),
                    ..Entry::clone(entry)
                });
            }
            Ok(())
        });
        stored.await.map_err(|it| it.to_string())?;
        *unstored = None;
        Ok(decided)
    }

    /// Forgets the history, so that the next batch learns the group's present one.
    async fn forget(&self) -> Result<usize, String> {
        let stored = self.update(|_, change| {
            change.header.history = None;
            Ok(())
        });
        stored.await.map_err(|it| it.to_string())?;
        self.state().in_doubt = None;
        Err(Stop::OtherHistory.to_string())
    }

    async fn stop(&self, stop: Stop) -> Result<usize, String> {
        let stored = self.update(move |_, change| {
            change.header.stopped = Some(stop);
            Ok(())
        });
        stored.await.map(|()| 0).map_err(|it| it.to_string())
    }

    fn report(&self, problem: Option<String>) {
        if std::mem::replace(&mut self.state().problem, problem.clone()) != problem {
            self.0.changed.send_replace(());
        }
    }

    async fn until(&self, condition: impl Fn(&State) -> bool) {
        loop {
            let changed = self.changed();
            if condition(&self.state()) {
                return;
            }
            changed.await;
        }
    }
}

/// Returns true if `batch` has the payload of a write that is withdrawn by now.
fn has_withdrawn(state: &State, batch: &Batch) -> bool {
    let mut writes = state.pending.values().zip(&batch.writes);
    writes.any(|(entry, (_, payload))| entry.is_withdrawn && payload.is_some())
}

fn next_batch(state: &State) -> Batch {
    let (header, mut bytes) = (&state.header, 0);
    let writes = state.pending.values().take(limits::BATCH_WRITES);
    let writes = writes.take_while(|entry| {
        bytes += entry.payload.len();
        header.history.is_some() && bytes <= limits::BATCH_BYTES
    });
    let payload = |it: &Entry| (!it.is_withdrawn).then(|| it.payload.clone());
    let writes = writes.map(|it| (it.position.chain, payload(it))).collect();
    Batch {
        writes,
        ..position(state)
    }
}

fn position(State { header, .. }: &State) -> Batch {
    Batch {
        device: header.device,
        history: header.history.clone(),
        acknowledged: header.decided,
        writes: Vec::new(),
    }
}
