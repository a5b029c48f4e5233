//! [`Delivery`], a run that the group counts before its closure starts.
//!
//! A closure that ends its process cannot report its failure. So a delivery first stores two items:
//!
//! - Its [`Record`] counts it as a crash. Any orderly end takes that back.
//! - A key in [`RUNNING`] keeps other peers from starting the same work. The peer renews the key's
//!   TTL, so after a crash that TTL is the backoff. A TTL runs only while the group has a quorum.
//!
//! Both only order work. The conditions of a commit still ensure that it applies once.

use std::time::Duration;

use quorate_env::unstable as env;
use quorate_state::collections::Kind;
use serde::{Deserialize, Serialize};
use tokio::{
    sync::{oneshot, watch},
    time::{sleep, timeout},
};

use super::{LOG, Procedures, run::unreadable, subject::Subject};
use crate::{
    api::{
        collection::{Named, handle::Handle},
        group::Group,
        lease::is_transient,
        map::Map,
        read::Read,
        write::{Committed, Write, WriteError},
    },
    limits::{BACKGROUND_TIMEOUT, CRASH_PAUSE, CRASHES},
    mailbox::request::WriteClass,
    model::snapshot::Snapshot,
};

/// The subjects that are running, or whose last run has failed.
pub(super) const RECORDS: Named<Map<Subject, Record>> = Named::new("quorate.deliveries");

/// The subjects that no peer may start now, with the token of the delivery that has said so.
pub(super) const RUNNING: Named<Map<Subject, u64>> = Named::new("quorate.running");

/// The interval of the renewals, and of the retries of a delivery's end.
const RENEWAL: Duration = Duration::from_secs(1);

/// The TTL of a queued call's record. Nothing else removes it if the device never returns.
const CALL_RECORD_TTL: Duration = Duration::from_secs(24 * 60 * 60);

/// The history of one subject.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Record {
    /// The latest runs that have not reported their end, including one that is running.
    pub(super) crashes: u32,
    /// The runs that have reported a failure.
    pub(super) failures: u32,
    /// The last delivery of a job that has reported its end.
    pub(super) reported: u32,
    /// Identifies the delivery that wrote the record.
    pub(super) token: u64,
    /// The last error of a schedule, or of a job in `NAME.failed`.
    pub(super) error: String,
}

/// A delivery that is about to start.
#[derive(Clone)]
pub(super) struct Plan {
    pub(super) subject: Subject,
    /// The key in [`RUNNING`].
    pub(super) exclusion: Subject,
    /// The stored record. The delivery starts only if it is unchanged.
    pub(super) before: Option<Record>,
    /// Whether the stored record does not decode, so that the delivery replaces it.
    is_damaged: bool,
    /// The count if this delivery ends its process.
    pub(super) crashes: u32,
    /// The pause in that case.
    pub(super) pause: Duration,
}

/// A recorded run. Dropping it restores the earlier record.
pub(super) struct Delivery(oneshot::Sender<End>);

/// What a delivery leaves behind.
#[derive(Default)]
pub(super) struct End {
    pub(super) record: Option<Record>,
    pub(super) pause: Option<Duration>,
}

/// The task that stores, renews and ends one delivery.
struct Keeper {
    group: Group,
    plan: Plan,
    record: Record,
}

/// Returns the record of `subject`. One that does not decode counts as none.
pub(super) fn record_of(state: &Snapshot, subject: &Subject) -> Option<Record> {
    state.get::<Subject, Record>(RECORDS.name(), subject).ok()?
}

pub(super) fn is_running(state: &Snapshot, exclusion: &Subject) -> bool {
    matches!(
        state.get::<Subject, u64>(RUNNING.name(), exclusion),
        Ok(Some(_))
    )
}

impl Record {
    /// Returns the reason why the latest run of a schedule or a migration has failed.
    pub(super) fn into_error(self) -> Option<String> {
        if self.crashes >= CRASHES {
            return Some("several processes ended while they ran it".to_owned());
        }
        (self.failures > 0).then_some(self.error)
    }
}

impl Plan {
    pub(super) fn new(state: &Snapshot, subject: Subject) -> Self {
        let before = record_of(state, &subject);
        Self {
            is_damaged: state
                .get::<Subject, Record>(RECORDS.name(), &subject)
                .is_err(),
            exclusion: subject.clone(),
            subject,
            crashes: before
                .as_ref()
                .map_or(1, |record| record.crashes.saturating_add(1)),
            before,
            pause: CRASH_PAUSE,
        }
    }
}

impl Delivery {
    pub(super) fn end(self, end: End) {
        drop(self.0.send(end));
    }
}

impl Procedures {
    /// Returns a linearizable state in which no delivery holds `exclusion`. Cancel-safe.
    pub(super) async fn vacancy(&self, exclusion: &Subject) -> Result<Snapshot, WriteError<()>> {
        let handle = Handle::new(&self.0.group, RUNNING.name());
        let prefix = handle.prefix(Kind::Map, &[]).unwrap_or_default();
        let vacant = handle.wait(prefix, |state| {
            Ok((!is_running(state, exclusion)).then(|| state.clone()))
        });
        vacant.await.map_err(unreadable)
    }

