//! [`Outbox`], a member's handle to its durable queue of writes, and the task that sends them.

mod call;
mod content;
pub(crate) mod view;

use std::{
    collections::BTreeSet, fmt, future::Future, path::Path, sync::atomic::Ordering, time::Duration,
};

use bytes::Bytes;
use quorate_core::GenesisId;
use quorate_outbox::{
    Answer, Batch, Failure, Formats, OutboxError, OutboxStatus, Queue, QueuedWrite, Receipt, Stop,
};
use quorate_state::collections::{
    Command, MapOp, Op, QueueOp, Raw, Test,
    lease::Expiry,
    outbox::{self, Action, Verdict},
};
use quorate_state::unstable::devices::WITHDRAWN;
use quorate_state::unstable::guard::Guard;
use tokio::time::{Instant, sleep};

use super::{
    group::Group,
    outbox_batch::{BatchError, Decision},
    procedure::unstable::Sender,
    read::Read,
    write::{Rejected, Undecoded, Write, WriteError},
};
use crate::{
    base::position::{Position, parse_genesis},
    limits::{COMMAND, IDENTITY_TIME, OUTBOX_MIN_RATE, OUTBOX_OPEN_RETRY, OUTBOX_OVERHEAD},
    model::{access::Contact, query::ReadError, status::GroupStatus},
};

/// The machine version of a hold that stands for release 0.1.3.
const RELEASE_0_1_3: u32 = 4;

/// A member's durable queue of writes. Created by [`Group::outbox`]; clones share the queue.
///
/// The outbox holds at most 100,000 pending writes, as many decided ones, and 128 MiB.
#[derive(Clone)]
pub struct Outbox {
    group: Group,
    queue: Queue,
}

impl Group {
    /// Opens this peer's outbox for the group, in its data directory. The writes are sent from then
    /// on until the network closes, so call this after every start.
    ///
    /// The first call reads the queued writes, and later calls return the same outbox. Cancel-safe.
    ///
    /// # Errors
    /// [`OutboxError::Invalid`] without a data directory, [`OutboxError::Storage`], or
    /// [`OutboxError::Closed`] if the network is closed.
    pub async fn outbox(&self) -> Result<Outbox, OutboxError> {
        let why = "this peer has no data directory; set one with `NetworkBuilder::data_dir`";
        let directory = self.shared.data_dir().ok_or_else(|| invalid(why))?;
        if self.group_shared.status.borrow().closed {
            return Err(OutboxError::Closed);
        }
        let queue = self.group_shared.outbox.get_or_try_init(|| async {
            let formats = match self.group_shared.safeguards().held_version {
                Some(RELEASE_0_1_3) => Formats::Release013,
                _ => Formats::All,
            };
            let queue = open(&directory.join(format!("outbox-{}", self.id())), formats).await?;
            let group = self.clone();
            tokio::spawn(
                Outbox {
                    group,
                    queue: queue.clone(),
                }
                .run(),
            );
            Ok(queue)
        });
        let (queue, group) = (queue.await?.clone(), self.clone());
        Ok(Outbox { group, queue })
    }
}

/// This peer has locked the directory, so only the task of a closed network can hold the file.
async fn open(path: &Path, formats: Formats) -> Result<Queue, OutboxError> {
    let until = Instant::now() + IDENTITY_TIME;
    loop {
        match Queue::open_with(path, formats).await {
            Err(OutboxError::InUse(_)) if Instant::now() < until => sleep(OUTBOX_OPEN_RETRY).await,
            opened => return opened,
        }
    }
}

impl Outbox {
    /// Queues a write of a collection handle, or the commit of a transaction, instead of sending
    /// it. Returns its id once it is on the local disk. `label` describes the write to a user.
    ///
    /// Costs two fsyncs, which concurrent pushes share. If the future is dropped, the write is
    /// either queued whole or not at all. A compare-and-exchange compares only encodings.
    ///
    /// # Errors
    /// [`OutboxError::Invalid`] for a write that uses a lease, a lock or a claim, has an
    /// idempotency key, or tests the revision of a pending key. See [`OutboxError`] for the others.
    pub fn push<I, O, L: Into<String>>(
        &self,
        label: L,
        write: Write<I, O>,
    ) -> impl Future<Output = Result<u64, OutboxError>> + Send + use<I, O, L> {
        let (queue, label, command) = (self.queue.clone(), label.into(), self.command(write));
        async move { queue.push(label, command?).await }
    }

    /// Returns the pending writes, and the decided ones until they are dismissed, oldest first.
    pub fn writes(&self) -> Vec<QueuedWrite> {
        self.queue.writes().iter().map(|it| it.to_write()).collect()
    }

    /// Waits until a write is applied or refused. Has no timeout. Cancel-safe.
    ///
    /// # Errors
    /// [`OutboxError::Unknown`], [`OutboxError::Stopped`] or [`OutboxError::Closed`].
    pub async fn wait(&self, id: u64) -> Result<QueuedWrite, OutboxError> {
        Ok(self.queue.wait(id).await?.to_write())
    }

