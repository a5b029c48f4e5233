//! `GET /v1/procedures` and `/v1/jobs`: what an operator does with timers, schedules and queued
//! calls.

use std::sync::Arc;

use axum::{
    extract::{Request, State},
    http::StatusCode,
    response::Response,
};
use quorate::{
    CollectionKind, Read, Snapshot, View,
    unstable::{procedure, tree},
};
use quorate_api::wire::{
    FailedJobBody, FailedJobsBody, JobQueueBody, MigrationBody, ProcedureBody, ProceduresBody,
    ResolvedBody, ScheduleBody,
};
use quorate_state::collections::kind_of;

use super::collections::{arguments::check_name, format::wrong_kind};
use crate::{
    auth::caller::Caller,
    base::{error::ApiError, parameter, params::Params},
    peer::{data_state::App, writer::WriteOptions},
};

/// Lists the procedures, the schedules, the timer queues and the migrations.
#[utoipa::path(
    get, path = "/v1/procedures", operation_id = "list_procedures", tag = "procedures",
    params(parameter::Consistency, parameter::Timeout),
    responses((status = 200, description = "The overview.", body = ProceduresBody)),
)]
pub(crate) async fn overview(
    State(app): State<Arc<App>>,
    request: Request,
) -> Result<Response, ApiError> {
    let params = Params::of(request.uri(), &["consistency", "timeout_ms"])?;
    let state = app.read(params.read(&app)?, params.timeout()?).await?;
    let overview = procedure::overview(&app.group.procedures(), &state);
    let procedures = overview.procedures.into_iter().map(|row| ProcedureBody {
        name: row.name,
        calls: row.calls,
        conflicts: row.conflicts,
        starving: row.is_starving,
    });
    let schedules = overview.schedules.into_iter().map(|row| ScheduleBody {
        name: row.name,
        period_ms: row.period.map(|period| period.as_millis() as u64),
        last_run_ms: row.last_run,
        late: row.is_late,
        error: row.error,
    });
    let queues = overview.queues.into_iter().map(|row| JobQueueBody {
        name: row.name,
        timers: row.timers,
        available: row.available,
        running: row.running,
        failed: row.failed,
    });
    let migrations = overview.migrations.into_iter().map(|row| MigrationBody {
        name: row.name,
        version: row.version,
        batches: row.batches,
        done: row.is_done,
        waits_for: row.waits_for,
        error: row.error,
    });
    Ok(app.respond(state.cursor(), |cursor| ProceduresBody {
        migrations: migrations.collect(),
        procedures: procedures.collect(),
        schedules: schedules.collect(),
        queues: queues.collect(),
        cursor,
    }))
}

/// Lists one page of a queue's failed jobs, with their errors.
#[utoipa::path(
    get, path = "/v1/jobs", operation_id = "list_failed_jobs", tag = "procedures",
    params(parameter::JobQueue, parameter::Start, parameter::Limit, parameter::Consistency,
        parameter::Timeout),
    responses((status = 200, description = "The page.", body = FailedJobsBody)),
)]
pub(crate) async fn failed(
    State(app): State<Arc<App>>,
    request: Request,
) -> Result<Response, ApiError> {
    let known = ["queue", "start", "limit", "consistency", "timeout_ms"];
    let params = Params::of(request.uri(), &known)?;
    let state = app.read(params.read(&app)?, params.timeout()?).await?;
    let queue = queue(&app, &state, &params)?;
    let (jobs, next) =
        procedure::failed_jobs(&state, &queue, id(&params, "start")?, params.limit()?);
    let jobs = jobs.into_iter().map(|job| FailedJobBody {
        queue: queue.clone(),
        id: job.id,
        bytes: job.value.len() as u64,
        error: job.error,
    });
    Ok(app.respond(state.cursor(), |cursor| FailedJobsBody {
        jobs: jobs.collect(),
        next: next.map(|id| id.to_string()),
        cursor,
    }))
}

/// Moves one failed job, or one page of them, back to its queue.
#[utoipa::path(
    post, path = "/v1/jobs/retry", operation_id = "retry_jobs", tag = "procedures",
    params(parameter::JobQueue, parameter::Job, parameter::Start, parameter::Timeout),
    responses((status = 200, description = "The jobs are queued.", body = ResolvedBody)),
)]
pub(crate) async fn retry(
    State(app): State<Arc<App>>,
    request: Request,
) -> Result<Response, ApiError> {
    resolve(&app, request, true).await
}

