//! Client sessions, which make retried writes idempotent (section 6.3 of the Raft dissertation).
//!
//! A writer whose reply is lost can retry and risk a duplicate, or give up and risk a loss. A
//! registered client numbers its writes instead. The group stores the result of each number that is
//! still open, and answers a retry with the stored result.
//!
//! ```text
//! number    1  2  3  4  5  6
//!           closed |  open   next
//!                  `- every write carries the lowest open number; lower results are discarded
//! ```
//!
//! A write takes its number at the first poll. The number closes when the future completes or is
//! dropped, because no retry can follow. The group's memory is therefore bounded by the writes in
//! progress.
//!
//! The core resends a write after a leader change. This module retries writes that were refused or
//! left unanswered, until the deadline. Once an attempt has ended as unknown, the refusal of a
//! later attempt no longer proves that the write was not applied.

mod acknowledge;

use std::{
    collections::BTreeSet,
    fmt,
    future::Future,
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard, Weak, atomic::Ordering::Relaxed},
    task::{Context, Poll, ready},
    time::Duration,
};

use quorate_core::{ClientOp, GroupId, Reply};
use quorate_state::unstable::guard::{
    self, ACKNOWLEDGING_VERSION, Acknowledgement, ClientCommand, Detail, Owner,
};
use tokio::time::{Instant, Sleep};

use self::acknowledge::Acknowledging;
use super::{
    admin::AdminCall,
    group::Group,
    read::Read,
    write::{Committed, Write, WriteCall, WriteError},
};
use crate::{
    base::name::{ClientId, IdempotencyKey},
    mailbox::{
        call::{Call, CallError, IntoRequest},
        group_shared::GroupShared,
        shared::Shared,
    },
    model::query::ReadError,
};

/// A client session, whose writes are applied at most once. Created by [`crate::Group::client`].
/// Clones share the session and its sequence numbers.
///
/// With the built-in collections, the group keeps each result of [`Client::write`] until the client
/// has received it. While there is no room for more, writes with large results wait.
///
/// A session expires once it has been idle for both 15 minutes and 10,000 log entries. Its writes
/// then fail with [`WriteError::Expired`], and the application must register a new client.
#[derive(Clone)]
pub struct Client {
    shared: Arc<Shared>,
    /// Weak, because a client must not keep the files of a closed group open.
    group_shared: Weak<GroupShared>,
    group: GroupId,
    id: ClientId,
    detail: Detail,
    numbers: Arc<Mutex<Numbers>>,
}

/// A client could not be registered, or the result is unknown. Retrying is safe.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ClientError {
    /// Too many writes are in progress, or the group has reached its limit of clients.
    #[error(
        "too many clients are registered or too many writes are in progress (limits: {} clients \
         and {} uncommitted writes per group): try again later",
        quorate_state::limits::CLIENTS,
        quorate_core::limits::WAITING
    )]
    Busy,
    /// There was no leader or no quorum before the deadline.
    #[error("no leader or no quorum before the deadline: no client was registered")]
    Unavailable,
    /// The deadline passed or the network closed while the registration was in progress.
    #[error("it is not known whether a client was registered: register another one")]
    Unknown,
    /// The network is closed on this peer.
    #[error("the network is closed on this peer")]
    Closed,
}

/// The sequence numbers of a client's writes.
#[derive(Debug, Default)]
struct Numbers {
    /// The last number taken.
    last: u64,
    open: BTreeSet<u64>,
    acknowledging: Acknowledging,
}

/// An open sequence number. Dropping it closes the number.
#[derive(Debug)]
pub(crate) struct Number {
    numbers: Arc<Mutex<Numbers>>,
    sequence: u64,
}

/// As [`Group::client`], for a client that belongs to a token if the machine's version has owners.
/// Fails with [`ClientError::Unknown`] if the token is revoked.
///
/// The results of a client that `acknowledges` have empty values in place of previous ones.
pub async fn register_client(
    group: &Group,
    owner: Option<Owner>,
    acknowledges: bool,
) -> Result<Client, ClientError> {
    let owner = match owner {
        Some(owner) if has_version(group, guard::VERSION).await? => Some(owner),
        _ => None,
    };
    let detail = acknowledges.then_some(Detail::WithoutPrevious);
    let client = register(&group.shared, &group.group_shared, owner, detail).await?;
    // This peer may have learned of the upgrade only now.
    if acknowledges {
        client.begin_acknowledging(&mut lock(&client.numbers));
    }
    Ok(client)
}

