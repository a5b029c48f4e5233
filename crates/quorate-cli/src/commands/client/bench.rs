//! `bench`: loads a running group over HTTP, and reports throughput and latency.
//!
//! Every run uses a new random prefix, so it cannot overwrite a user's key or disturb another run.

mod args;
mod load;
mod report;

use std::sync::Arc;

use hyper::Method;
use quorate_api::entry::largest;
use quorate_client::unstable::{
    call::{ApiRequest, parameter},
    endpoint::{Connection, Endpoint},
};

use crate::base::{
    outcome::{Code, Failure, Outcome},
    output::{self, Format},
    process::signals::Signals,
    runtime::run,
    stdout::print,
    words,
};

pub(crate) use args::BenchArgs;
use args::Workload;
use load::{Load, Requests, Samples};
use report::Report;

/// Runs a benchmark, and deletes its keys.
pub(crate) fn bench(args: BenchArgs) -> Outcome {
    run(async {
        args.check()?;
        let requests = Arc::new(requests(&args)?);
        let endpoints = args.target.available_peers(args.leader).await?;
        let mut signals = Signals::install()?;
        // A wrong token or consistency level is reported once, before anything is written.
        let mut first = Connection::new(endpoints[0].clone());
        match first.exchange(&requests.get(0)).await {
            Err(failure) if failure.code != Code::NotFound => return Err(failure),
            _ => drop(first),
        }
        let result = match measure(&args, &requests, &endpoints, &mut signals).await {
            Ok(samples) => show(&args, &requests, &endpoints, samples),
            Err(failure) => Err(failure),
        };
        let cleanup = tokio::select! {
            cleanup = clean_up(&args, &requests.prefix) => cleanup,
            _ = signals.next_stop() => Err("interrupted".to_owned()),
        };
        if let Err(why) = cleanup {
            output::say(format_args!(
                "warning: the benchmark's keys were not deleted: {why}\n\
                 hint: run `quorate delete --prefix {}`",
                requests.prefix
            ));
        }
        result
    })
}

fn requests(args: &BenchArgs) -> Result<Requests, Failure> {
    let no_randomness = |error| {
        let message = format!("cannot get random bytes: {error}");
        Failure::new(Code::Failed, message, "check that /dev/urandom exists")
    };
    let prefix = format!(
        "bench/{:012x}/",
        getrandom::u64().map_err(no_randomness)? >> 16
    );
    let most = largest(Requests::key(&prefix, args.keys - 1).as_bytes());
    if args.value_size > most as u64 {
        return Err(Failure::usage(
            format!(
                "--value-size is {} bytes, but a value can have at most {most}",
                args.value_size
            ),
            "use a smaller size, such as --value-size 1MB",
        ));
    }
    // Random bytes, so that compression in a backup or a proxy does not flatter the result.
    let mut value = vec![0; args.value_size as usize];
    getrandom::fill(&mut value).map_err(no_randomness)?;
    Ok(Requests {
        prefix,
        value: value.into(),
        consistency: args.consistency.parameter(),
        timeout: args.target.timeout_ms,
    })
}

/// Writes the keys if the workload reads, and then runs the workload.
async fn measure(
    args: &BenchArgs,
    requests: &Arc<Requests>,
    endpoints: &[Endpoint],
    signals: &mut Signals,
) -> Result<Samples, Failure> {
    let connections = endpoints.iter().cycle().take(args.connections as usize);
    let mut connections = connections.cloned().map(Connection::new).collect();
    output::say(format_args!(
        "{} to {}, {} under {}, values of {}",
        words::count(args.connections, "connection"),
        words::count(used(args, endpoints).len() as u64, "peer"),
        words::count(args.keys, "key"),
        requests.prefix,
        words::size(args.value_size),
    ));
    // The progress line is drawn directly, and must come after the line above.
    output::background::flush();
    if args.workload != Workload::Put {
        let preload = Load::preload(args.keys);
        let written = preload.run(requests, &mut connections, signals).await;
        if let Some(failure) = written.first_error {
            return Err(failure);
        }
        if written.interrupted {
            let message = "interrupted while the keys were being written";
            return Err(Failure::new(Code::Failed, message, "use fewer --keys"));
        }
        // A follower may not have applied the last keys yet, and a local read would miss them.
        for endpoint in used(args, endpoints) {
            Connection::new(endpoint.clone())
                .exchange(&requests.barrier())
                .await?;
        }
    }
    Ok(args.load().run(requests, &mut connections, signals).await)
}

/// Returns the endpoints that get at least one connection.
fn used<'a>(args: &BenchArgs, endpoints: &'a [Endpoint]) -> &'a [Endpoint] {
    &endpoints[..endpoints.len().min(args.connections as usize)]
}

/// Prints the report. Fails afterwards if any request has failed.
fn show(
    args: &BenchArgs,
    requests: &Requests,
    endpoints: &[Endpoint],
    samples: Samples,
) -> Result<(), Failure> {
    let report = Report::new(args, &requests.prefix, used(args, endpoints), &samples);
    print(&match args.output.format() {
        Format::Table => report.text(),
        Format::Json | Format::Jsonl => output::line(&report),
    })?;
    match samples.first_error {
        None => Ok(()),
        Some(first) => Err(Failure {
            message: format!(
                "{} failed; the first error was: {}",
                words::count(samples.errors, "request"),
                first.message
            ),
            ..first
        }),
    }
}

/// Deletes the run's keys through any peer, since the peers of the run may have stopped.
async fn clean_up(args: &BenchArgs, prefix: &str) -> Result<(), String> {
    if args.keep {
        output::say(format_args!(
            "note: to delete the keys, run `quorate delete --prefix {prefix}`"
        ));
        return Ok(());
    }
    let path = format!("/v1/kv?{}", parameter("prefix", prefix));
    let call = ApiRequest::new(Method::DELETE, &path, args.target.timeout_ms);
    let deleted = async { args.target.peer().await?.ask(call).await };
    deleted.await.map(drop).map_err(|failure| failure.message)
}