/// Removes one failed job, or one page of them, for good.
#[utoipa::path(
    post, path = "/v1/jobs/discard", operation_id = "discard_jobs", tag = "procedures",
    params(parameter::JobQueue, parameter::Job, parameter::Start, parameter::Timeout),
    responses((status = 200, description = "The jobs are removed.", body = ResolvedBody)),
)]
pub(crate) async fn discard(
    State(app): State<Arc<App>>,
    request: Request,
) -> Result<Response, ApiError> {
    resolve(&app, request, false).await
}

/// Ends the pause of a schedule or a migration whose runs have failed or crashed.
#[utoipa::path(
    post, path = "/v1/jobs/resume", operation_id = "resume_schedule", tag = "procedures",
    params(parameter::Schedule, parameter::Timeout),
    responses((status = 200, description = "The schedule may run.", body = ResolvedBody)),
)]
pub(crate) async fn resume(
    State(app): State<Arc<App>>,
    request: Request,
) -> Result<Response, ApiError> {
    let params = Params::of(request.uri(), &["schedule", "timeout_ms"])?;
    let options = WriteOptions::of(&params, &request)?;
    let name = required(&params, "schedule")?;
    Caller::of(&request).note(None, Some(name.as_bytes()));
    let done = app
        .write(procedure::resume_schedule(&app.group, &name), options)
        .await?;
    if !done.outcome {
        return Err(not_found(format!("no schedule {name:?} is paused")));
    }
    Ok(app.respond(done.cursor, |cursor| ResolvedBody {
        count: 1,
        next: None,
        cursor,
    }))
}

/// Moves one page of a queue's waiting jobs and timers to another queue.
///
/// Each keeps its date or its delay. Repeat the request until its `count` is 0.
#[utoipa::path(
    post, path = "/v1/jobs/move", operation_id = "move_jobs", tag = "procedures",
    params(
        parameter::JobQueue, ("to" = String, Query, description = "The other queue."),
        parameter::Timeout,
    ),
    responses((status = 200, description = "The jobs are moved.", body = ResolvedBody)),
)]
pub(crate) async fn move_jobs(
    State(app): State<Arc<App>>,
    request: Request,
) -> Result<Response, ApiError> {
    let params = Params::of(request.uri(), &["queue", "to", "timeout_ms"])?;
    let to = required(&params, "to")?;
    let invalid = |why| ApiError::malformed(why, "name the queue that now has the handler");
    check_name(&to).map_err(invalid)?;
    if to == required(&params, "queue")? {
        return Err(invalid("both queues are the same".to_owned()));
    }
    take_jobs(&app, &params, request, Some(&to)).await
}

/// Removes one page of a queue's waiting jobs and timers for good.
///
/// Repeat the request until its `count` is 0.
#[utoipa::path(
    post, path = "/v1/jobs/drop", operation_id = "drop_jobs", tag = "procedures",
    params(parameter::JobQueue, parameter::Timeout),
    responses((status = 200, description = "The jobs are removed.", body = ResolvedBody)),
)]
pub(crate) async fn drop_jobs(
    State(app): State<Arc<App>>,
    request: Request,
) -> Result<Response, ApiError> {
    let params = Params::of(request.uri(), &["queue", "timeout_ms"])?;
    take_jobs(&app, &params, request, None).await
}

/// Refuses the queued calls of a procedure that no member offers, so that their outboxes go on.
///
/// This lasts for 30 days, or until a member offers the procedure again.
#[utoipa::path(
    post, path = "/v1/jobs/refuse", operation_id = "refuse_calls", tag = "procedures",
    params(
        ("procedure" = String, Query, description = "The procedure's name."), parameter::Timeout,
    ),
    responses((status = 200, description = "The calls are refused.", body = ResolvedBody)),
)]
pub(crate) async fn refuse(
    State(app): State<Arc<App>>,
    request: Request,
) -> Result<Response, ApiError> {
    let params = Params::of(request.uri(), &["procedure", "timeout_ms"])?;
    let options = WriteOptions::of(&params, &request)?;
    let name = required(&params, "procedure")?;
    if !procedure::is_name(&name) {
        return Err(ApiError::invalid_procedure());
    }
    if procedure::names(&app.group.procedures()).contains(&&*name) {
        let why = format!("this peer offers {name:?}, so its calls would still run");
        return Err(ApiError::malformed(
            why,
            "take the name from `quorate status`",
        ));
    }
    Caller::of(&request).note(None, Some(name.as_bytes()));
    let refusal = procedure::refuse_calls(&app.group, &name);
    let done = app.write(refusal, options).await?;
    Ok(app.respond(done.cursor, |cursor| ResolvedBody {
        count: 1,
        next: None,
        cursor,
    }))
}

