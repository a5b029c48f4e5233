//! Migrations: a closure changes the stored data in batches, once in the group.
//!
//! The map [`MIGRATIONS`] has each migration's [`Progress`], which a batch reads and writes. So the
//! batches apply once and in order, whichever peers run them. Each is a
//! [`super::delivery::Delivery`], which keeps the other peers away and counts crashes.

use std::{sync::Arc, time::Duration};

use quorate_core::unstable::Runs;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tokio::time::{Instant, sleep};

use super::{
    Call, LOG, Procedures, check_name,
    closure::{Closure, Invocation},
    delivery::{End, Plan, Record, is_running, record_of},
    jobs::backoff,
    problems::named,
    run::unreadable,
    subject::Subject,
};
use crate::{
    api::{
        application::declare,
        collection::Named,
        map::Map,
        read::Read,
        transaction::{optimistic::Attempt, retry::TransactError},
        write::WriteError,
    },
    limits::{CRASHES, SCHEDULE_SUSPENSION},
    mailbox::group_shared::GroupShared,
    model::{
        application::{compare, describe},
        problem::{
            Problem,
            kind::{ProblemKind, Severity},
        },
        snapshot::Snapshot,
    },
};

/// The migrations that have begun, by name.
const MIGRATIONS: Named<Map<String, Progress>> = Named::new("quorate.migrations");

/// How long all members must have had the version. A program offers its procedures only after it
/// has opened its group.
const SETTLE: Duration = Duration::from_secs(2);

/// The interval at which a waiting migration looks again.
const CHECK: Duration = Duration::from_millis(500);

/// The longest pause after a failed batch.
const LONGEST_PAUSE: Duration = Duration::from_secs(60);

/// The stored record of a migration.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct Progress {
    /// The version of the application that ran the first batch.
    version: String,
    batches: u64,
    /// The JSON of the next batch's start, or `None` once the migration is complete.
    next: Option<String>,
}

/// A migration of this peer or of the state.
#[derive(Debug)]
#[non_exhaustive]
pub struct MigrationRow {
    /// The name.
    pub name: String,
    /// The version of the application that began it.
    pub version: Option<String>,
    /// The committed batches.
    pub batches: u64,
    /// Whether the last batch is committed.
    pub is_done: bool,
    /// The member for which the migration waits, and why.
    pub waits_for: Option<String>,
    /// Why the latest batch has failed.
    pub error: Option<String>,
}

type Step = dyn Fn(&mut Attempt, &Call, Option<&str>) -> Result<Option<String>, TransactError>
    + Send
    + Sync;

struct Migration {
    procedures: Procedures,
    closure: Arc<Closure>,
    step: Arc<Step>,
    /// Since when nothing has stood in the way.
    ready_since: Option<Instant>,
}

impl Procedures {
    /// Changes the stored data once in the group, as soon as all members that run the application
    /// have this peer's [version](crate::GroupBuilder::application_version) and migrations.
    ///
    /// Each run of `step` is one transaction, and should change at most about 1,000 items. It gets
    /// `None` first, and afterwards what the last run has returned, such as the next key. The
    /// migration is complete when a run returns `None`. It continues after any crash, and a failed
    /// run is repeated with a delay that doubles from 1 s to a minute.
    ///
    /// Migrations run in the order of these calls, beside all other writes. Make the calls right
    /// after you open the group. From the first run on, a program without this migration does not
    /// serve the data, unless it has a later version than the one that ran the migration.
    ///
    /// # Panics
    /// Outside a tokio runtime, or if `name` is in use or could not name a [`super::Procedure`].
    #[track_caller]
    pub fn migrate<N: Serialize + DeserializeOwned>(
        &self,
        name: &'static str,
        step: impl Fn(&mut Attempt, &Call, Option<N>) -> Result<Option<N>, TransactError>
        + Send
        + Sync
        + 'static,
    ) -> &Self {
        check_name(name);
        let group = &self.0.group;
        let is_new = !group.group_shared.application().migrations.contains(&name);
        assert!(is_new, "two migrations have the name {name}: rename one");
        declare(&group.shared, &group.group_shared, |application| {
            application.migrations.push(name);
        });
        let step = move |attempt: &mut Attempt, call: &Call, next: Option<&str>| {
            let next = next.map(serde_json::from_str).transpose();
            let next = step(attempt, call, next.map_err(TransactError::abort)?)?;
            let next = next.as_ref().map(serde_json::to_string).transpose();
            next.map_err(TransactError::abort)
        };
        let migration = Migration {
            procedures: self.clone(),
            closure: self.closure(KIND, name, 1),
            step: Arc::new(step),
            ready_since: None,
        };
        self.spawn(migration.complete());
        self
    }
}