    /// Returns the outcome that the decided write `id` would have returned if it had been awaited,
    /// also after a restart. Does no I/O.
    ///
    /// `like` supplies the types. It is the same operation on the same collection, or a transaction
    /// of the same shape. Its keys and values do not matter, and it is not sent.
    ///
    /// # Errors
    /// [`OutboxError::Unknown`] or [`OutboxError::Pending`]. [`OutboxError::NoResult`] if the state
    /// machine refused the write, the outcome exceeds 16 KiB, or `like` is another kind of write.
    pub fn result<I, O>(&self, id: u64, like: Write<I, O>) -> Result<O, OutboxError> {
        let entry = self.queue.get(id).ok_or(OutboxError::Unknown(id))?;
        let receipt = entry.receipt.as_ref().ok_or(OutboxError::Pending(id))?;
        let no_result = |reason: String| OutboxError::NoResult { id, reason };
        let parts = like.into_parts(self.group.id()).ok();
        let parts = parts.filter(|(command, _)| names(command) == names(&entry.payload));
        let other = "it is another operation than the given one; pass a write like the queued one";
        let (_, decoder) = parts.ok_or_else(|| no_result(other.to_owned()))?;
        let Some(detail) = receipt.detail.clone() else {
            let why = "it has not run, its outcome exceeds 16 KiB, or an earlier release sent it";
            return Err(no_result(why.to_owned()));
        };
        decoder.decode(&detail.into()).map_err(|it| match it {
            Undecoded::Refused(refusal) => no_result(refusal.to_string()),
            Undecoded::Foreign(why) => {
                no_result(format!("{why}; pass a write like the queued one"))
            }
        })
    }

    /// Queues the decided write `id` again, as a new write with the same label.
    ///
    /// # Errors
    /// [`OutboxError::Unknown`], [`OutboxError::Pending`], and those of [`Self::push`].
    pub async fn push_again(&self, id: u64) -> Result<u64, OutboxError> {
        self.queue.push_again(id).await
    }

    /// Gives up a pending write, with two fsyncs. Needs no quorum, and views leave the write out at
    /// once. If the future is dropped, the write may or may not be withdrawn.
    ///
    /// The write stays pending until the group has decided it. It is then refused, **or applied if
    /// an earlier attempt had arrived**. A decided write is left as it is.
    ///
    /// # Errors
    /// [`OutboxError::Unknown`], or a failure of the disk.
    pub async fn withdraw(&self, id: u64) -> Result<(), OutboxError> {
        self.queue.withdraw(id).await
    }

    /// Forgets decided writes, with one fsync. If the future is dropped, all or none are forgotten.
    ///
    /// # Errors
    /// [`OutboxError::Pending`] if one of the writes has no outcome yet. None is then forgotten.
    pub async fn dismiss(&self, ids: impl IntoIterator<Item = u64>) -> Result<(), OutboxError> {
        self.queue.dismiss_all(Vec::from_iter(ids)).await
    }

    /// Returns the number of pending writes, and why they are not being sent. Does no I/O.
    pub fn status(&self) -> OutboxStatus {
        let mut status = self.queue.status();
        if self.group.shared.over.load(Ordering::Acquire) {
            let why = "this data directory is an older copy of a member, so its network has \
                       ended; start it again, and review the pending writes";
            status.problem = Some(why.to_owned());
        }
        status
    }

    /// Returns a future that ends at the first change of the writes or the status after this call.
    pub fn changed(&self) -> impl Future<Output = ()> + Send + use<> {
        self.queue.changed()
    }

    /// Continues after a [`Stop`], as a new device. With `keep_pending` the pending writes are
    /// sent, and **may take effect a second time**. Otherwise they are discarded. A withdrawn write
    /// then ends as refused, even if it was applied before the stop.
    ///
    /// # Errors
    /// [`OutboxError::NotStopped`], or a failure of the disk.
    pub async fn restart(&self, keep_pending: bool) -> Result<(), OutboxError> {
        self.queue.restart(keep_pending).await
    }

    fn command<I, O>(&self, write: Write<I, O>) -> Result<Bytes, OutboxError> {
        let (bytes, _) = write.into_parts(self.group.id()).map_err(|it| match it {
            Rejected::Invalid(why) => invalid(why),
            other => invalid(WriteError::<()>::from(other)),
        })?;
        if bytes.len() > COMMAND - OUTBOX_OVERHEAD {
            return Err(invalid(WriteError::<()>::TooLarge));
        }
        let command = Command::decode(&bytes).map_err(invalid)?;
        let conditions = match &command {
            Command::Transaction { conditions, .. } => &conditions[..],
            _ => &[],
        };
        let has_fence = conditions
            .iter()
            .any(|it| matches!(it.test, Test::Fence(_)));
        if has_fence || command.ops().any(needs_lease) {
            let why =
                "a lease, a lock or a claim would end while the write waits; send it directly";
            return Err(invalid(why));
        }
        if conditions
            .iter()
            .any(|it| view::tests_pending_revision(&it.test))
        {
            let why = "a pending key has no revision yet; compare its value with `value_is`";
            return Err(invalid(why));
        }
        Ok(bytes)
    }

