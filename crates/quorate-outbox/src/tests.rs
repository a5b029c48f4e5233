//! The queue against a sender that the test answers by hand.

use std::path::Path;

use bytes::Bytes;
use redb::{ReadableDatabase as _, TableDefinition};
use tokio::sync::{mpsc, oneshot};

use crate::{
    Answer, Batch, Failure, OutboxError, Position, Queue, Receipt, Stop, WriteState, limits,
    open_database,
};

type Reply = oneshot::Sender<Result<Answer, Failure>>;

struct Device {
    queue: Queue,
    batches: mpsc::Receiver<(Batch, Reply)>,
    task: tokio::task::JoinHandle<()>,
}

impl Device {
    async fn open(path: &Path) -> Self {
        let (queue, (sender, batches)) = (Queue::open(path).await.unwrap(), mpsc::channel(1));
        let running = queue.clone();
        let send = move |batch| {
            let (reply, answer) = oneshot::channel();
            sender.try_send((batch, reply)).unwrap();
            async { answer.await.unwrap() }
        };
        let task = tokio::spawn(async move { running.run(send).await });
        Self {
            queue,
            batches,
            task,
        }
    }

    async fn push(&self, text: &'static str) -> u64 {
        self.queue.push(text.into(), text.into()).await.unwrap()
    }

    /// Answers batches without writes for `history`, and returns the first one with writes.
    async fn next(&mut self, history: &str) -> (Batch, Reply) {
        loop {
            match self.batches.recv().await.unwrap() {
                (batch, reply) if batch.writes.is_empty() => answer(reply, history, &[]),
                found => return found,
            }
        }
    }

    async fn kill(self) {
        self.task.abort();
        self.queue.close().await;
    }

    fn is_settled(&self) -> bool {
        self.queue.0.settled.try_read().is_ok()
    }
}

fn answer(reply: Reply, history: &str, refusals: &[Option<&str>]) {
    let receipts = refusals.iter().map(|refusal| Receipt {
        cursor: "c".to_owned(),
        refusal: refusal.map(str::to_owned),
        detail: None,
    });
    let (history, receipts) = (history.to_owned(), receipts.collect());
    reply.send(Ok(Answer { history, receipts })).unwrap();
}

#[tokio::test]
async fn a_write_without_a_stored_receipt_is_sent_again_unchanged() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("new/outbox");
    let mut device = Device::open(&path).await;
    let ids = [device.push("a").await, device.push("b").await];
    assert!(device.is_settled());
    let (first, _unanswered) = device.next("h").await;
    assert_eq!(first.history.as_deref(), Some("h"));
    assert!(!device.is_settled());
    device.kill().await;

    let mut device = Device::open(&path).await;
    assert!(!device.is_settled());
    // A check of the position would report a divergence now.
    let (again, reply) = device.batches.recv().await.unwrap();
    assert_eq!((again.device, &again.writes), (first.device, &first.writes));
    let problem = Failure::Problem("revoked".to_owned());
    reply.send(Err(problem)).unwrap();
    let (_, reply) = device.next("h").await;
    assert_eq!(device.queue.status().problem.unwrap(), "revoked");
    answer(reply, "h", &[Some("no")]);
    let (rest, reply) = device.next("h").await;
    let (sequence, chain) = (1, first.writes[0].0);
    assert_eq!(rest.acknowledged, Position { sequence, chain });
    assert_eq!(rest.writes, first.writes[1..]);
    let pending = device.queue.dismiss(ids[1]).await;
    assert_eq!(pending, Err(OutboxError::Pending(ids[1])));
    answer(reply, "h", &[None]);
    drop(device.queue.settled().await);
    let (last, _unanswered) = device.batches.recv().await.unwrap();
    assert_eq!((last.acknowledged.sequence, last.writes.len()), (2, 0));
    device.queue.dismiss(ids[1]).await.unwrap();
    device.kill().await;

    let queue = Queue::open(&path).await.unwrap();
    let state = queue.wait(ids[0]).await.unwrap().to_write().state;
    assert!(matches!(state, WriteState::Refused { reason, .. } if reason == "no"));
    assert_eq!(queue.wait(ids[1]).await, Err(OutboxError::Unknown(ids[1])));
    assert_eq!(queue.push(String::new(), Bytes::new()).await, Ok(3));
}

