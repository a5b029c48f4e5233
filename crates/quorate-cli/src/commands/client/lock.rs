//! `lock` and `elect`: their options, and the listing and observation of holders.
//!
//! An election is a lock whose holder publishes a value, so both commands share [`hold`].

mod hold;

use std::{ffi::OsString, time::Duration};

use clap::Args;
use hyper::Method;
use quorate_api::{
    escape,
    wire::{LockBody, LocksBody},
};
use quorate_client::unstable::{
    LOCK_TTL_LEAST,
    call::{ApiRequest, parameter},
    contender::{LockKind, LockName},
    session::Session,
};
use serde_json::json;

use crate::{
    base::{
        outcome::{Failure, Outcome},
        output::{self, Format, OutputArgs},
        runtime::run,
        stdout::print,
        words::parse,
    },
    platform::resources::describe_self,
};

use super::{Target, job};

/// Options of `quorate lock`.
#[derive(Debug, Args)]
#[command(after_help = "\
Waiters get the lock in the order of their arrival. The command runs with QUORATE_FENCING_TOKEN and
QUORATE_LEASE set, and its exit code is passed on. If the lock is lost, the command and all its
child processes are stopped, and the exit code is 7.

Without a command, the token is printed and the lock is held until Ctrl-C.

Examples:
  quorate lock deploy -- ./deploy.sh
  quorate lock nightly --no-wait -- sh -c 'backup --token $QUORATE_FENCING_TOKEN'
  quorate lock --list
")]
pub(crate) struct LockArgs {
    /// The name of the lock.
    #[arg(required_unless_present = "list", value_parser = parse::lock_name)]
    name: Option<String>,
    /// The text that --list shows for this holder.
    ///
    /// [default: the host's name and the process id]
    #[arg(long, value_name = "TEXT")]
    value: Option<String>,
    #[command(flatten)]
    options: Options,
}

/// Options of `quorate elect`.
#[derive(Debug, Args)]
#[command(after_help = "\
Candidates lead in the order of their arrival. A leader without a command prints its fencing token
and resigns at Ctrl-C. A command runs as it does under `quorate lock`. If the leadership is lost,
the exit code is 7.

Examples:
  quorate elect scheduler 10.0.0.7:80
  quorate elect scheduler 10.0.0.7:80 -- ./scheduler
  quorate elect scheduler --observe
  quorate elect scheduler --observe --count 1     the leader's value, once there is a leader
")]
pub(crate) struct ElectArgs {
    /// The name of the election.
    #[arg(required_unless_present = "list", value_parser = parse::lock_name)]
    name: Option<String>,
    /// The value that observers see while this candidate leads, such as its address.
    #[arg(required_unless_present_any = ["observe", "list"])]
    value: Option<String>,
    /// Print the leader's value now and after each change, without campaigning.
    #[arg(long, conflicts_with_all = ["value", "command", "list", "ttl", "wait", "no_wait"])]
    observe: bool,
    /// With --observe, exit after this many leaders.
    #[arg(long, value_name = "N", conflicts_with_all = ["value", "list"])]
    count: Option<u64>,
    #[command(flatten)]
    options: Options,
}

/// The options that `lock` and `elect` share.
#[derive(Debug, Args)]
struct Options {
    /// The command to run, and its arguments.
    #[arg(last = true)]
    command: Vec<OsString>,
    /// The lease's time to live: how long others wait after this process dies, and about the
    /// longest outage that it survives. A bare number is seconds.
    #[arg(long, value_name = "DURATION", default_value = "15s", value_parser = lease_ttl)]
    ttl: Duration,
    /// Wait at most this long, then exit with 7, or with 5 if no peer serves the request.
    ///
    /// [default: no limit]
    #[arg(long, value_name = "DURATION", value_parser = parse::seconds)]
    wait: Option<Duration>,
    /// Exit with 7 instead of waiting.
    #[arg(long, conflicts_with = "wait")]
    no_wait: bool,
    /// List all holders and waiters.
    #[arg(long, conflicts_with_all = ["name", "value", "command", "ttl", "wait", "no_wait"])]
    list: bool,
    /// Internal: become the command, tied to this parent process.
    #[arg(long, hide = true, requires = "command")]
    child_of: Option<u32>,
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    output: OutputArgs,
}