/// The kind of a migration's closure.
pub(super) const KIND: &str = "migration";

impl Migration {
    async fn complete(mut self) {
        self.procedures.upgraded(self.closure.name).await;
        while let Some(pause) = self.advance().await.unwrap_or(Some(CHECK)) {
            sleep(pause).await;
        }
    }

    /// Runs a batch if it is due. Returns the time until the next look, or `None` at the end.
    async fn advance(&mut self) -> Result<Option<Duration>, WriteError<()>> {
        let (group, name) = (&self.procedures.0.group, self.closure.name);
        let state = group.snapshot(Read::Local).await.map_err(unreadable)?;
        let before = progress(&state, name);
        if is_done(before.as_ref()) {
            return Ok(None);
        }
        if obstacle(&group.group_shared, &state, name).is_some() {
            self.ready_since = None;
            return Ok(Some(CHECK));
        }
        let ready_since = *self.ready_since.get_or_insert_with(Instant::now);
        if ready_since.elapsed() < SETTLE || is_running(&state, &Subject::migration(name)) {
            return Ok(Some(CHECK));
        }
        let mut plan = Plan::new(&state, Subject::migration(name));
        drop(state);
        if plan.crashes >= CRASHES {
            plan.pause = SCHEDULE_SUSPENSION;
        }
        let failures = plan.before.as_ref().map_or(0, |record| record.failures);
        let failures = failures.saturating_add(1);
        let Some(delivery) = self.procedures.deliver(plan).await? else {
            return Ok(Some(CHECK));
        };
        match (self.procedures)
            .run_in_background(self.batch(before))
            .await
        {
            Ok(_) => delivery.end(End::default()),
            Err(error) => {
                let (error, pause) = (error.to_string(), backoff(failures).min(LONGEST_PAUSE));
                tracing::warn!(target: LOG, name, ?pause, error, "a migration's batch failed");
                let record = Record {
                    failures,
                    error,
                    ..Record::default()
                };
                delivery.end(End {
                    record: Some(record),
                    pause: Some(pause),
                });
            }
        }
        self.procedures.vacancy(&Subject::migration(name)).await?;
        Ok(Some(Duration::ZERO))
    }

    fn batch(&self, before: Option<Progress>) -> Invocation {
        let (name, step) = (self.closure.name, Arc::clone(&self.step));
        let group = &self.procedures.0.group.group_shared;
        let version = match &before {
            Some(before) => before.version.clone(),
            None => group.application().version.clone(),
        };
        let run = move |attempt: &mut Attempt, call: &Call| -> Result<(), TransactError> {
            let migrations = attempt.collection(MIGRATIONS);
            // Otherwise another peer was first.
            if attempt.view(&migrations)?.get(name)? == before {
                let start = before.as_ref().and_then(|before| before.next.as_deref());
                let after = Progress {
                    version: version.clone(),
                    batches: before.as_ref().map_or(0, |before| before.batches) + 1,
                    next: step(attempt, call, start)?,
                };
                attempt.defer(migrations.insert(name.to_owned(), after));
            }
            Ok(())
        };
        Invocation {
            closure: Arc::clone(&self.closure),
            body: Arc::new(move |attempt, call| Ok(run(attempt, call).map(|()| String::new())?)),
            caller: None,
        }
    }
}

fn progress(state: &Snapshot, name: &str) -> Option<Progress> {
    state
        .get::<String, Progress>(MIGRATIONS.name(), name)
        .ok()?
}

fn is_done(progress: Option<&Progress>) -> bool {
    progress.is_some_and(|progress| progress.next.is_none())
}

