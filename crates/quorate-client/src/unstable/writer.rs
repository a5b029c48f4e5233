//! Idempotency keys, with which a write can be repeated on any peer.
//!
//! The client registers at its first write, and numbers its writes. Each write also names the
//! lowest number that may still be retried, so that the group can forget the results below it.
//! A random nonce ties the key to its write, so that the group refuses the writes of a copy of this
//! process instead of acknowledging them. The registration is released once nothing uses it.
//!
//! The group accepts only `KEY_WINDOW` numbers from the lowest open one. Once a slow write or a
//! burst has used them up, further writes take a new registration, so that they need not wait.

mod numbers;

use std::{
    process,
    sync::{Arc, Mutex},
};

use data_encoding::HEXLOWER;
use hyper::{Method, header::HeaderValue};
use quorate_api::{
    escape,
    failure::{Code, Failure},
    wire::{ClientBody, RegistrationBody, StatusSummary},
};
use quorate_env::unstable::{self as env, Locked as _};
use serde::Deserialize;
use tokio::{
    runtime::Handle,
    time::{Instant, timeout},
};

use crate::limits::{ANSWER_TIME, RELEASE_TIME};

use super::{
    answer::{Answer, foreign, is_error, refuses_token},
    call::ApiRequest,
    endpoint::CallError,
    session::{Session, changed_nothing, is_temporary},
};

pub use numbers::Numbers;

const CLIENTS: &str = "/v1/clients";

/// The first machine version in which a client can release its registration.
const RELEASING_VERSION: u32 = 4;

/// The start of the message about a write with an unknown outcome.
pub(crate) const OUTCOME_UNKNOWN: &str = "the write may or may not have been applied";

/// Sends writes under idempotency keys. Several writes may be in progress at once.
#[derive(Debug)]
pub struct Writer {
    session: Arc<Session>,
    registration: tokio::sync::Mutex<Option<Arc<Registration>>>,
}

/// How long a write is repeated.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Deadline {
    /// No attempt starts after this time. The request must already have its allowance.
    At(Instant),
    /// The write is sent once, with failover. If the group neither serves nor refuses it, the write
    /// is repeated until the session's timeout and [`ANSWER_TIME`] have passed, but for at least
    /// the latter.
    Timeout,
    /// Like `Timeout`, but only a write that may have been applied is repeated.
    Once,
    /// The write is repeated until a peer serves it.
    Never,
}

#[derive(Debug)]
struct Registration {
    numbers: Arc<Numbers>,
    /// The session for the release, and the process that has registered. `None` after the release,
    /// and once the registration has expired or turned out to be shared with another process.
    owner: Mutex<Option<(Arc<Session>, u32)>>,
}

impl Registration {
    /// Returns the release, unless it is not this process's to send.
    fn release(&self) -> Option<impl Future<Output = ()> + use<>> {
        let owner = self.owner.locked().take();
        let (session, _) = owner.filter(|(_, owner)| *owner == process::id())?;
        let call = ApiRequest {
            method: Method::DELETE,
            ..ApiRequest::get(format!("{CLIENTS}/{}", self.numbers.client), RELEASE_TIME)
        };
        Some(async move { drop(session.peer().exchange(call).await) })
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        if let (Some(release), Ok(runtime)) = (self.release(), Handle::try_current()) {
            runtime.spawn(Box::pin(release));
        }
    }
}

/// The key of one write. Its number closes when it is dropped, because no retry can follow.
struct Key {
    registration: Arc<Registration>,
    sequence: u64,
    lowest_open: u64,
    /// The bytes of the response.
    received: usize,
}

impl Key {
    /// Returns `None` if the next number is outside the window.
    fn next(registration: &Arc<Registration>) -> Option<Self> {
        let (sequence, lowest_open) = registration.numbers.open()?;
        Some(Self {
            registration: Arc::clone(registration),
            sequence,
            lowest_open,
            received: 0,
        })
    }

