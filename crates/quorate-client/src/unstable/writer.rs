//! Idempotency keys, with which a write can be repeated on any peer.
//!
//! The client registers at its first write, and numbers its writes. Each write also names the
//! lowest number that may still be retried, so that the group can forget the results below it.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex},
};

use hyper::{Method, header::HeaderValue};
use quorate_api::{
    failure::{Code, Failure},
    wire::ClientBody,
};
use tokio::time::Instant;

use super::{
    answer::{Answer, foreign, is_error, refuses_token},
    call::ApiRequest,
    session::{Session, locked},
};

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
    /// is repeated for the session's timeout.
    Timeout,
    /// The write is repeated until a peer serves it. If the registration expires meanwhile, the
    /// write may be applied twice.
    Never,
}

#[derive(Debug)]
struct Registration {
    id: String,
    /// The last sequence number, and the numbers of the writes in progress.
    numbers: Mutex<(u64, BTreeSet<u64>)>,
}

/// The key of one write. Its number closes when it is dropped, because no retry can follow.
struct Key {
    registration: Arc<Registration>,
    sequence: u64,
    lowest_open: u64,
}

impl Key {
    fn next(registration: Arc<Registration>) -> Self {
        let (sequence, lowest_open) = {
            let (last, open) = &mut *locked(&registration.numbers);
            *last += 1;
            open.insert(*last);
            (*last, open.first().copied().unwrap_or(*last))
        };
        Self {
            registration,
            sequence,
            lowest_open,
        }
    }

    fn header(&self) -> HeaderValue {
        let text = format!(
            "{}/{}/{}",
            self.registration.id, self.sequence, self.lowest_open
        );
        HeaderValue::try_from(text).expect("the id was checked at the registration")
    }
}

impl Drop for Key {
    fn drop(&mut self) {
        locked(&self.registration.numbers).1.remove(&self.sequence);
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

    /// Sends a write. A failure with [`Code::Timeout`] says whether it may have been applied.
    ///
    /// Cancel-safe, but the write may still be applied.
    pub async fn write(&self, call: ApiRequest, deadline: Deadline) -> Result<Answer, Failure> {
        let mut may_be_applied = false;
        let is_unknown = |it: &Failure| {
            let is_lost = is_error(it, "client_expired") || is_error(it, "answer_dropped");
            // These refuse the retry before the group has seen its key.
            let is_denied = refuses_token(it) || matches!(it.response, Some((401 | 403, _)));
            is_lost || is_denied || is_undecided(it) || it.code == Code::NoQuorum
        };
        match Box::pin(self.send_keyed(call, deadline, &mut may_be_applied)).await {
            Err(failure) if may_be_applied && is_unknown(&failure) => Err(Failure::new(
                Code::Timeout,
                format!("{OUTCOME_UNKNOWN}: {}", failure.message),
                "run `quorate status`; once the group has a quorum, check the result before you \
                 retry",
            )),
            ended => ended,
        }
    }

    /// Like [`Self::write`], but leaves the report of an unknown outcome to the caller.
    pub(crate) async fn send_keyed(
        &self,
        mut call: ApiRequest,
        deadline: Deadline,
        may_be_applied: &mut bool,
    ) -> Result<Answer, Failure> {
        loop {
            let key = Key::next(self.registration(deadline).await?);
            call.headers.insert("quorate-request", key.header());
            match self.send(&call, deadline, may_be_applied).await {
                Err(failure) if is_error(&failure, "client_expired") => {
                    let mut current = self.registration.lock().await;
                    current.take_if(|it| Arc::ptr_eq(it, &key.registration));
                    let is_last = match deadline {
                        Deadline::At(time) => Instant::now() >= time,
                        Deadline::Timeout | Deadline::Never => key.sequence == 1,
                    };
                    // Under a new key, a write that may have been applied could be applied twice.
                    if *may_be_applied || is_last {
                        return Err(failure);
                    }
                }
                ended => return ended,
            }
        }
    }

    async fn registration(&self, deadline: Deadline) -> Result<Arc<Registration>, Failure> {
        let mut current = self.registration.lock().await;
        if let Some(registration) = &*current {
            return Ok(Arc::clone(registration));
        }
        let mut call = ApiRequest::new(Method::POST, "/v1/clients", self.session.selector.timeout);
        if let Deadline::At(_) = deadline {
            call = call.with_allowance();
        }
        // A registration whose response is lost is never used, and expires.
        let answer = match self.send(&call, deadline, &mut false).await {
            // The peer's words are about the registration, which the command's users never see.
            Err(failure) if failure.code == Code::Timeout && deadline == Deadline::Timeout => {
                return Err(Failure::new(
                    Code::Timeout,
                    "the group did not respond in time: nothing was changed",
                    "run `quorate status` to see whether the group has a quorum",
                ));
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
        let numbers = Mutex::default();
        Ok(Arc::clone(
            current.insert(Arc::new(Registration { id, numbers })),
        ))
    }

    async fn send(
        &self,
        call: &ApiRequest,
        deadline: Deadline,
        may_be_applied: &mut bool,
    ) -> Result<Answer, Failure> {
        let (session, repeated) = (&self.session, || call.clone().with_allowance());
        let sent = match deadline {
            Deadline::At(time) => session.send_until(call, time, may_be_applied).await,
            Deadline::Never => session.outlast(&repeated()).await,
            Deadline::Timeout => {
                match session.ask(call.clone()).await {
                    Err(failure) if is_undecided(&failure) => *may_be_applied = true,
                    ended => return ended,
                }
                // A new choice avoids a second wait for a peer that hangs.
                session.choose_again().await;
                session.persist(&repeated(), session.selector.timeout).await
            }
        };
        sent?.0.judged()
    }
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
        let (id, numbers) = ("ab/7".to_owned(), Mutex::default());
        let registration = Arc::new(Registration { id, numbers });
        let next = || Key::next(Arc::clone(&registration));
        let (first, second) = (next(), next());
        assert_eq!(second.header(), "ab/7/2/1");
        drop(first);
        assert_eq!(next().header(), "ab/7/3/2");
        drop(second);
        assert_eq!(next().header(), "ab/7/4/4");
    }
}