/// Forgets a client and its outcomes, if the machine's version can.
pub async fn release_client(group: &Group, id: ClientId) -> Result<(), ClientError> {
    change_client(group, id, guard::VERSION, ClientCommand::Release(id.index)).await
}

/// Frees the results of the numbers up to `last` that are not `open`, if the machine's version can.
/// The client must come from [`register_client`].
pub async fn acknowledge_results(
    group: &Group,
    id: ClientId,
    last: u64,
    open: Vec<u64>,
) -> Result<(), ClientError> {
    let command = ClientCommand::Acknowledge(Acknowledgement {
        client: id.index,
        detail: Detail::WithoutPrevious,
        last,
        open: BTreeSet::from_iter(open),
    });
    change_client(group, id, ACKNOWLEDGING_VERSION, command).await
}

/// Commits `command`, if the group has `version` and the client's history.
async fn change_client(
    group: &Group,
    id: ClientId,
    version: u32,
    command: ClientCommand,
) -> Result<(), ClientError> {
    if !has_version(group, version).await?
        || group.group_shared.status.borrow().genesis != Some(id.genesis)
    {
        return Ok(());
    }
    match change_table(&group.shared, group.id(), command).await {
        Ok(Reply::Expired) => Ok(()),
        answer => Err(ClientError::of(&answer)),
    }
}

fn change_table(shared: &Arc<Shared>, group: GroupId, command: ClientCommand) -> Call<AdminCall> {
    let command = command.encode();
    let make = |deadline| ClientOp::Write { command, deadline };
    Call::new(shared, AdminCall::new(group, make))
}

/// Returns true if the group's machine has reached `version`. An earlier version costs a
/// linearizable read, because this peer may only lack the upgrade.
async fn has_version(group: &Group, version: u32) -> Result<bool, ClientError> {
    let is_upgraded = || group.group_shared.status.borrow().version >= version;
    if !is_upgraded() {
        let cursor = match group.snapshot(Read::Linearizable).await {
            Ok(state) => state.cursor(),
            Err(ReadError::Closed) => return Err(ClientError::Closed),
            Err(_) => return Err(ClientError::Unavailable),
        };
        group.group_shared.status_at(cursor).await;
    }
    Ok(is_upgraded())
}

impl ClientError {
    fn of(answer: &Result<Reply, CallError>) -> Self {
        match answer {
            Ok(Reply::Busy) | Err(CallError::Busy) => Self::Busy,
            Ok(Reply::Unavailable) => Self::Unavailable,
            Ok(Reply::Closed) | Err(CallError::Closed) => Self::Closed,
            _ => Self::Unknown,
        }
    }
}

/// Registers a client, which acknowledges its results from the start if it names a `detail`.
///
/// Any other client begins with its first own write. A program may instead make its own keys from
/// [`Client::id`], and nothing would acknowledge those. A plain registration also leaves an empty
/// history free to dissolve.
pub(crate) fn register(
    shared: &Arc<Shared>,
    group_shared: &Arc<GroupShared>,
    owner: Option<Owner>,
    detail: Option<Detail>,
) -> impl Future<Output = Result<Client, ClientError>> + Send + use<> {
    let (shared, group_shared) = (Arc::clone(shared), Arc::clone(group_shared));
    let before = group_shared.status.borrow().genesis;
    let supported = detail.filter(|_| acknowledge::is_supported(&group_shared));
    let command = match supported {
        Some(detail) => Some(ClientCommand::RegisterAcknowledging(owner, detail)),
        None => owner.map(ClientCommand::Register),
    };
    let make = move |deadline| match command.map(ClientCommand::encode) {
        Some(command) => ClientOp::Write { command, deadline },
        None => ClientOp::Register { deadline },
    };
    let call = Call::new(&shared, AdminCall::new(group_shared.group, make));
    async move {
        let cursor = match with_backoff(call, &group_shared).await {
            Ok(Reply::Registered { cursor }) => cursor,
            answer => return Err(ClientError::of(&answer)),
        };
        // The driver publishes the status at the end of the turn in which it replied.
        let mut status = group_shared.status.clone();
        let shown = status.wait_for(|status| status.genesis.is_some() || status.closed);
        let genesis = shown.await.ok().and_then(|status| status.genesis);
        // An id is valid only in the history that registered it. If that history was dropped
        // meanwhile, the status now shows another one.
        let same = genesis.filter(|now| before.is_none_or(|before| before == *now));
        let genesis = same.ok_or(ClientError::Unknown)?;
        let id = ClientId {
            genesis,
            index: cursor.index,
        };
        let mut numbers = Numbers::default();
        numbers.acknowledging.has_begun = supported.is_some();
        Ok(Client {
            shared,
            group_shared: Arc::downgrade(&group_shared),
            group: group_shared.group,
            id,
            detail: detail.unwrap_or(Detail::Whole),
            numbers: Arc::new(Mutex::new(numbers)),
        })
    }
}

