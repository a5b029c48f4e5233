//! The calls of procedures, and what an operator sees of them, of schedules and of jobs.

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

/// A call.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct CallBody {
    /// The arguments, as the JSON of the procedure's type. The default is null.
    #[serde(default)]
    #[cfg_attr(feature = "schema", schema(value_type = Value))]
    pub arguments: Box<RawValue>,
}

/// The response to a call that was applied.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct CallResult {
    /// The procedure's result.
    #[cfg_attr(feature = "schema", schema(value_type = Value))]
    pub result: Box<RawValue>,
    /// The call's position in the log.
    pub cursor: Option<String>,
}

/// The procedures, schedules and timer queues.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct ProceduresBody {
    /// The procedures that this peer offers.
    pub procedures: Vec<ProcedureBody>,
    /// The schedules that this peer has, or that have run in the group.
    pub schedules: Vec<ScheduleBody>,
    /// The queues that have a handler, a timer or failed jobs, or that have had a handler.
    pub queues: Vec<JobQueueBody>,
    /// The migrations that this peer has, or that have begun in the group.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub migrations: Vec<MigrationBody>,
    /// The position in the log.
    pub cursor: Option<String>,
}

/// A procedure, with its counts since this peer's start.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct ProcedureBody {
    /// The name.
    pub name: String,
    /// The calls that have ended.
    pub calls: u64,
    /// The attempts that other writers have invalidated.
    pub conflicts: u64,
    /// Whether other writers have made a call run out of time in the last minute.
    pub starving: bool,
}

/// A schedule.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct ScheduleBody {
    /// The name.
    pub name: String,
    /// The period, if this peer has the schedule.
    pub period_ms: Option<u64>,
    /// The last run, in milliseconds since the Unix epoch.
    pub last_run_ms: Option<u64>,
    /// Whether the next run is overdue.
    pub late: bool,
    /// Why the latest attempt has failed.
    pub error: Option<String>,
}

/// A migration.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct MigrationBody {
    /// The name.
    pub name: String,
    /// The version of the application that began the migration.
    pub version: Option<String>,
    /// The committed batches.
    pub batches: u64,
    /// Whether the migration is complete.
    pub done: bool,
    /// The member or the earlier migration for which it waits.
    pub waits_for: Option<String>,
    /// Why the latest batch has failed.
    pub error: Option<String>,
}

/// A queue, with the number of its jobs in each state.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct JobQueueBody {
    /// The name.
    pub name: String,
    /// The jobs that wait for a delay or a date.
    pub timers: u64,
    /// The jobs that wait for a worker.
    pub available: u64,
    /// The claimed jobs.
    pub running: u64,
    /// The jobs in the queue `NAME.failed`.
    pub failed: u64,
}

/// A page of failed jobs.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct FailedJobsBody {
    /// The jobs.
    pub jobs: Vec<FailedJobBody>,
    /// The `start` of the next page.
    pub next: Option<String>,
    /// The position in the log.
    pub cursor: Option<String>,
}

/// A failed job.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct FailedJobBody {
    /// The queue in which the job has failed.
    pub queue: String,
    /// The id in the queue `NAME.failed`.
    pub id: u64,
    /// The size of the job's value.
    pub bytes: u64,
    /// The last error, unless an earlier release has moved the job.
    pub error: Option<String>,
}

/// The response to a retry, a discard or a resume.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct ResolvedBody {
    /// The jobs or schedules that were changed.
    pub count: u64,
    /// The `start` of the next request, if more jobs are left.
    pub next: Option<String>,
    /// The position in the log.
    pub cursor: Option<String>,
}