    fn header(&self) -> HeaderValue {
        let text = format!(
            "{}/{}/{}",
            self.registration.numbers.client, self.sequence, self.lowest_open
        );
        HeaderValue::try_from(text).expect("the id was checked at the registration")
    }
}

impl Drop for Key {
    fn drop(&mut self) {
        self.registration
            .numbers
            .close(self.sequence, self.received);
    }
}

impl Writer {
    /// Returns a writer, which registers at its first write.
    pub fn new(session: Arc<Session>) -> Self {
        let registration = tokio::sync::Mutex::default();
        Self {
            session,
            registration,
        }
    }

    /// Sends the only write of a command. The write has an idempotency key if the group can release
    /// the registration afterwards and has room for it.
    pub async fn write_plain(session: Arc<Session>, call: ApiRequest) -> Result<Answer, Failure> {
        if can_release(&session).await? {
            let writer = Self::new(Arc::clone(&session));
            let written = Box::pin(writer.write_if_room(call.clone())).await;
            writer.close().await;
            if let Some(written) = written {
                return written;
            }
        }
        session.ask(call).await
    }

    /// Returns `None` if the group has refused the registration or the key, and changed nothing.
    async fn write_if_room(&self, call: ApiRequest) -> Option<Result<Answer, Failure>> {
        if let Err(failure) = self.registration(None, Deadline::Once).await {
            return match failure.response {
                Some((..500 | 507, _)) => None,
                Some((504, _)) => Some(Err(no_quorum(&self.session).await)),
                _ => Some(Err(failure)),
            };
        }
        match self.write(call, Deadline::Once).await {
            Err(failure) if is_error(&failure, "busy") || refuses_key(&failure) => None,
            ended => Some(ended),
        }
    }

    /// Releases the registration, for at most about a second. If writes are in progress, the last
    /// of them does that in the background. A later write registers again.
    pub async fn close(&self) {
        let close = async {
            let registration = self.registration.lock().await.take();
            let unused = registration.and_then(Arc::into_inner);
            if let Some(release) = unused.and_then(|it| it.release()) {
                release.await;
            }
        };
        let closed = timeout(RELEASE_TIME, Box::pin(close)).await;
        closed.unwrap_or_default();
    }

    /// Sends a write. A failure with [`Code::Timeout`] says whether it may have been applied.
    ///
    /// Cancel-safe, but the write may still be applied.
    pub async fn write(&self, call: ApiRequest, deadline: Deadline) -> Result<Answer, Failure> {
        let mut may_be_applied = false;
        let written = Box::pin(self.send_keyed(call, deadline, &mut may_be_applied)).await;
        written.map_err(|it| {
            // These refuse the retry before the group has seen its key.
            let is_denied = refuses_token(&it) || matches!(it.response, Some((401 | 403, _)));
            let is_unread = matches!(&it.response, Some((408, _))) || is_error(&it, "");
            let is_open = is_denied || is_unread || refuses_key(&it) || is_undecided(&it);
            let is_unknown = may_be_applied && (is_open || it.code == Code::NoQuorum);
            if !is_unknown && !is_error(&it, "answer_dropped") {
                return it;
            }
            // The peer's words are only about the last attempt.
            let cause = it.message.replace(": nothing was changed", "");
            Failure::new(
                Code::Timeout,
                format!("{OUTCOME_UNKNOWN}: {cause}"),
                "run `quorate status`; once the group has a quorum, check the result before you \
                 retry",
            )
        })
    }

    /// Like [`Self::write`], but leaves the report of an unknown outcome to the caller.
    pub(crate) async fn send_keyed(
        &self,
        mut call: ApiRequest,
        deadline: Deadline,
        may_be_applied: &mut bool,
    ) -> Result<Answer, Failure> {
        call.headers.insert("quorate-nonce", nonce()?);
        loop {
            let mut key = self.next_key(deadline).await?;
            call.numbers = Some(Arc::clone(&key.registration.numbers));
            call.headers.insert("quorate-request", key.header());
            match self.send(&call, deadline, may_be_applied).await {
                Err(failure) if refuses_key(&failure) => {
                    // Another process may still be using this registration.
                    key.registration.owner.locked().take();
                    let mut current = self.registration.lock().await;
                    current.take_if(|it| Arc::ptr_eq(it, &key.registration));
                    let is_last = match deadline {
                        Deadline::At(time) => Instant::now() >= time,
                        Deadline::Timeout | Deadline::Once | Deadline::Never => key.sequence == 1,
                    };
                    // Under a new key, a write that may have been applied could be applied twice.
                    if *may_be_applied || is_last {
                        return Err(failure);
                    }
                }
                ended => {
                    key.received = ended.as_ref().map_or(0, |answer| answer.body.len());
                    return ended;
                }
            }
        }
    }

