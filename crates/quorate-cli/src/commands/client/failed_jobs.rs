//! `job`: what an operator does with failed or unhandled jobs, schedules and queued calls.

use clap::{Args, Subcommand};
use hyper::Method;
use quorate_api::escape;
use quorate_api::wire::{
    FailedJobBody, FailedJobsBody, MigrationBody, ProceduresBody, ResolvedBody, ScheduleBody,
};
use quorate_client::unstable::call::{ApiRequest, parameter};
use serde::Serialize;

use super::Target;
use crate::base::{
    outcome::{Code, Failure, Outcome},
    output::{self, Format, OutputArgs},
    runtime::run,
    stdout::print,
};

/// Options of `quorate job`.
#[derive(Debug, Args)]
#[command(after_help = "\
A job that keeps failing, or that ends the processes which run it, moves from its queue NAME to
NAME.failed. It stays there until you retry or discard it.

Examples:
  quorate job list
  quorate job retry reminders --all
  quorate job discard reminders 17
  quorate job move reminders reminders-2
")]
pub(crate) struct JobArgs {
    #[command(subcommand)]
    command: JobCommand,
}

#[derive(Debug, Subcommand)]
enum JobCommand {
    /// List the failed jobs and schedules with their errors, and the migrations.
    List {
        /// List only the jobs of this queue.
        queue: Option<String>,
        #[command(flatten)]
        target: Target,
        #[command(flatten)]
        output: OutputArgs,
    },
    /// Move failed jobs back to their queue.
    Retry(Selection),
    /// Remove failed jobs for good.
    Discard(Selection),
    /// Move a queue's waiting jobs and timers to another queue, as after a rename.
    Move {
        /// The queue that no member handles any more.
        queue: String,
        /// The queue that gets the jobs. Each keeps its date or its delay.
        to: String,
        #[command(flatten)]
        target: Target,
        #[command(flatten)]
        output: OutputArgs,
    },
    /// Remove a queue's waiting jobs and timers for good.
    Drop {
        /// The queue that no member handles any more.
        queue: String,
        #[command(flatten)]
        target: Target,
        #[command(flatten)]
        output: OutputArgs,
    },
    /// Refuse the queued calls of a procedure that no member offers, for up to 30 days.
    Refuse {
        /// The name of the procedure.
        procedure: String,
        #[command(flatten)]
        target: Target,
        #[command(flatten)]
        output: OutputArgs,
    },
    /// End the pause of a schedule or a migration that has failed, or has ended its processes.
    Resume {
        /// The name of the schedule or the migration.
        schedule: String,
        #[command(flatten)]
        target: Target,
        #[command(flatten)]
        output: OutputArgs,
    },
}

#[derive(Debug, Args)]
struct Selection {
    /// The queue in which the jobs have failed.
    queue: String,
    /// The job's id, from `quorate job list`.
    #[arg(required_unless_present = "all", conflicts_with = "all")]
    id: Option<u64>,
    /// Select all failed jobs of the queue.
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Default, Serialize)]
struct Failed {
    jobs: Vec<FailedJobBody>,
    schedules: Vec<ScheduleBody>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    migrations: Vec<MigrationBody>,
}

/// Runs a subcommand of `job`.
pub(crate) fn job(args: JobArgs) -> Outcome {
    run(async {
        let text = match args.command {
            JobCommand::List {
                queue,
                target,
                output,
            } => describe(&list(queue, &target).await?, output.format()),
            JobCommand::Retry(jobs) => jobs.resolve("retry", "jobs retried").await?,
            JobCommand::Discard(jobs) => jobs.resolve("discard", "jobs discarded").await?,
            JobCommand::Move {
                queue,
                to,
                target,
                output,
            } => {
                let route = format!("move?{}", parameter("to", &to));
                summary(
                    "jobs moved",
                    &drain(&route, &queue, &target).await?,
                    &output,
                )
            }
            JobCommand::Drop {
                queue,
                target,
                output,
            } => summary(
                "jobs dropped",
                &drain("drop?", &queue, &target).await?,
                &output,
            ),
            JobCommand::Refuse {
                procedure,
                target,
                output,
            } => {
                let path = format!("/v1/jobs/refuse?{}", parameter("procedure", &procedure));
                summary("procedures refused", &post(&path, &target).await?, &output)
            }
            JobCommand::Resume {
                schedule,
                target,
                output,
            } => {
                let path = format!("/v1/jobs/resume?{}", parameter("schedule", &schedule));
                summary("schedules resumed", &post(&path, &target).await?, &output)
            }
        };
        print(&text).map(drop)
    })
}

impl Selection {
    async fn resolve(&self, action: &str, label: &str) -> Result<String, Failure> {
        let job = self.id.map_or("all".to_owned(), |id| id.to_string());
        let (queue, job) = (parameter("queue", &self.queue), parameter("job", &job));
        let done = post(&format!("/v1/jobs/{action}?{queue}{job}"), &self.target).await?;
        Ok(summary(label, &done, &self.output))
    }
}