    /// Sends the writes until the network closes.
    async fn run(self) {
        let mut access = self.group.group_shared.access.clone();
        let waking = async {
            // The backoff may be long by the time that a quorum is back.
            while access
                .wait_for(|it| it.contact != Contact::Now)
                .await
                .is_ok()
                && access
                    .wait_for(|it| it.contact == Contact::Now)
                    .await
                    .is_ok()
            {
                self.queue.wake();
            }
        };
        tokio::select! {
            () = self.queue.run(|batch| self.send(batch)) => {}
            () = waking => self.queue.close().await,
        }
    }

    async fn send(&self, batch: Batch) -> Result<Answer, Failure> {
        let history = batch.history.as_deref().map(parse_genesis);
        let history = history.map(|it| it.ok_or(Failure::Stop(Stop::OtherHistory)));
        let acknowledged = outbox::Position {
            sequence: batch.acknowledged.sequence,
            chain: batch.acknowledged.chain,
        };
        let writes = batch.writes.iter().map(|(chain, payload)| match payload {
            Some(command) => (*chain, Action::Run(Raw(command))),
            None => (*chain, WITHDRAWN),
        });
        let writes = Vec::from_iter(writes);
        let (device, history) = (outbox::device(&batch.device), history.transpose()?);
        if self.group.group_shared.access.borrow().contact != Contact::Now {
            // A proposal cannot be cancelled while it waits for a leader, and so not be withdrawn.
            let reached = self.group.snapshot(Read::Linearizable).await;
            let unavailable = || WriteError::Unavailable { value: () }.to_string();
            reached.map_err(|_| Failure::Problem(unavailable()))?;
        }
        // The batch crosses this member's link twice: to the leader, and back in the log.
        let bytes: usize = batch
            .writes
            .iter()
            .flat_map(|it| &it.1)
            .map(Bytes::len)
            .sum();
        let transfer = Duration::from_secs(2 * bytes as u64 / u64::from(OUTBOX_MIN_RATE));
        let timeout = self.group.shared.timeout.saturating_add(transfer);
        let began = Instant::now();
        let sender = Sender {
            name: None,
            guard: Guard::default(),
            timeout,
        };
        let sent = self
            .group
            .submit_guarded_outbox(device, sender, history, acknowledged, &writes);
        let sent = tokio::select! {
            biased;
            () = self.path_changed(), if !transfer.is_zero() => Err(WriteError::Unknown.into()),
            sent = sent => sent,
        };
        let (genesis, decisions) = sent.map_err(|error| match error {
            BatchError::Diverged | BatchError::Retired => Failure::Stop(Stop::Diverged),
            BatchError::OtherHistory => Failure::Stop(Stop::OtherHistory),
            other => Failure::Problem(other.to_string()),
        })?;
        if let Some(last) = decisions.last() {
            // A write that is dismissed before this peer has applied it would be missing in views.
            while let Err(error) = self.group.snapshot(Read::AtLeast(last.cursor)).await {
                if error != ReadError::Unavailable || began.elapsed() >= timeout {
                    return Err(Failure::Problem(error.to_string()));
                }
            }
        }
        let receipts = decisions.iter().map(|it| receipt(genesis, it));
        Ok(Answer {
            history: genesis.to_string(),
            receipts: receipts.collect(),
        })
    }

    /// Waits until the term changes, or the link to the present leader does. Either may lose a
    /// batch, which would otherwise be noticed only at its timeout.
    async fn path_changed(&self) {
        let mut status = self.group.group_shared.status.clone();
        let leader = status.borrow().leader.map(|it| it.peer);
        let path = |status: &GroupStatus| {
            let link = status.peers.iter().find(|it| Some(it.peer) == leader);
            (status.term, link.map(|it| (it.link, it.since)))
        };
        let before = path(&status.borrow());
        drop(status.wait_for(|it| path(it) != before).await);
    }
}

fn receipt(genesis: GenesisId, decision: &Decision) -> Receipt {
    let detail = decision.detail.as_deref();
    let outcome = detail.filter(|_| decision.verdict != Verdict::Skipped);
    Receipt {
        cursor: Position::new(genesis, decision.cursor).to_string(),
        refusal: decision.refusal(),
        detail: outcome.map(<[u8]>::to_vec),
    }
}

/// Returns the collections that a command names.
fn names(command: &[u8]) -> Option<BTreeSet<&str>> {
    let command = Command::decode(command).ok()?;
    Some(command.ops().filter_map(Op::name).collect())
}

fn needs_lease(op: &Op<'_>) -> bool {
    match op {
        Op::Map {
            op: MapOp::Put { expiry, .. },
            ..
        } => matches!(expiry, Some(Expiry::Lease(_))),
        Op::Queue { op, .. } => !matches!(
            op,
            QueueOp::Push(_) | QueueOp::PushAfter(..) | QueueOp::SkipTo(_) | QueueOp::Remove(_)
        ),
        op => matches!(op, Op::Lease(_)),
    }
}

fn invalid(why: impl ToString) -> OutboxError {
    OutboxError::Invalid(why.to_string())
}

impl fmt::Debug for Outbox {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Outbox").field(&self.status()).finish()
    }
}