    async fn next_key(&self, deadline: Deadline) -> Result<Key, Failure> {
        let mut full = None;
        loop {
            let registration = self.registration(full.take(), deadline).await?;
            match Key::next(&registration) {
                Some(key) => return Ok(key),
                None => full = Some(registration),
            }
        }
    }

    /// Returns the current registration. Registers if there is none, or if it is `full`.
    async fn registration(
        &self,
        full: Option<Arc<Registration>>,
        deadline: Deadline,
    ) -> Result<Arc<Registration>, Failure> {
        let mut current = self.registration.lock().await;
        if let Some(full) = full {
            current.take_if(|current| Arc::ptr_eq(current, &full));
        }
        if let Some(registration) = &*current {
            return Ok(Arc::clone(registration));
        }
        let mut call = ApiRequest::new(Method::POST, CLIENTS, self.session.selector.timeout)
            .with_json(&RegistrationBody { acknowledges: true });
        if let Deadline::At(_) = deadline {
            call = call.with_allowance();
        }
        // A registration whose response is lost is never used, and expires.
        let answer = match self.send(&call, deadline, &mut false).await {
            // The peer's words are about the registration, which the command's users never see.
            Err(failure)
                if failure.code == Code::Timeout && !matches!(deadline, Deadline::At(_)) =>
            {
                return Err(Failure {
                    message: "the group did not respond in time: nothing was changed".to_owned(),
                    hint: "run `quorate status` to see whether the group has a quorum".to_owned(),
                    ..failure
                });
            }
            Err(failure) if failure.hint.contains("may or may not") => {
                let hint = "nothing was changed; retry, or run `quorate status`".to_owned();
                return Err(Failure { hint, ..failure });
            }
            ended => ended?,
        };
        // A failure without a response would count as an outage.
        let malformed = |failure| Failure {
            response: Some((answer.status.as_u16(), String::new())),
            ..failure
        };
        let ClientBody { client: id } = answer.json().map_err(malformed)?;
        HeaderValue::try_from(&id).map_err(|_| malformed(foreign("the client id is invalid")))?;
        let registration = Registration {
            numbers: Numbers::new(id, Arc::downgrade(&self.session)),
            owner: Mutex::new(Some((Arc::clone(&self.session), process::id()))),
        };
        Ok(Arc::clone(current.insert(Arc::new(registration))))
    }

    async fn send(
        &self,
        call: &ApiRequest,
        deadline: Deadline,
        may_be_applied: &mut bool,
    ) -> Result<Answer, Failure> {
        let (session, began) = (&self.session, Instant::now());
        let (call, patience) = match deadline {
            Deadline::At(time) => {
                return Ok(session.send_until(call, time, may_be_applied).await?.0);
            }
            Deadline::Never => {
                let call = call.clone().with_allowance();
                return session
                    .outlast_write(&call, may_be_applied)
                    .await?
                    .0
                    .judged();
            }
            Deadline::Timeout | Deadline::Once => (call, session.selector.timeout),
        };
        let peer = session.peer();
        let error = match peer.exchange_with_failover(call.clone()).await {
            Ok(answer) => return Ok(answer),
            Err(error) => error,
        };
        let is_in_doubt = !changed_nothing(&error);
        let failure = CallError::failure(error);
        // The outcome of a registration that has used up its time at the peer does not matter.
        let has_timed_out = matches!(&failure.response, Some((504, name)) if !name.is_empty());
        let is_over = !is_in_doubt || (has_timed_out && call.path.starts_with(CLIENTS));
        if !is_undecided(&failure) || (deadline == Deadline::Once && is_over) {
            return Err(failure);
        }
        *may_be_applied |= is_in_doubt;
        let repeated = async {
            // A new choice avoids a second wait for a peer that hangs.
            session.replace(&peer).await;
            let call = call.clone().with_allowance();
            (session.retry(&call, patience, is_temporary, may_be_applied)).await
        };
        let left = patience.saturating_sub(began.elapsed()) + ANSWER_TIME;
        let repeated = call.progress.timeout(left, Box::pin(repeated)).await;
        repeated.ok_or(failure)??.0.judged()
    }
}

