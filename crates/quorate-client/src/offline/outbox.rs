//! A client's outbox, which queues the bodies of transactions and sends them to `/v1/outbox`.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use data_encoding::HEXLOWER;
use hyper::Method;
use quorate_api::wire::{OutboxBody, OutboxResult, OutboxWrite, QueuedCall};
use quorate_outbox::{Answer, Batch, Failure, Queue, Receipt, limits::BATCH_WRITES};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;
use tokio::time::sleep;

use super::{Offline, OutboxError, OutboxStatus, QueuedWrite, Stop};
use crate::{
    client::{Client, body},
    collections::Fields,
    error::Error,
    limits::{REFUSED_RATE, TRANSFER_SILENCE},
    procedure,
    transaction::Transaction,
};

/// A durable queue of transactions, each of which takes effect exactly once, in the order of the
/// pushes. Created by [`Offline::outbox`].
///
/// A failed condition or a missing right refuses one write, and later writes go on. A write stays
/// listed until it is [dismissed](Self::dismiss). If the future of a method is dropped, its change
/// is made either completely or not at all.
#[derive(Clone, Debug)]
pub struct Outbox(pub(super) Offline);

impl Outbox {
    /// Queues a transaction, and returns its id once it is on the local disk. `label` describes it
    /// to the user. Costs two fsyncs, which concurrent pushes share.
    ///
    /// # Errors
    /// [`OutboxError::Invalid`] for an invalid argument, and for a lock, a lease or a claim, which
    /// would end while the write waits. [`OutboxError::Full`], and the errors of the disk.
    pub async fn push(&self, label: &str, transaction: &Transaction) -> Result<u64, OutboxError> {
        let invalid = |why: &str| OutboxError::Invalid(why.to_owned());
        let lists = transaction.lists().map_err(|it| invalid(&it.to_string()))?;
        let mut elements = lists.values().flatten().peekable();
        if elements.peek().is_none() {
            return Err(invalid("the transaction is empty"));
        }
        if elements.any(needs_lease) {
            return Err(invalid("a lock, a lease or a claim needs a connection"));
        }
        let payload = serde_json::to_vec(&lists).map_err(|it| invalid(&it.to_string()))?;
        self.queue().push(label.to_owned(), payload.into()).await
    }

    /// Queues the call of a procedure as [`Self::push`] queues a transaction. The procedure runs
    /// when the call arrives, and [`Self::call_result`] then has its result. A mirror shows its
    /// writes only after that.
    ///
    /// The call and all later writes wait for as long as no peer offers the procedure.
    ///
    /// # Errors
    /// [`OutboxError::Invalid`] if the arguments have no JSON, [`OutboxError::Full`], and the
    /// errors of the disk.
    pub async fn push_call(
        &self,
        label: &str,
        name: &str,
        arguments: impl Serialize,
    ) -> Result<u64, OutboxError> {
        let arguments = procedure::encode(arguments);
        let call = QueuedCall {
            procedure: name.to_owned(),
            arguments: arguments.map_err(|error| OutboxError::Invalid(error.to_string()))?,
        };
        let payload = serde_json::to_vec(&call).expect("a text and JSON always serialize");
        self.queue().push(label.to_owned(), payload.into()).await
    }

    /// Returns the pending writes and the decided ones that have not been dismissed, oldest first.
    pub fn writes(&self) -> Vec<QueuedWrite> {
        self.queue()
            .writes()
            .iter()
            .map(|it| it.to_write())
            .collect()
    }

    /// Waits until the write `id` is applied or refused, however long that takes. Cancel-safe.
    ///
    /// # Errors
    /// [`OutboxError::Stopped`], [`OutboxError::Unknown`] and [`OutboxError::Closed`].
    pub async fn wait(&self, id: u64) -> Result<QueuedWrite, OutboxError> {
        Ok(self.queue().wait(id).await?.to_write())
    }