async fn take_jobs(
    app: &App,
    params: &Params,
    request: Request,
    to: Option<&str>,
) -> Result<Response, ApiError> {
    let options = WriteOptions::of(params, &request)?;
    let queue = required(params, "queue")?;
    Caller::of(&request).note(None, Some(queue.as_bytes()));
    let state = app.read(Read::Linearizable, options.timeout).await?;
    for name in [Some(&*queue), to].into_iter().flatten() {
        let kind = kind_of(View::new(tree(&state)), name);
        if let Some(other) = kind.filter(|kind| *kind != CollectionKind::Queue) {
            return Err(wrong_kind(Some(name), other));
        }
    }
    let (write, count) = procedure::move_jobs(&app.group, &state, &queue, to);
    let mut cursor = state.cursor();
    drop(state);
    if count > 0 {
        let done = app.write(write, options).await?;
        if !done.outcome {
            return Err(not_found(TAKEN.to_owned()));
        }
        cursor = done.cursor;
    }
    Ok(app.respond(cursor, |cursor| ResolvedBody {
        count,
        next: None,
        cursor,
    }))
}

const TAKEN: &str = "a worker or another request has just taken one of the jobs";

async fn resolve(app: &App, request: Request, retries: bool) -> Result<Response, ApiError> {
    let params = Params::of(request.uri(), &["queue", "job", "start", "timeout_ms"])?;
    let options = WriteOptions::of(&params, &request)?;
    let state = app.read(Read::Linearizable, options.timeout).await?;
    let queue = queue(app, &state, &params)?;
    let (jobs, next) = if required(&params, "job")? == "all" {
        procedure::failed_jobs(&state, &queue, id(&params, "start")?, usize::MAX)
    } else {
        let id = id(&params, "job")?;
        let (jobs, _) = procedure::failed_jobs(&state, &queue, id, 1);
        if jobs.first().is_none_or(|job| job.id != id) {
            return Err(not_found(format!(
                "the queue {queue:?} has no failed job {id}"
            )));
        }
        (jobs, None)
    };
    Caller::of(&request).note(None, Some(queue.as_bytes()));
    let done = app
        .write(
            procedure::resolve_jobs(&app.group, &queue, &jobs, retries),
            options,
        )
        .await?;
    if !done.outcome {
        return Err(not_found(TAKEN.to_owned()));
    }
    Ok(app.respond(done.cursor, |cursor| ResolvedBody {
        count: jobs.len() as u64,
        next: next.map(|id| id.to_string()),
        cursor,
    }))
}

/// Returns the name of a known queue, which the request may also give as `NAME.failed`.
fn queue(app: &App, state: &Snapshot, params: &Params) -> Result<String, ApiError> {
    let given = required(params, "queue")?;
    let known = procedure::overview(&app.group.procedures(), state).queues;
    let mut names = [Some(&*given), given.strip_suffix(".failed")]
        .into_iter()
        .flatten();
    let name = names.find(|name| known.iter().any(|queue| queue.name == *name));
    name.map(str::to_owned)
        .ok_or_else(|| not_found(format!("no queue {given:?} has failed jobs")))
}

fn required(params: &Params, name: &str) -> Result<String, ApiError> {
    let missing = || ApiError::malformed(format!("the parameter {name} is missing"), LIST);
    params.text(name).ok_or_else(missing)
}

fn id(params: &Params, name: &str) -> Result<u64, ApiError> {
    let parse = |text: &str| {
        text.trim()
            .parse()
            .map_err(|_| "it is no job's id".to_owned())
    };
    Ok(params.parsed(name, parse)?.unwrap_or(0))
}

const LIST: &str = "see `quorate job list` for the failed jobs and schedules";

fn not_found(message: String) -> ApiError {
    ApiError::new(StatusCode::NOT_FOUND, "job_not_found", message, LIST)
}