#[tokio::test]
async fn a_stop_is_durable_and_a_restart_continues_as_a_new_device() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("outbox");
    let mut device = Device::open(&path).await;
    let id = device.push("a").await;
    let early = device.queue.restart(true).await;
    assert_eq!(early, Err(OutboxError::NotStopped));
    let (first, reply) = device.next("h").await;
    answer(reply, "other", &[None]);
    let stopped = Err(OutboxError::Stopped(Stop::OtherHistory));
    assert_eq!(device.queue.wait(id).await, stopped);
    device.kill().await;

    let mut device = Device::open(&path).await;
    assert_eq!(device.queue.wait(id).await, stopped);
    assert!(device.is_settled());
    device.queue.restart(true).await.unwrap();
    let (batch, reply) = device.next("other").await;
    assert_ne!(batch.device, first.device);
    assert_eq!(batch.acknowledged, Position::default());
    assert_eq!(batch.writes, first.writes);
    reply.send(Err(Failure::Stop(Stop::Diverged))).unwrap();
    device.queue.wait(id).await.unwrap_err();
    device.queue.restart(false).await.unwrap();
    assert_eq!(device.queue.writes(), []);
}

#[tokio::test]
async fn a_queue_adopts_another_history_only_until_it_has_sent_a_write() {
    let directory = tempfile::tempdir().unwrap();
    let mut device = Device::open(&directory.path().join("outbox")).await;
    let id = device.push("a").await;
    let refusal = || Err(Failure::Stop(Stop::OtherHistory));
    device.next("old").await.1.send(refusal()).unwrap();
    let (batch, reply) = device.next("new").await;
    assert_eq!(batch.history.as_deref(), Some("new"));
    reply.send(Err(Failure::Problem("lost".into()))).unwrap();
    device.next("new").await.1.send(refusal()).unwrap();
    let stopped = Err(OutboxError::Stopped(Stop::OtherHistory));
    assert_eq!(device.queue.wait(id).await, stopped);
}

#[tokio::test]
async fn a_restart_sends_only_the_writes_that_are_not_withdrawn() {
    let directory = tempfile::tempdir().unwrap();
    let mut device = Device::open(&directory.path().join("outbox")).await;
    let writes = ["a", "b"].map(|it| (String::new(), Bytes::from(it)));
    let ids = device.queue.push_all(writes.into()).await.unwrap();
    let (_, reply) = device.next("h").await;
    reply.send(Err(Failure::Stop(Stop::Diverged))).unwrap();
    device.queue.wait(ids[0]).await.unwrap_err();
    device.queue.withdraw(ids[0]).await.unwrap();
    device.queue.restart(true).await.unwrap();
    let (batch, _reply) = device.next("h").await;
    let writes = batch.writes.into_iter();
    assert_eq!(
        Vec::from_iter(writes.map(|it| it.1)),
        [None, Some("b".into())]
    );
}

#[tokio::test]
async fn a_truncated_file_is_refused_with_a_next_step() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("outbox");
    let device = Device::open(&path).await;
    device.push("a").await;
    device.kill().await;
    let file = std::fs::File::options().write(true).open(&path).unwrap();
    file.set_len(file.metadata().unwrap().len() - 1).unwrap();
    let error = Queue::open(&path).await.unwrap_err().to_string();
    assert!(error.contains("move the file away"), "{error}");
}

#[tokio::test]
async fn limits_refuse_a_whole_push_and_bound_a_batch() {
    let directory = tempfile::tempdir().unwrap();
    let mut device = Device::open(&directory.path().join("outbox")).await;
    let queue = device.queue.clone();
    let writes = |count, size| vec![(String::new(), Bytes::from(vec![0; size])); count];
    let large = queue.push_all(writes(1, limits::WRITE_BYTES + 1)).await;
    assert!(matches!(large, Err(OutboxError::Invalid(_))));
    for too_much in [writes(limits::PENDING + 1, 0), writes(129, 1 << 20)] {
        assert_eq!(queue.push_all(too_much).await, Err(OutboxError::Full));
    }
    let all = [writes(513, 1), writes(1, limits::WRITE_BYTES)].concat();
    assert_eq!(queue.push_all(all).await.unwrap()[0], 1);
    for count in [512, 1, 1] {
        let (batch, reply) = device.next("h").await;
        assert_eq!(batch.writes.len(), count);
        answer(reply, "h", &vec![None; count]);
    }
}

#[tokio::test]
async fn concurrent_pushes_keep_their_order_and_the_file_has_one_owner() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("outbox");
    let queue = Queue::open(&path).await.unwrap();
    let push = || queue.push(String::new(), Bytes::new());
    let ids = tokio::join!(biased; push(), push(), push());
    assert_eq!(ids, (Ok(1), Ok(2), Ok(3)));
    let second = Queue::open(&path).await.unwrap_err();
    assert_eq!(second, OutboxError::InUse(path.clone()));
    #[cfg(unix)]
    {
        use std::os::unix::fs::MetadataExt as _;
        assert_eq!(path.metadata().unwrap().mode() & 0o777, 0o600);
    }
    queue.close().await;
    assert_eq!(push().await, Err(OutboxError::Closed));

    std::fs::write(&path, "something else").unwrap();
    let foreign = Queue::open(&path).await.unwrap_err();
    assert!(matches!(foreign, OutboxError::Storage { .. }));
    assert_eq!(std::fs::read(&path).unwrap(), b"something else");
}