/// Repeats a request for each page.
async fn post(path: &str, target: &Target) -> Result<ResolvedBody, Failure> {
    let peer = target.peer().await?;
    let (mut count, mut start) = (0, String::new());
    loop {
        let call = ApiRequest::new(Method::POST, &format!("{path}{start}"), target.timeout_ms);
        let page: ResolvedBody = peer.ask(call).await?.json()?;
        count += page.count;
        match &page.next {
            Some(next) => start = parameter("start", next),
            None => return Ok(ResolvedBody { count, ..page }),
        }
    }
}

/// Repeats a request until `queue` has no waiting job.
async fn drain(route: &str, queue: &str, target: &Target) -> Result<ResolvedBody, Failure> {
    let path = format!("/v1/jobs/{route}{}", parameter("queue", queue));
    let mut count = 0;
    loop {
        let page = post(&path, target).await?;
        count += page.count;
        if count == 0 {
            return Err(Failure::new(
                Code::NotFound,
                format!(
                    "the queue {} has no waiting job",
                    escape::word(queue.as_bytes())
                ),
                "check the name in `quorate status`",
            ));
        }
        if page.count == 0 {
            return Ok(ResolvedBody { count, ..page });
        }
    }
}

fn summary(label: &str, done: &ResolvedBody, output: &OutputArgs) -> String {
    match output.format() {
        Format::Table => format!("{label}: {}\n", done.count),
        Format::Json | Format::Jsonl => output::line(done),
    }
}

async fn list(queue: Option<String>, target: &Target) -> Result<Failed, Failure> {
    let peer = target.peer().await?;
    let get = |path: &str| peer.ask(ApiRequest::new(Method::GET, path, target.timeout_ms));
    let (mut failed, mut queues) = (Failed::default(), Vec::from_iter(queue));
    if queues.is_empty() {
        let all: ProceduresBody = get("/v1/procedures").await?.json()?;
        failed.schedules = all.schedules;
        failed.migrations = all.migrations;
        failed.schedules.retain(|schedule| schedule.error.is_some());
        let failing = all.queues.into_iter().filter(|queue| queue.failed > 0);
        queues.extend(failing.map(|queue| queue.name));
    }
    for queue in queues {
        let mut next = Some("0".to_owned());
        while let Some(start) = next {
            let (queue, start) = (parameter("queue", &queue), parameter("start", &start));
            let page: FailedJobsBody = get(&format!("/v1/jobs?{queue}{start}")).await?.json()?;
            failed.jobs.extend(page.jobs);
            next = page.next;
        }
    }
    Ok(failed)
}

fn describe(failed: &Failed, format: Format) -> String {
    let Failed {
        jobs,
        schedules,
        migrations,
    } = failed;
    let failures = match format {
        Format::Json => output::line(failed),
        Format::Jsonl => jobs
            .iter()
            .map(output::line)
            .chain(schedules.iter().map(output::line))
            .chain(migrations.iter().map(output::line))
            .collect(),
        Format::Table if jobs.is_empty() && schedules.is_empty() => "no failed jobs\n".to_owned(),
        Format::Table => {
            let row = |cells: [&str; 4]| cells.map(|cell| escape::line(cell.as_bytes())).to_vec();
            let mut rows = vec![row(["KIND", "NAME", "ID", "ERROR"])];
            for job in jobs {
                let error = job.error.as_deref().unwrap_or("unknown");
                rows.push(row(["job", &job.queue, &job.id.to_string(), error]));
            }
            for schedule in schedules {
                let error = schedule.error.as_deref().unwrap_or_default();
                rows.push(row(["schedule", &schedule.name, "-", error]));
            }
            output::columns(&rows)
        }
    };
    if migrations.is_empty() || !matches!(format, Format::Table) {
        return failures;
    }
    let head = ["MIGRATION", "VERSION", "BATCHES", "STATE"].map(str::to_owned);
    let rows = [head.to_vec()]
        .into_iter()
        .chain(migrations.iter().map(migration_row));
    format!("{failures}\n{}", output::columns(&Vec::from_iter(rows)))
}

fn migration_row(migration: &MigrationBody) -> Vec<String> {
    let state = match (&migration.waits_for, &migration.error) {
        _ if migration.done => "complete".to_owned(),
        (Some(awaited), _) => format!("waits for {awaited}"),
        (None, Some(error)) => format!("fails: {error}"),
        (None, None) => "unfinished".to_owned(),
    };
    let version = migration.version.as_deref().filter(|it| !it.is_empty());
    let batches = migration.batches.to_string();
    let cells = [&migration.name, version.unwrap_or("-"), &batches, &state];
    cells.map(|cell| escape::line(cell.as_bytes())).to_vec()
}