/// Returns true if the group would free a registration at once. Released peers cannot. A peer that
/// has applied nothing does not know the version yet, and a key matters more than a registration.
/// A peer that has not joined refuses a registration at once, but holds a write until it joins.
async fn can_release(session: &Session) -> Result<bool, Failure> {
    #[derive(Deserialize)]
    struct Status {
        version: u32,
        applied: Option<u64>,
        genesis: Option<String>,
    }
    let call = ApiRequest::get("/v1/status", session.selector.timeout);
    // After a refusal, the write's own refusal names the cause.
    let answer = session.peer().ask_unjudged(call).await?;
    if answer.is_out_of_contact() {
        // This request has used up the command's time.
        return answer.judged().map(|_| false);
    }
    let status = answer.judged().and_then(|it| it.json::<Status>());
    let status = status.ok().filter(|it| it.genesis.is_some());
    Ok(status.is_some_and(|it| it.version >= RELEASING_VERSION || it.applied == Some(0)))
}

/// Reports a registration that the group has not decided as a peer reports a write without a key.
async fn no_quorum(session: &Session) -> Failure {
    let call = ApiRequest::get("/v1/status", ANSWER_TIME);
    let status = session.peer().ask_once(call).await;
    let status = status.and_then(|it| it.json::<StatusSummary>());
    let why = status
        .ok()
        .and_then(|status| status.standstill.or(status.behind));
    let why = why
        .as_deref()
        .unwrap_or("no leader or no quorum has answered");
    let message = format!("timed out, and nothing was changed: {}", escape::inert(why));
    let hint = "run `quorate status` for the details, then retry";
    Failure::new(Code::NoQuorum, message, hint)
}

fn nonce() -> Result<HeaderValue, Failure> {
    let bytes: [u8; 16] = env::random_bytes().map_err(|error| {
        let message = format!("the system's random source failed: {error}; nothing was changed");
        Failure::new(Code::Failed, message, "check that /dev/urandom is readable")
    })?;
    Ok(HeaderValue::try_from(HEXLOWER.encode(&bytes)).expect("hex digits are a valid header"))
}

/// Returns true if the group has refused the request for its key, and the client must register
/// again.
fn refuses_key(failure: &Failure) -> bool {
    is_error(failure, "client_expired") || is_error(failure, "name_in_use")
}

/// Returns true if the group has neither served nor refused the request. A 5xx without an `error`
/// comes from a proxy, and promises nothing.
fn is_undecided(failure: &Failure) -> bool {
    let response = failure.response.as_ref();
    !refuses_token(failure)
        && matches!(
            response.map(|(status, error)| (*status, error.as_str())),
            None | Some((429 | 502 | 504, _) | (500.., "") | (_, "superseded"))
        )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_names_the_lowest_write_in_progress() {
        let numbers = Numbers::new("ab/7".to_owned(), std::sync::Weak::new());
        let owner = Mutex::default();
        let registration = Arc::new(Registration { numbers, owner });
        let next = || Key::next(&registration).unwrap();
        let (first, second) = (next(), next());
        assert_eq!(second.header(), "ab/7/2/1");
        drop(first);
        assert_eq!(next().header(), "ab/7/3/2");
        drop(second);
        assert_eq!(next().header(), "ab/7/4/4");
    }
}