/// Runs `quorate lock`.
pub(crate) fn lock(args: LockArgs) -> Outcome {
    let (kind, options) = (LockKind::Lock, &args.options);
    match (&args.name, options.child_of) {
        (_, Some(parent)) => job::become_command(parent, &options.command),
        (Some(name), None) => {
            let value = args.value.unwrap_or_else(describe_self);
            hold::run(&named(kind, name), &value, options)
        }
        (None, None) => run(list(kind, options)),
    }
}

/// Runs `quorate elect`.
pub(crate) fn elect(args: ElectArgs) -> Outcome {
    let (kind, options) = (LockKind::Election, &args.options);
    match (&args.name, &args.value) {
        (Some(name), Some(value)) => hold::run(&named(kind, name), value, options),
        (Some(name), None) => run(observe(&named(kind, name), args.count, options)),
        (None, _) => run(list(kind, options)),
    }
}

fn named(kind: LockKind, name: &str) -> LockName {
    let name = name.to_owned();
    LockName { kind, name }
}

pub(super) fn lease_ttl(text: &str) -> Result<Duration, String> {
    match parse::ttl(text)? {
        ttl if ttl < LOCK_TTL_LEAST => Err(format!(
            "expected at least {}: a shorter lease cannot be renewed reliably",
            humantime::format_duration(LOCK_TTL_LEAST)
        )),
        ttl => Ok(ttl),
    }
}

/// Prints each leader. Changes that follow each other closely may be printed as one.
async fn observe(lock: &LockName, count: Option<u64>, options: &Options) -> Result<(), Failure> {
    let session = Session::open(options.target.selector()).await?;
    let timeout = options.target.timeout_ms;
    let (mut left, mut version) = (count.unwrap_or(u64::MAX), None);
    while left > 0 {
        let call = lock.poll(version.as_deref(), timeout);
        let answer = match version {
            None => session.outlast_if_reachable(&call).await?.0.judged()?,
            Some(_) => session.outlast(&call).await?.0.judged()?,
        };
        let state: LockBody = answer.json()?;
        if version.replace(state.version.clone()) == Some(state.version) {
            continue;
        }
        left -= u64::from(state.holder.is_some());
        let text = match (options.output.format(), &state.holder) {
            (Format::Table, Some(leader)) => escape::line(leader.value.as_bytes()) + "\n",
            (Format::Table, None) => {
                output::say("there is no leader");
                continue;
            }
            (_, leader) => output::line(&json!({"leader": leader, "cursor": answer.cursor()})),
        };
        if !print(&text)? {
            break;
        }
    }
    Ok(())
}

async fn list(kind: LockKind, options: &Options) -> Result<(), Failure> {
    let peer = options.target.peer().await?;
    let (mut locks, mut start) = (Vec::new(), Some(String::new()));
    while let Some(first) = start {
        let path = format!("/v1/{}s?{}", kind.noun(), parameter("start", first));
        let call = ApiRequest::new(Method::GET, &path, options.target.timeout_ms);
        let page: LocksBody = peer.ask(call).await?.json()?;
        locks.extend(page.locks);
        start = page.next;
    }
    let text = match options.output.format() {
        Format::Table => table(kind, &locks),
        Format::Jsonl => locks.iter().map(output::line).collect(),
        Format::Json => output::line(&json!({format!("{}s", kind.noun()): locks})),
    };
    print(&text).map(drop)
}

fn table(kind: LockKind, locks: &[LockBody]) -> String {
    let header = ["NAME", "STATE", "TOKEN", "LEASE", "VALUE"];
    let mut rows = vec![header.map(str::to_owned).to_vec()];
    let first = if kind == LockKind::Election {
        "leader"
    } else {
        "holder"
    };
    for lock in locks {
        let holder = lock.holder.iter().map(|it| (first, it));
        for (state, contender) in holder.chain(lock.waiters.iter().map(|it| ("waiting", it))) {
            rows.push(vec![
                escape::word(lock.name.as_bytes()),
                state.to_owned(),
                contender.token.clone().unwrap_or_else(|| "-".to_owned()),
                contender.lease.clone(),
                escape::line(contender.value.as_bytes()),
            ]);
        }
    }
    output::columns(&rows)
}