/// Says what keeps this peer from running the next batch of its migration `name`.
fn obstacle(group: &GroupShared, state: &Snapshot, name: &str) -> Option<String> {
    let application = group.application().clone();
    let mut earlier = application
        .migrations
        .iter()
        .take_while(|own| **own != name);
    if let Some(earlier) = earlier.find(|own| !is_done(progress(state, own).as_ref())) {
        return Some(format!("the migration {earlier:?}"));
    }
    let (own, status) = (application.program(), group.status.borrow());
    status.programs.others().iter().find_map(|member| {
        let why = match &member.runs {
            Runs::Nothing => return None,
            Runs::Program(program) if Some(program) == own.as_ref() => return None,
            Runs::Program(program) if program.version == application.version => {
                "has other migrations".to_owned()
            }
            Runs::Program(program) => format!("runs {}", describe(&program.version)),
            Runs::EarlierRelease => "runs an earlier release of Quorate".to_owned(),
            Runs::Unknown => "has not said which version it runs".to_owned(),
        };
        let member = status.names.describe(member.peer);
        Some(format!("member {member}, which {why}"))
    })
}

/// Describes a migration in `state` that keeps this peer's program from serving.
pub(crate) fn unknown(group: &GroupShared, state: &Snapshot) -> Option<String> {
    state.map(MIGRATIONS.name())?;
    let application = group.application();
    if !application.is_running || application.accepts_unknown_migrations {
        return None;
    }
    let mut stored = state.iter::<String, Progress>(MIGRATIONS.name()).flatten();
    // A later version may have deleted the code of a migration that is complete.
    let (name, progress) = stored.find(|(name, progress)| {
        let is_past =
            is_done(Some(progress)) && compare(&progress.version, &application.version).is_lt();
        !is_past && !application.migrations.contains(&name.as_str())
    })?;
    Some(format!(
        "the migration {name:?} ({}) has changed the data, and this program ({}) does not have it",
        describe(&progress.version),
        describe(&application.version),
    ))
}

/// Returns this peer's migrations, and then the others in `state`.
pub(super) fn rows(group: &GroupShared, state: &Snapshot) -> Vec<MigrationRow> {
    let own = group.application().migrations.clone();
    let stored = state.iter::<String, Progress>(MIGRATIONS.name()).flatten();
    let others = stored.filter(|(name, _)| !own.contains(&name.as_str()));
    let names = own.iter().map(|name| (*name).to_owned());
    let row = |name: String| {
        let progress = progress(state, &name);
        let is_done = is_done(progress.as_ref());
        let is_pending = !is_done && own.contains(&name.as_str());
        MigrationRow {
            batches: progress.as_ref().map_or(0, |progress| progress.batches),
            version: progress.map(|progress| progress.version),
            is_done,
            waits_for: obstacle(group, state, &name).filter(|_| is_pending),
            error: record_of(state, &Subject::migration(&name)).and_then(Record::into_error),
            name,
        }
    };
    names.chain(others.map(|(name, _)| name)).map(row).collect()
}

/// Returns the problem of the first unfinished migration, or that of an unknown one.
pub(super) fn problem(group: &GroupShared, state: &Snapshot) -> Option<Problem> {
    if let Some(why) = unknown(group, state) {
        return Some(named(
            ProblemKind::UnknownMigration,
            "",
            format!("{why}, so it serves no calls"),
            "deploy that version again, restore a backup, or start with \
             --accept-unknown-migrations if this program can use the changed data"
                .to_owned(),
        ));
    }
    let own = group.application().migrations.clone();
    let mut rows = rows(group, state).into_iter().take(own.len());
    let row = rows.find(|row| !row.is_done)?;
    // The error is left out, because it may hold data that a reader of the status must not see.
    let (stage, what, next_step) = match (&row.waits_for, &row.error) {
        (Some(awaited), _) => (
            "waits",
            format!("waits for {awaited}"),
            "deploy this version on every member, or remove a member that is gone for good",
        ),
        (None, Some(_)) => (
            "fails",
            format!("fails after {} batches", row.batches),
            "see the error with `quorate job list`",
        ),
        (None, None) => (
            "runs",
            format!("runs, and has committed {} batches", row.batches),
            "wait until it is complete",
        ),
    };
    let mut problem = named(
        ProblemKind::PendingMigration,
        &format!("{} {stage}", row.name),
        format!("the migration {:?} {what}", row.name),
        next_step.to_owned(),
    );
    if row.error.is_none() {
        problem.severity = Severity::Info;
    }
    Some(problem)
}

#[cfg(test)]
mod tests {
    use quorate_state::collections::encode_value;

    use super::*;

    #[test]
    fn progress_keeps_its_stored_form() {
        let progress = Progress {
            version: "2".to_owned(),
            batches: 3,
            next: Some("7".to_owned()),
        };
        assert_eq!(encode_value(&progress).unwrap(), [1, b'2', 3, 1, 1, b'7']);
    }
}
