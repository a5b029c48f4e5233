//! `lease`: grants, renews, revokes and lists leases.

use std::time::Duration;

use clap::{Args, Subcommand};
use hyper::Method;
use quorate_api::wire::{LeaseBody, LeasesBody, OrphanedBody};
use quorate_client::unstable::{
    answer::Answer,
    call::{ApiRequest, parameter, segment},
    keep_alive::{self, KeepAlive},
    session::Session,
};
use tokio::time::Instant;

use crate::base::{
    outcome::{Failure, Outcome},
    output::{self, Format, OutputArgs},
    runtime::run,
    stdout::print,
    words::parse,
};

use super::{Consistency, Target};

/// Options of `quorate lease`.
#[derive(Debug, Args)]
#[command(after_help = "\
A lease ends when it is revoked, or not renewed within its TTL. Its keys are then deleted, and its
locks are released.

Examples:
  lease=$(quorate lease grant 30s)
  quorate put services/web-1 10.0.0.7:80 --lease $lease
  quorate lease keep-alive $lease
")]
pub(crate) struct LeaseArgs {
    #[command(subcommand)]
    command: LeaseCommand,
}

#[derive(Debug, Subcommand)]
enum LeaseCommand {
    /// Create a lease and print its id.
    Grant {
        /// The time to live, such as 30s or 5m. A bare number is seconds.
        #[arg(value_parser = parse::ttl, allow_hyphen_values = true)]
        ttl: Duration,
        #[command(flatten)]
        common: Common,
    },
    /// Renew a lease until this command is stopped. Fails if the lease ends.
    KeepAlive {
        /// The lease's id.
        #[arg(value_parser = id)]
        lease: String,
        /// Renew the lease once and exit.
        #[arg(long)]
        once: bool,
        #[command(flatten)]
        common: Common,
    },
    /// End a lease now.
    Revoke {
        /// The lease's id.
        #[arg(value_parser = id, required_unless_present = "orphaned")]
        lease: Option<String>,
        /// End the leases of all revoked tokens, instead of letting them expire.
        #[arg(long, conflicts_with = "lease")]
        orphaned: bool,
        #[command(flatten)]
        common: Common,
    },
    /// List the leases.
    List {
        #[command(flatten)]
        consistency: Consistency,
        #[command(flatten)]
        common: Common,
    },
}

#[derive(Debug, Args)]
struct Common {
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    output: OutputArgs,
}

/// Parses a lease's id. The peer checks the tag that follows it if a scoped token owns the lease.
pub(super) fn id(text: &str) -> Result<String, String> {
    let text = text.trim_matches(|c: char| c.is_whitespace() || c == '"');
    let (id, tag) = text.split_at(text.find('-').unwrap_or(text.len()));
    Ok(format!("{}{}", parse::lease(id)?, segment(tag)))
}

/// Runs a subcommand of `lease`.
pub(crate) fn lease(args: LeaseArgs) -> Outcome {
    run(async {
        match args.command {
            LeaseCommand::Grant { ttl, common } => {
                let call = keep_alive::grant(ttl, common.target.timeout_ms);
                let answer = common.target.peer().await?.ask(call).await?;
                common.print(&answer, &answer.json::<LeaseBody>()?.lease)
            }
            LeaseCommand::KeepAlive {
                lease,
                once,
                common,
            } => renew(&lease, once, &common).await,
            LeaseCommand::Revoke { lease, common, .. } => {
                let Some(lease) = lease else {
                    return revoke_orphaned(&common).await;
                };
                let call = keep_alive::revoke(&lease, common.target.timeout_ms);
                let answer = common.target.peer().await?.ask(call).await?;
                common.print(&answer, &format!("lease {lease} revoked"))
            }
            LeaseCommand::List {
                consistency,
                common,
            } => list(&consistency, &common).await,
        }
    })
}

impl Common {
    /// Prints `text` for people, or the response for programs.
    fn print(&self, answer: &Answer, text: &str) -> Result<(), Failure> {
        let printed = match self.output.format() {
            Format::Table => print(&format!("{text}\n")),
            Format::Json | Format::Jsonl => print(&String::from_utf8_lossy(&answer.body)),
        };
        printed.map(drop)
    }
}

async fn renew(lease: &str, once: bool, common: &Common) -> Result<(), Failure> {
    let session = Session::open(common.target.selector()).await?;
    let (call, sent) = (
        keep_alive::renew(lease, common.target.timeout_ms),
        Instant::now(),
    );
    let answer = session.ask(call).await?;
    let alive = KeepAlive::new(&session, &answer, sent)?;
    let ttl = humantime::format_duration(alive.ttl);
    common.print(&answer, &format!("lease {lease} renewed for {ttl}"))?;
    if once {
        return Ok(());
    }
    output::say("renewing it until this command is stopped");
    Err(alive.run_through_outages().await)
}

async fn revoke_orphaned(common: &Common) -> Result<(), Failure> {
    let (peer, timeout) = (common.target.peer().await?, common.target.timeout_ms);
    let (leases, more) = (Vec::new(), true);
    let mut all = OrphanedBody { leases, more };
    while all.more {
        let call = ApiRequest::new(Method::DELETE, "/v1/leases?orphaned=true", timeout);
        let part: OrphanedBody = peer.ask(call).await?.json()?;
        all.leases.extend(part.leases);
        all.more = part.more;
    }
    print(&match common.output.format() {
        Format::Table => format!("leases of revoked tokens ended: {}\n", all.leases.len()),
        Format::Json | Format::Jsonl => output::line(&all),
    })
    .map(drop)
}

async fn list(consistency: &Consistency, common: &Common) -> Result<(), Failure> {
    let peer = common.target.peer().await?;
    let (mut leases, mut start) = (Vec::new(), Some(String::new()));
    let mut cursor = None;
    while let Some(first) = start {
        let (consistency, first) = (consistency.parameter(), parameter("start", first));
        let path = format!("/v1/leases?{consistency}{first}");
        let call = ApiRequest::new(Method::GET, &path, common.target.timeout_ms);
        let page: LeasesBody = peer.ask(call).await?.json()?;
        leases.extend(page.leases);
        (start, cursor) = (page.next, page.cursor);
    }
    let text = match common.output.format() {
        Format::Table => table(&leases),
        Format::Jsonl => leases.iter().map(output::line).collect(),
        Format::Json => output::line(&LeasesBody {
            leases,
            next: None,
            cursor,
        }),
    };
    print(&text).map(drop)
}

fn table(leases: &[LeaseBody]) -> String {
    let time = |ms| humantime::format_duration(Duration::from_millis(ms)).to_string();
    let mut rows = vec![
        ["LEASE", "TTL", "REMAINING", "ATTACHED"]
            .map(str::to_owned)
            .to_vec(),
    ];
    rows.extend(leases.iter().map(|lease| {
        let remaining = lease.remaining_ms.div_ceil(1000).saturating_mul(1000);
        vec![
            lease.lease.clone(),
            time(lease.ttl_ms),
            time(remaining.min(lease.ttl_ms)),
            lease.attached.unwrap_or_default().to_string(),
        ]
    }));
    output::columns(&rows)
}