/// Awaits a registration. One that times out under a leader doubles the time of the next, because a
/// caller can neither choose that time nor resume the registration.
async fn with_backoff<D>(mut call: Call<D>, group: &GroupShared) -> Result<Reply, CallError>
where
    D: IntoRequest,
    Call<D>: Future<Output = Result<Reply, CallError>>,
{
    let doublings = group.slow_registrations.load(Relaxed);
    let (began, usual) = (Instant::now(), call.timeout());
    call.set_timeout(usual.saturating_mul(2_u32.saturating_pow(doublings)));
    let answer = call.await;
    if began.elapsed() < usual / 2 {
        group.slow_registrations.store(0, Relaxed);
    } else if answer == Ok(Reply::Unknown) && group.status.borrow().leader.is_some() {
        group.slow_registrations.fetch_max(doublings + 1, Relaxed);
    }
    answer
}

impl Client {
    /// Returns the client's id.
    pub fn id(&self) -> ClientId {
        self.id
    }

    /// Gives `write` the next sequence number, and retries it until it is answered or times out.
    /// The write is applied at most once.
    ///
    /// Any number of writes may be in progress, and their sequence numbers do not order them.
    ///
    /// # Errors
    /// See [`WriteError`]. A write to a group other than the client's fails with
    /// [`WriteError::Expired`].
    pub fn write<I, O>(&self, write: Write<I, O>) -> ClientWrite<I, O> {
        ClientWrite {
            client: self.clone(),
            write,
            attempts: None,
            maybe_applied: false,
        }
    }

    /// Takes the next number.
    pub(crate) fn number(&self) -> Number {
        let mut numbers = lock(&self.numbers);
        self.begin_acknowledging(&mut numbers);
        // 2^64 writes take longer than any client lives.
        numbers.last = numbers.last.saturating_add(1);
        let sequence = numbers.last;
        numbers.open.insert(sequence);
        Number {
            numbers: Arc::clone(&self.numbers),
            sequence,
        }
    }
}

impl Number {
    /// Returns the write's idempotency key, with the lowest number that is still open.
    pub(crate) fn name(&self, client: ClientId) -> IdempotencyKey {
        let numbers = lock(&self.numbers);
        IdempotencyKey {
            client,
            sequence: self.sequence,
            open: numbers.open.first().copied().unwrap_or(self.sequence),
        }
    }
}

impl Drop for Number {
    fn drop(&mut self) {
        let mut numbers = lock(&self.numbers);
        numbers.open.remove(&self.sequence);
        numbers.acknowledging.bytes.get_or_insert(0);
    }
}

fn lock(numbers: &Mutex<Numbers>) -> MutexGuard<'_, Numbers> {
    numbers
        .lock()
        .expect("nothing panics while it holds a client's numbers")
}

/// The future of [`Client::write`].
///
/// The write starts at the first poll, and its [`Write::timeout`] counts from then.
/// [`WriteError::Unknown`] is returned only after the retries have ended. Dropping the future stops
/// the retries, and the write is then applied once or not at all.
#[must_use = "a write does nothing unless it is awaited"]
pub struct ClientWrite<I, O> {
    client: Client,
    write: Write<I, O>,
    /// `None` before the first poll.
    attempts: Option<WriteAttempts>,
    /// Whether an earlier attempt may have been applied.
    maybe_applied: bool,
}

/// The retry state of a write in progress.
struct WriteAttempts {
    number: Number,
    payload: WriteCall,
    until: Instant,
    /// The time that the next pause after a refusal lasts longer than [`PAUSE`].
    backoff: Duration,
    /// Set between two attempts.
    pause: Option<Pin<Box<Sleep>>>,
}

/// The pause between two attempts: much shorter than an election, and too short for a user to
/// notice.
const PAUSE: Duration = Duration::from_millis(20);

/// Short enough that a refused write still competes with new ones.
const LONGEST_BACKOFF: Duration = Duration::from_millis(100);

impl<I, O> ClientWrite<I, O> {
    /// Takes a number and makes the first attempt. Does nothing if the write cannot be encoded.
    fn begin(&mut self) {
        let Some((payload, timeout)) = self.write.plan() else {
            return;
        };
        let now = Instant::now();
        self.attempts = Some(WriteAttempts {
            number: self.client.number(),
            payload,
            until: now.checked_add(timeout).unwrap_or(now + FAR),
            backoff: Duration::ZERO,
            pause: None,
        });
        self.attempt();
    }

