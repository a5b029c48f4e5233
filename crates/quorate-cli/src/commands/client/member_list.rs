//! `members`.

use clap::Args;
use quorate_api::wire::{MemberBody, MembersBody};
use quorate_client::unstable::call::{ApiRequest, Peer};

use crate::base::{
    outcome::{Failure, Outcome},
    output::{self, Format, OutputArgs, columns},
    runtime::run,
    stdout::print,
    words,
};

use super::{
    Target,
    status::{ask, link_text},
};

/// Options of `quorate members`.
#[derive(Debug, Args)]
#[command(after_help = "\
PATH is direct or relayed. RTT is measured from the peer that answers. LAG is the number of the
leader's entries that a member has not acknowledged. PARENT is the member that passes them on to a
learner in a large group.

Examples:
  quorate members
  quorate members -o jsonl
")]
pub(crate) struct MembersArgs {
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    output: OutputArgs,
}

/// Prints the group's members.
pub(crate) fn members(args: MembersArgs) -> Outcome {
    run(async {
        let peer = args.target.peer_to_diagnose().await?;
        let body = fetch(&peer, &args.target).await?;
        let text = match args.output.format() {
            Format::Table => table(&body.members, args.output.full_ids),
            Format::Json => output::line(&body),
            Format::Jsonl => body.members.iter().map(output::line).collect(),
        };
        print(&text).map(drop)
    })
}

pub(super) async fn fetch(peer: &Peer, target: &Target) -> Result<MembersBody, Failure> {
    let request = ApiRequest::get("/v1/members", target.timeout_ms);
    let answer = peer.ask_unjudged(request).await?;
    // A peer of release 0.1.0 lacks the route.
    if answer.status == hyper::StatusCode::NOT_FOUND {
        return Ok(MembersBody::of(&ask(peer, target).await?));
    }
    answer.judged()?.json()
}

fn table(members: &[MemberBody], full: bool) -> String {
    let head = [
        "PEER", "NAME", "ROLE", "LEADER", "ADDRESS", "PATH", "RTT", "LAG", "LINK", "SINCE",
    ];
    let cell = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
    let has_zones = members.iter().any(|it| it.zone.is_some());
    let has_versions = members.iter().any(|it| it.application_version.is_some());
    let has_parents = members.iter().any(|it| it.parent.is_some());
    let rows = members.iter().map(|member| {
        let link = match member.asked {
            true => Some("(this peer)".to_owned()),
            false => (member.link.as_deref()).map(|link| link_text(link, member.idle)),
        };
        let mut row = vec![
            words::id(&member.peer, full).to_owned(),
            cell(member.name.clone()),
            match &member.why {
                Some(why) => format!("{}: {why}", member.counts),
                None => member.counts.clone(),
            },
            cell(member.leads.then(|| "yes".to_owned())),
            cell(member.address.clone()),
            cell(member.path.clone()),
            cell(member.rtt_us.map(|us| format!("{:.1} ms", us as f64 / 1e3))),
            cell(member.lag.map(|lag| lag.to_string())),
            cell(link),
            cell(member.since.as_deref().map(words::time)),
        ];
        row.extend(has_versions.then(|| cell(member.application_version.clone())));
        row.extend(has_zones.then(|| cell(member.zone.clone())));
        row.extend(has_parents.then(|| parent(member, full)));
        row
    });
    let head = head.into_iter().chain(has_versions.then_some("VERSION"));
    let head = head.chain(has_zones.then_some("ZONE"));
    let head = head.chain(has_parents.then_some("PARENT"));
    let head = head.map(str::to_owned).collect();
    let mut text = columns(&std::iter::once(head).chain(rows).collect::<Vec<_>>());
    for member in members {
        if let Some(cause) = &member.stuck {
            let label = format!("STUCK {}", words::id(&member.peer, full));
            text += &columns(&[vec![label, format!("this member {cause}")]]);
        }
        if member.outdated {
            let label = format!("OUTDATED {}", words::id(&member.peer, full));
            let advice = "this member runs an older release than others, or holds the upgrade; \
                          upgrade it, or lift its hold";
            text += &columns(&[vec![label, advice.to_owned()]]);
        }
        if let Some(warning) = &member.lag_warning {
            let label = format!("LAG {}", words::id(&member.peer, full));
            text += &columns(&[vec![label, warning.clone()]]);
        }
    }
    text
}

/// Returns a table of each member's parent and lag, if any member has a parent.
pub(super) fn tree_table(members: &[MemberBody], full: bool) -> Option<String> {
    let row = |member: &MemberBody| {
        let lag = member.lag.map_or("-".to_owned(), |lag| lag.to_string());
        vec![
            words::id(&member.peer, full).to_owned(),
            parent(member, full),
            lag,
        ]
    };
    let head = ["MEMBER", "PARENT", "LAG"].map(str::to_owned).to_vec();
    let rows = Vec::from_iter(std::iter::once(head).chain(members.iter().map(row)));
    let has_parents = members.iter().any(|it| it.parent.is_some());
    has_parents.then(|| columns(&rows))
}

fn parent(member: &MemberBody, full: bool) -> String {
    match &member.parent {
        Some(parent) => words::id(parent, full).to_owned(),
        None if member.leads || member.lag.is_none() => "-".to_owned(),
        None => "(leader)".to_owned(),
    }
}