/// The rows of format 1, which must never change: the header, a refused write and a pending one.
const FORMAT_1: [(&str, u64, &[u8]); 3] = [
    (
        "outbox",
        0,
        b"\x01dddddddddddddddd\x01\x01h\x01aaaaaaaaaaaaaaaa\x02bbbbbbbbbbbbbbbb\x09\x01\x01",
    ),
    (
        "outbox-writes",
        8,
        b"\x01aaaaaaaaaaaaaaaa\x04milk\x02p1\x01\x01c\x01\x02no\x01\x01r",
    ),
    ("outbox-writes", 9, b"\x02bbbbbbbbbbbbbbbb\x03tea\x02p2\x00"),
];

fn put_rows(path: &Path, rows: &[(&str, u64, &[u8])]) {
    let database = open_database(path).unwrap();
    let transaction = database.begin_write().unwrap();
    for (table, key, value) in rows {
        let table = transaction.open_table(TableDefinition::<u64, &[u8]>::new(table));
        table.unwrap().insert(key, value).unwrap();
    }
    transaction.commit().unwrap();
}

#[tokio::test]
async fn format_1_is_read_and_written_and_a_later_one_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("outbox");
    put_rows(&path, &FORMAT_1);
    let queue = Queue::open(&path).await.unwrap();
    let (status, writes) = (queue.status(), queue.writes());
    assert_eq!(
        (status.pending, status.stopped),
        (1, Some(Stop::OtherHistory))
    );
    assert_eq!(queue.device(), [b'd'; 16]);
    let receipt = writes[0].receipt.as_ref().unwrap();
    assert_eq!(receipt.refusal.as_deref(), Some("no"));
    assert_eq!(
        (&*writes[1].label, &*writes[1].payload),
        ("tea", &b"p2"[..])
    );
    let rewritten = queue.update(move |_, change| {
        change.put = writes.iter().map(|it| (**it).clone()).collect();
        Ok(())
    });
    rewritten.await.unwrap();
    queue.close().await;
    let database = open_database(&path).unwrap();
    for (table, key, value) in FORMAT_1 {
        let table = TableDefinition::<u64, &[u8]>::new(table);
        let table = database.begin_read().unwrap().open_table(table).unwrap();
        assert_eq!(table.get_owned(key).unwrap().unwrap().value(), value);
    }
    drop(database);

    put_rows(&path, &[("outbox", 0, b"\x03")]);
    let later = Queue::open(&path).await.unwrap_err().to_string();
    assert!(later.contains("format 3"), "{later}");
}

#[tokio::test]
async fn damage_to_the_last_push_is_reported_after_a_crash() {
    const LAST: &[u8] = b"the last payload";
    let directory = tempfile::tempdir().unwrap();
    let [path, crashed] = ["outbox", "crashed"].map(|it| directory.path().join(it));
    let queue = Queue::open(&path).await.unwrap();
    for payload in [b"the first payload", LAST] {
        queue.push(String::new(), payload.into()).await.unwrap();
    }
    // The file of an open queue is what a crash leaves.
    let mut bytes = std::fs::read(&path).unwrap();
    std::fs::write(&crashed, &bytes).unwrap();
    assert_eq!(Queue::open(&crashed).await.unwrap().writes().len(), 2);
    let at = bytes.windows(LAST.len()).position(|it| it == LAST).unwrap();
    bytes[at] ^= 1;
    std::fs::write(&crashed, &bytes).unwrap();
    let error = Queue::open(&crashed).await.unwrap_err().to_string();
    assert!(error.contains("move the file away"), "{error}");
}

#[tokio::test]
async fn the_stored_ids_of_withdrawn_writes_are_read() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("outbox");
    put_rows(&path, &FORMAT_1);
    let database = open_database(&path).unwrap();
    let transaction = database.begin_write().unwrap();
    let table = transaction.open_table(TableDefinition::<u64, ()>::new("outbox-withdrawn"));
    table.unwrap().insert(9, ()).unwrap();
    transaction.commit().unwrap();
    drop(database);
    let writes = Queue::open(&path).await.unwrap().writes();
    assert_eq!(
        [writes[0].is_withdrawn, writes[1].is_withdrawn],
        [false, true]
    );
}