    /// Returns the JSON result of each operation that the decided write `id` has run. Returns
    /// `None` if it ran no branch, if it is a withdrawn transaction, or if the results exceed
    /// 16 KiB.
    pub fn results(&self, id: u64) -> Option<Vec<Value>> {
        let entry = self.queue().get(id)?;
        serde_json::from_slice(entry.receipt.as_ref()?.detail.as_ref()?).ok()
    }

    /// Returns the result of the decided call `id`, also after a restart. Does no I/O.
    ///
    /// # Errors
    /// [`OutboxError::Unknown`] or [`OutboxError::Pending`]. [`OutboxError::NoResult`] if the call
    /// was refused, or its result is no `R`.
    pub fn call_result<R: DeserializeOwned>(&self, id: u64) -> Result<R, OutboxError> {
        let entry = self.queue().get(id).ok_or(OutboxError::Unknown(id))?;
        let receipt = entry.receipt.as_ref().ok_or(OutboxError::Pending(id))?;
        let no_result = |reason| OutboxError::NoResult { id, reason };
        let Some(results) = &receipt.detail else {
            let reason = receipt
                .refusal
                .as_deref()
                .unwrap_or("the token may not see it");
            return Err(no_result(reason.to_owned()));
        };
        let [result] = serde_json::from_slice::<[R; 1]>(results)
            .map_err(|error| no_result(error.to_string()))?;
        Ok(result)
    }

    /// Returns the transaction of the write `id`, in the JSON of the HTTP API, unless the write has
    /// been dismissed. An application can build a corrected write from it.
    pub fn transaction(&self, id: u64) -> Option<Value> {
        serde_json::from_slice(&self.queue().get(id)?.payload).ok()
    }

    /// Queues the transaction of the decided write `id` again, as a new write with the same label.
    ///
    /// # Errors
    /// [`OutboxError::Unknown`], [`OutboxError::Pending`], and those of [`Self::push`].
    pub async fn push_again(&self, id: u64) -> Result<u64, OutboxError> {
        self.queue().push_again(id).await
    }

    /// Gives up a pending write, with two fsyncs. Needs no connection, and views leave the write
    /// out at once.
    ///
    /// The write stays pending until the group has decided it. It is then refused, **or applied if
    /// an earlier attempt had arrived**. A decided write is left as it is.
    ///
    /// # Errors
    /// [`OutboxError::Unknown`], and the errors of the disk.
    pub async fn withdraw(&self, id: u64) -> Result<(), OutboxError> {
        self.queue().withdraw(id).await
    }

    /// Removes decided writes, with one fsync. The view of an open mirror keeps their effects.
    /// After a restart, a view lacks them until its mirror has caught up.
    ///
    /// # Errors
    /// [`OutboxError::Pending`], after which none is removed, and the errors of the disk.
    pub async fn dismiss(&self, ids: impl IntoIterator<Item = u64>) -> Result<(), OutboxError> {
        let ids = Vec::from_iter(ids);
        let entries = Vec::from_iter(ids.iter().filter_map(|id| self.queue().get(*id)));
        // A write that got its receipt after this point would be missing from the views.
        if let Some(entry) = entries.iter().find(|it| it.receipt.is_none()) {
            return Err(OutboxError::Pending(entry.id));
        }
        for (mirror, _) in self.0.0.running.lock().await.0.values() {
            mirror.keep_until_mirrored(entries.iter().map(Arc::clone));
        }
        self.queue().dismiss_all(ids).await
    }

    /// Returns the number of pending writes, and why they are not being sent.
    pub fn status(&self) -> OutboxStatus {
        self.queue().status()
    }

    /// Completes at the first change of the writes or the status after this call. Cancel-safe.
    pub fn changed(&self) -> impl Future<Output = ()> + Send + use<> {
        self.queue().changed()
    }

    /// Contacts the group now instead of after the backoff, as when the network has returned.
    pub fn wake(&self) {
        self.queue().wake();
    }