    fn attempt(&mut self) {
        let Some(attempts) = &mut self.attempts else {
            return;
        };
        if attempts.pause.take().is_some() {
            self.client
                .begin_acknowledging(&mut lock(&self.client.numbers));
        }
        let mut payload = attempts.payload.clone();
        payload.name(attempts.number.name(self.client.id));
        let rest = attempts.until.saturating_duration_since(Instant::now());
        self.write.resend(&self.client.shared, payload, rest);
    }

    /// Returns true if `answer` calls for a retry, and records whether the attempt may have been
    /// applied.
    fn is_to_be_repeated(&mut self, answer: &Result<Reply, CallError>) -> bool {
        let unknown = matches!(answer, Ok(Reply::Unknown | Reply::Superseded));
        self.maybe_applied |= unknown;
        let repeat = unknown
            || matches!(
                answer,
                Ok(Reply::Busy | Reply::Unavailable) | Err(CallError::Busy)
            );
        let Some(attempts) = &mut self.attempts else {
            return false;
        };
        let mut next = Instant::now() + PAUSE;
        if !repeat || next >= attempts.until {
            return false;
        }
        if matches!(answer, Ok(Reply::Busy)) {
            // The group may lack room for the result, and each such attempt costs a log entry.
            self.client.acknowledge();
            next += attempts.backoff.min((attempts.until - next) / 2);
            attempts.backoff = (attempts.backoff * 2 + PAUSE).min(LONGEST_BACKOFF);
        }
        attempts.pause = Some(Box::pin(tokio::time::sleep_until(next)));
        true
    }
}

/// The timeout that replaces one too large to add to an `Instant`.
pub(crate) const FAR: Duration = Duration::from_secs(1 << 30);

impl<I, O> Unpin for ClientWrite<I, O> {}

impl<I, O> Future for ClientWrite<I, O> {
    type Output = Result<Committed<O>, WriteError<I>>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = &mut *self;
        if this.attempts.is_none() {
            this.begin();
        }
        loop {
            if let Some(attempts) = &mut this.attempts
                && let Some(pause) = &mut attempts.pause
            {
                ready!(pause.as_mut().poll(cx));
                this.attempt();
            }
            let answer = ready!(this.write.poll_answer(cx));
            if let Some(answer) = &answer
                && this.is_to_be_repeated(answer)
            {
                continue;
            }
            // Closes the number, because no retry can follow.
            if let Some(attempts) = this.attempts.take()
                && let Some(Ok(Reply::Committed { outcome, .. })) = &answer
            {
                this.client.close(attempts.number, outcome.len());
            }
            if this.write.retries_after(answer.as_ref()) {
                // The exchange is known to have changed nothing. Its retry takes a new number.
                this.maybe_applied = false;
                this.begin();
                continue;
            }
            let done = this.write.interpret(answer);
            return Poll::Ready(match done {
                Err(error) if this.maybe_applied && !is_conclusive(&error) => {
                    Err(WriteError::Unknown)
                }
                done => done,
            });
        }
    }
}

/// Returns true if the error of a retry describes the write as a whole, and not only that attempt.
fn is_conclusive<I>(error: &WriteError<I>) -> bool {
    matches!(
        error,
        WriteError::Unknown
            | WriteError::Dropped { .. }
            | WriteError::Refused(_)
            | WriteError::Decoding { .. }
    )
}

impl<I, O> fmt::Debug for ClientWrite<I, O> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientWrite")
            .field("client", &self.client.id)
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Client").field(&self.id).finish()
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::{GenesisId, Index};

    use super::*;

    #[test]
    fn the_lowest_open_number_travels_with_every_name() {
        let id = ClientId {
            genesis: GenesisId([1; 16]),
            index: Index(3),
        };
        let numbers: Arc<Mutex<Numbers>> = Arc::default();
        let take = || {
            let mut held = lock(&numbers);
            held.last += 1;
            let sequence = held.last;
            held.open.insert(sequence);
            Number {
                numbers: Arc::clone(&numbers),
                sequence,
            }
        };
        let (first, second, third) = (take(), take(), take());
        assert_eq!(third.name(id).to_string(), format!("{id}/3/1"));
        drop(second);
        assert_eq!(third.name(id).open, 1);
        drop(first);
        assert_eq!(third.name(id).to_string(), format!("{id}/3"));
        drop(third);
        assert_eq!(take().name(id).to_string(), format!("{id}/4"));
    }
}
