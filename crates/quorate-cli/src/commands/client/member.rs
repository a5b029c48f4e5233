//! `member`: removes, revokes, promotes and demotes members, and transfers leadership.

use clap::{Args, Subcommand};
use hyper::Method;
use quorate_api::{
    escape,
    wire::{ChangeBody, ChangedBody, LeaderBody, TransferBody},
};
use quorate_client::unstable::call::ApiRequest;

use crate::base::{
    outcome::Outcome,
    output::{self, Format, OutputArgs},
    runtime::run,
    stdout::print,
    words,
};

use super::{
    Target,
    access::revoke::{RevokeArgs, revoke},
};

/// Options of `quorate member`.
#[derive(Debug, Args)]
pub(crate) struct MemberArgs {
    #[command(subcommand)]
    command: MemberCommand,
}

#[derive(Debug, Subcommand)]
enum MemberCommand {
    /// Remove a member, such as a voter whose machine is gone for good.
    ///
    /// A learner that is ready takes a removed voter's place. A removed peer that is still running,
    /// or returns, stays a learner until it is promoted. To stop a running peer and remove it, use
    /// `quorate leave`.
    #[command(after_help = "\
Examples:
  quorate member remove 7f9c24e8b1    by a prefix of its id
  quorate member remove db-3          by the name from `quorate up --name db-3`
")]
    Remove(ChangeArgs),
    /// Remove a peer and never admit its key again, such as after its machine was stolen.
    ///
    /// Needs `quorate access close`. Every member cuts its connections to the peer, and the
    /// members' secret is replaced. The command names what stays exposed.
    #[command(after_help = "\
Examples:
  quorate member revoke laptop
")]
    Revoke(RevokeArgs),
    /// Make a learner a voter, even beyond the target number of voters.
    #[command(after_help = "\
Examples:
  quorate member promote db-4
")]
    Promote(ChangeArgs),
    /// Make a voter a learner until it is promoted. No other learner takes its place.
    #[command(after_help = "\
Examples:
  quorate member demote db-3
")]
    Demote(ChangeArgs),
    /// Transfer leadership to another voter.
    TransferLeader(TransferLeaderArgs),
}

/// Options of `quorate member remove`, `promote` and `demote`.
#[derive(Debug, Args)]
struct ChangeArgs {
    /// The member's name, or at least four digits of its id, as `quorate members` shows them.
    #[arg(value_name = "ID")]
    member: String,
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    output: OutputArgs,
}

/// Options of `quorate member transfer-leader`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  quorate member transfer-leader               to the most up-to-date voter
  quorate member transfer-leader 7f9c24e8b1    to the voter with this id prefix
")]
struct TransferLeaderArgs {
    /// The new leader: a voter's name, its id, or a unique prefix of the id.
    ///
    /// [default: the most up-to-date voter]
    #[arg(value_name = "PEER")]
    to: Option<String>,
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    output: OutputArgs,
}

/// Runs `quorate member`.
pub(crate) fn member(args: MemberArgs) -> Outcome {
    match args.command {
        MemberCommand::Remove(args) => change("remove", &args),
        MemberCommand::Revoke(args) => revoke(args),
        MemberCommand::Promote(args) => change("promote", &args),
        MemberCommand::Demote(args) => change("demote", &args),
        MemberCommand::TransferLeader(args) => transfer_leader(args),
    }
}

/// Requests the change that `verb` names, and prints the result.
fn change(verb: &str, args: &ChangeArgs) -> Outcome {
    run(async {
        let peer = args.target.peer().await?;
        let (path, member) = (format!("/v1/members/{verb}"), args.member.clone());
        let request = ApiRequest::new(Method::POST, &path, args.target.timeout_ms);
        let request = request.with_json(&ChangeBody { member });
        let changed: ChangedBody = peer.ask(request).await?.json()?;
        if !matches!(args.output.format(), Format::Table) {
            return print(&output::line(&changed)).map(drop);
        }
        let id = words::id(&changed.peer, args.output.full_ids);
        let name = changed.name.map(|name| escape::line(name.as_bytes()));
        let name = name.map(|name| format!(" ({name})")).unwrap_or_default();
        let voters = changed.voters;
        let plural = if voters == 1 { "" } else { "s" };
        print(&format!(
            "{verb}d {id}{name}; the group has {voters} voter{plural}\n"
        ))?;
        if verb == "remove" && changed.reachable {
            output::say(
                "note: the peer is running, so it rejoins and stays a learner until `quorate \
                 member promote`; `quorate leave` removes and stops a peer",
            );
        }
        if voters.is_multiple_of(2) {
            let fewer = voters.saturating_sub(1);
            output::say(format_args!(
                "note: {voters} voters tolerate no more failures than {fewer}"
            ));
        }
        Ok(())
    })
}

fn transfer_leader(args: TransferLeaderArgs) -> Outcome {
    run(async {
        let peer = args.target.peer().await?;
        let request = ApiRequest::new(Method::POST, "/v1/transfer-leader", args.target.timeout_ms);
        let request = request.with_json(&TransferBody { to: args.to });
        let answer: LeaderBody = peer.ask(request).await?.json()?;
        let text = match args.output.format() {
            Format::Table => match &answer.leader {
                Some(leader) => format!(
                    "{} is now the leader\n",
                    words::id(leader, args.output.full_ids)
                ),
                None => "leadership was transferred\n".to_owned(),
            },
            Format::Json | Format::Jsonl => output::line(&answer),
        };
        print(&text).map(drop)
    })
}
