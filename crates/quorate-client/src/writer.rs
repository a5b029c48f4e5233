//! Idempotency keys, with which a write can be repeated on any peer.
//!
//! The client registers at its first write, and numbers its writes. Each write also names the
//! lowest number that may still be retried, so that the group can forget the results below it.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex},
};

use hyper::{Method, header::HeaderValue};
use quorate_api::wire::ClientBody;
use tokio::time::Instant;

use crate::{
    client::{Client, body},
    error::{Error, ErrorKind},
    unstable::{answer::Answer, call::ApiRequest, session::locked},
};

/// The client's registration, once it has written.
#[derive(Debug, Default)]
pub(crate) struct Writer(tokio::sync::Mutex<Option<Arc<Registration>>>);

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

    fn header(&self) -> Result<HeaderValue, Error> {
        let text = format!(
            "{}/{}/{}",
            self.registration.id, self.sequence, self.lowest_open
        );
        HeaderValue::try_from(text).map_err(|_| Error::foreign("the client id is invalid"))
    }
}

impl Drop for Key {
    fn drop(&mut self) {
        locked(&self.registration.numbers).1.remove(&self.sequence);
    }
}

impl Client {
    /// Sends a write until a peer answers, and converts the response with `parse`.
    pub(crate) async fn write<T>(
        &self,
        request: ApiRequest,
        parse: impl FnOnce(&Answer) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let mut may_be_applied = false;
        let flag = &mut may_be_applied;
        let answer = self
            .call(move |deadline| self.send_keyed(request, deadline, flag))
            .await;
        answer.and_then(|answer| parse(&answer)).map_err(|error| {
            match may_be_applied || error.code() == Some("answer_dropped") {
                true => error.reported_as(
                    ErrorKind::OutcomeUnknown,
                    "the write may or may not have been applied",
                ),
                false => error,
            }
        })
    }

    async fn send_keyed(
        &self,
        mut request: ApiRequest,
        deadline: Instant,
        may_be_applied: &mut bool,
    ) -> Result<Answer, Error> {
        loop {
            let key = Key::next(self.registration(deadline).await?);
            request.headers.insert("quorate-request", key.header()?);
            match self.send(&request, deadline, may_be_applied).await {
                Err(error) if error.code() == Some("client_expired") => {
                    let mut current = self.shared.writer.0.lock().await;
                    current.take_if(|it| Arc::ptr_eq(it, &key.registration));
                    // Under a new key, a write that may have been applied could be applied twice.
                    if *may_be_applied || Instant::now() >= deadline {
                        return Err(error);
                    }
                }
                ended => return ended.map(|(answer, _)| answer),
            }
        }
    }

    async fn registration(&self, deadline: Instant) -> Result<Arc<Registration>, Error> {
        let mut current = self.shared.writer.0.lock().await;
        if let Some(registration) = &*current {
            return Ok(Arc::clone(registration));
        }
        // A registration whose response is lost is never used, and expires.
        let request = self.request(Method::POST, "/v1/clients");
        let (answer, _) = self.send(&request, deadline, &mut false).await?;
        let ClientBody { client: id } = body(&answer)?;
        let numbers = Mutex::default();
        Ok(Arc::clone(
            current.insert(Arc::new(Registration { id, numbers })),
        ))
    }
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
        assert_eq!(second.header().unwrap(), "ab/7/2/1");
        drop(first);
        assert_eq!(next().header().unwrap(), "ab/7/3/2");
        drop(second);
        assert_eq!(next().header().unwrap(), "ab/7/4/4");
    }
}