    /// Records a delivery. Returns `None` if another peer was first. Cancel-safe.
    pub(super) async fn deliver(&self, plan: Plan) -> Result<Option<Delivery>, WriteError<()>> {
        let is_stopping = self.0.is_stopping.subscribe();
        if *is_stopping.borrow() {
            return Err(WriteError::Closed { value: () });
        }
        let keeper = Keeper {
            group: self.0.group.clone(),
            record: Record {
                crashes: plan.crashes,
                token: env::random(),
                ..plan.before.clone().unwrap_or_default()
            },
            plan,
        };
        let (report, begun) = oneshot::channel();
        let (end, ended) = oneshot::channel();
        self.spawn(keeper.run(report, ended, is_stopping));
        let has_begun = begun
            .await
            .unwrap_or(Err(WriteError::Closed { value: () }))?;
        Ok(has_begun.then_some(Delivery(end)))
    }
}

impl Keeper {
    async fn run(
        self,
        report: oneshot::Sender<Result<bool, WriteError<()>>>,
        ended: oneshot::Receiver<End>,
        mut is_stopping: watch::Receiver<bool>,
    ) {
        let begun = self.begin().await;
        let may_have_begun = begun
            .as_ref()
            .map_or_else(|error| !error.is_surely_not_applied(), |has| *has);
        drop(report.send(begun));
        if !may_have_begun {
            return;
        }
        let end = tokio::select! {
            biased;
            end = ended => end.ok(),
            _ = is_stopping.changed() => None,
            // A closure that hangs counts like one that has ended its process.
            _ = timeout(BACKGROUND_TIMEOUT * 4, self.renew()) => return,
        };
        let end = end.unwrap_or_else(|| End {
            record: self.plan.before.clone(),
            pause: None,
        });
        while self
            .finish(&end)
            .await
            .is_err_and(|error| is_transient(&error))
        {
            sleep(RENEWAL).await;
        }
    }

    async fn begin(&self) -> Result<bool, WriteError<()>> {
        let (records, running) = (
            self.group.collection(RECORDS),
            self.group.collection(RUNNING),
        );
        let Plan {
            subject,
            exclusion,
            pause,
            ..
        } = &self.plan;
        let is_unchanged = match &self.plan.before {
            Some(record) => records.value_is(subject, record),
            None if self.plan.is_damaged => records.has_key(subject),
            None => records.lacks_key(subject),
        };
        let exclude = running.insert_with_ttl(exclusion.clone(), self.record.token, *pause);
        let begin = self
            .group
            .transaction()
            .when(is_unchanged)
            .when(running.lacks_key(exclusion));
        let begin = begin
            .then((self.store(Some(&self.record)), exclude))
            .commit();
        let done = self.send(begin).await?;
        if !done.outcome.succeeded() {
            drop(self.group.snapshot(Read::AtLeast(done.cursor)).await);
            return Ok(false);
        }
        // The first crash may be the fault of anything that ran in that process.
        if self.plan.crashes > 2 {
            let (kind, name, id) = subject.fields();
            let crashes = self.plan.crashes - 1;
            tracing::warn!(target: LOG, kind, name, id, crashes, "starting a suspected closure");
        }
        Ok(true)
    }

    async fn renew(&self) {
        loop {
            sleep(RENEWAL).await;
            drop(self.exclude(Some(self.plan.pause)).await);
        }
    }

    /// The record comes first, because the next delivery reads it once the exclusion has ended.
    async fn finish(&self, end: &End) -> Result<(), WriteError<()>> {
        let is_own = self
            .group
            .collection(RECORDS)
            .value_is(&self.plan.subject, &self.record);
        let store = self
            .group
            .transaction()
            .when(is_own)
            .then(self.store(end.record.as_ref()));
        let (stored, excluded) =
            futures::future::join(self.send(store.commit()), self.exclude(end.pause)).await;
        stored.and(excluded)
    }

    /// Keeps other peers away for `pause`, or admits them. Does nothing after a takeover.
    async fn exclude(&self, pause: Option<Duration>) -> Result<(), WriteError<()>> {
        let running = self.group.collection(RUNNING);
        let (key, token) = (self.plan.exclusion.clone(), self.record.token);
        let change = self
            .group
            .transaction()
            .when(running.value_is(&key, &token));
        let change = change.then(match pause {
            Some(pause) => running.insert_with_ttl(key, token, pause).without_input(),
            None => running.remove(key).without_input(),
        });
        self.send(change.commit()).await.map(drop)
    }

    fn store(&self, record: Option<&Record>) -> Write<(), Option<Record>> {
        let (records, key) = (self.group.collection(RECORDS), self.plan.subject.clone());
        match record.cloned() {
            Some(record) if matches!(key, Subject::QueuedCall { .. }) => records
                .insert_with_ttl(key, record, CALL_RECORD_TTL)
                .without_input(),
            Some(record) => records.insert(key, record).without_input(),
            None => records.remove(key).without_input(),
        }
    }

    /// Gives up at the next election, because a write to a dead leader would wait for its timeout.
    async fn send<O>(&self, write: Write<(), O>) -> Result<Committed<O>, WriteError<()>> {
        let (when, term) = (
            self.group.when(),
            self.group.group_shared.status.borrow().term,
        );
        tokio::select! {
            biased;
            done = write.class(WriteClass::Bookkeeping) => done,
            Ok(_) = when.holds(|status| status.term > term) => Err(WriteError::Unknown),
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_state::collections::encode_value;

    use super::*;

    #[test]
    fn a_record_keeps_its_stored_form() {
        let record = Record {
            crashes: 1,
            failures: 2,
            reported: 3,
            token: 4,
            error: "x".to_owned(),
        };
        assert_eq!(encode_value(&record).unwrap(), [1, 2, 3, 4, 1, b'x']);
    }
}
