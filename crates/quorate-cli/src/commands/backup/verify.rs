//! `backup verify`.

use clap::Args;
use quorate::backup::store::{Depth, Problem, Reader, Report, StoreError};
use quorate_api::escape;
use serde::Serialize;

use super::{args::StoreArgs, show};
use crate::base::{
    outcome::{Code, Failure},
    output::OutputArgs,
    words,
};

/// Options of `backup verify`.
#[derive(Debug, Args)]
pub(super) struct VerifyArgs {
    #[command(flatten)]
    store: StoreArgs,
    /// Read and check every byte, not only the metadata and the objects' sizes.
    #[arg(long)]
    deep: bool,
    /// Also apply the segments between snapshots, and compare the digests. Implies --deep.
    #[arg(long)]
    replay: bool,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Serialize)]
struct Body<'a> {
    ok: bool,
    deep: bool,
    replay: bool,
    #[serde(flatten)]
    report: &'a Report,
}

pub(super) async fn verify(args: VerifyArgs) -> Result<(), Failure> {
    let deep = args.deep || args.replay;
    let mut hint = "`quorate restore --dry-run --to-index N` shows what a point needs; the next \
                    snapshot makes later points independent of a damaged segment"
        .to_owned();
    let report = match Reader::open(&args.store.config()?).await {
        Ok(reader) => check(&reader, deep, args.replay).await?,
        Err(error) if error.is_damage() => {
            if matches!(error, StoreError::Lost { .. }) {
                hint = error.hint();
            }
            let mut report = Report::default();
            report
                .problems
                .push(Problem::new(&args.store.url, error.to_string()));
            report
        }
        Err(error) => return Err(super::failure(error)),
    };
    let body = Body {
        ok: report.problems.is_empty(),
        deep,
        replay: args.replay,
        report: &report,
    };
    show(args.output, &body, || text(&body))?;
    match &report.problems[..] {
        [] => Ok(()),
        problems @ [first, ..] => {
            let count = words::count(problems.len() as u64, "problem");
            let first = escape::inert(&first.message);
            let message = format!("the backup has {count}; the first: {first}");
            Err(Failure::new(Code::Damaged, message, hint))
        }
    }
}

async fn check(reader: &Reader, deep: bool, replay: bool) -> Result<Report, Failure> {
    let depth = if deep { Depth::Deep } else { Depth::Shallow };
    let mut report = reader.verify(depth).await.map_err(super::failure)?;
    if replay {
        for problem in replay_log(reader).await? {
            if report.problems.iter().all(|it| it.object != problem.object) {
                report.problems.push(problem);
            }
        }
    }
    Ok(report)
}

async fn replay_log(reader: &Reader) -> Result<Vec<Problem>, Failure> {
    let replayed = quorate::backup::verify_replay(reader).await;
    replayed.map_err(|error| match error {
        quorate::backup::RestoreError::Store(error) => super::failure(error),
        error => Failure::new(
            Code::Failed,
            escape::inert(&quorate::with_causes(&error)),
            "verify without --replay, or replay with the program that wrote the backup",
        ),
    })
}

fn text(body: &Body<'_>) -> String {
    let report = body.report;
    let line = |problem: &Problem| format!("{}\n", escape::inert(&problem.message));
    let problems: String = report.problems.iter().map(line).collect();
    let how = match (body.replay, body.deep) {
        (true, _) => "read and replayed",
        (false, true) => "read",
        (false, false) => "checked the metadata and sizes of",
    };
    format!(
        "{problems}{}: {how} {} and {} ({}, {})\n",
        if body.ok { "ok" } else { "damaged" },
        words::count(report.snapshots, "snapshot"),
        words::count(report.segments, "segment"),
        words::count(report.objects, "object"),
        words::size(report.bytes),
    )
}