    /// Continues after a [`Stop`] as a new device. With `keep_pending`, the pending writes are sent
    /// as new ones, **although the group may have applied them**. Otherwise they are removed.
    ///
    /// # Errors
    /// [`OutboxError::NotStopped`], and the errors of the disk.
    pub async fn restart(&self, keep_pending: bool) -> Result<(), OutboxError> {
        self.queue().restart(keep_pending).await
    }

    fn queue(&self) -> &Queue {
        &self.0.0.queue
    }
}

fn needs_lease(element: &Fields) -> bool {
    let is = |field: &str, json: &str| element.get(field).is_some_and(|it| it.get() == json);
    element.contains_key("lease") || is("op", "\"claim\"") || is("test", "\"held\"")
}

/// Sends the queue's writes until it is closed.
pub(super) async fn send(client: Client, queue: Queue) {
    // A link that often breaks may never carry a full batch, so a failure shrinks it.
    let most = AtomicUsize::new(BATCH_WRITES);
    let was_refused = AtomicBool::new(false);
    let (client, most, was_refused) = (&client, &most, &was_refused);
    let sender = move |mut batch: Batch| async move {
        let limit = most.load(Relaxed);
        batch.writes.truncate(limit);
        let count = batch.writes.len();
        if was_refused.load(Relaxed) {
            // A quota can stay full for days, and each attempt uploads the whole batch.
            let payloads = batch.writes.iter().filter_map(|it| it.1.as_ref());
            let bytes = payloads.map(|it| it.len() as u64).sum();
            sleep(Duration::from_secs(bytes) / REFUSED_RATE).await;
        }
        let answer = exchange(client, batch).await;
        let code = answer.as_ref().err().and_then(Error::code);
        was_refused.store(
            matches!(code, Some("quota_exceeded" | "missing_right")),
            Relaxed,
        );
        match answer {
            Err(_) if count > 0 => most.store(count.div_ceil(8), Relaxed),
            Ok(_) if count == limit => most.store(BATCH_WRITES.min(2 * limit), Relaxed),
            _ => {}
        }
        answer.map_err(|error| match error.code() {
            Some("outbox_diverged") => Failure::Stop(Stop::Diverged),
            Some("other_history") => Failure::Stop(Stop::OtherHistory),
            _ => Failure::Problem(error.to_string()),
        })
    };
    queue.run(sender).await;
}

pub(super) async fn exchange(client: &Client, batch: Batch) -> Result<Answer, Error> {
    let writes = batch.writes.iter().map(|(chain, payload)| {
        let call = payload
            .as_ref()
            .and_then(|payload| serde_json::from_slice(payload).ok());
        let transaction = payload.as_deref().filter(|_| call.is_none());
        Ok(OutboxWrite {
            chain: HEXLOWER.encode(chain),
            transaction: serde_json::from_slice(transaction.unwrap_or(b"null"))?,
            call,
        })
    });
    let writes: serde_json::Result<_> = writes.collect();
    let request = OutboxBody {
        device: HEXLOWER.encode(&batch.device),
        history: batch.history,
        acknowledged: batch.acknowledged.sequence,
        chain: HEXLOWER.encode(&batch.acknowledged.chain),
        writes: writes.map_err(|it| Error::invalid(format!("a queued write is damaged: {it}")))?,
    };
    let mut request = client
        .request(Method::POST, "/v1/outbox")
        .with_json(&request);
    request.silence = request.silence.max(TRANSFER_SILENCE);
    let OutboxResult { history, receipts } = body(&client.repeat(&request).await?.0)?;
    let receipts = receipts.into_iter().map(|it| Receipt {
        cursor: it.cursor,
        refusal: (it.state != "applied").then(|| it.reason.unwrap_or_default()),
        detail: it.results.and_then(|it| serde_json::to_vec(&it).ok()),
    });
    let receipts = receipts.collect();
    Ok(Answer { history, receipts })
}
