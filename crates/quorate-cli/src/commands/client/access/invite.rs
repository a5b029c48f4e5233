//! `invite`: creates and withdraws invitations.

use std::time::Duration;

use clap::{Args, Subcommand};
use hyper::Method;
use quorate::{Address, access::Invitation};
use quorate_api::{
    escape,
    wire::{InviteBody, NewInvitationBody, RevokedBody},
};
use quorate_client::unstable::{answer::foreign, call::segment};

use crate::base::{
    outcome::{Failure, Outcome},
    output,
    runtime::run,
    words::{self, parse},
};

use super::{Common, ask_once};

/// Options of `quorate invite`.
#[derive(Debug, Args)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "\
The invitation holds the address of the peer that created it, which must run until it is used.
Whoever uses it becomes a member and gets all data. `quorate access status` lists the invitations.

Examples:
  quorate invite --ttl 1h
  quorate up --invite INVITATION    on the new machine
"
)]
pub(crate) struct InviteArgs {
    #[command(subcommand)]
    command: Option<InviteCommand>,
    /// The time until the invitation expires, such as 10m or 30d.
    #[arg(
        long,
        value_name = "DURATION",
        default_value = "1h",
        value_parser = parse::ttl,
        allow_hyphen_values = true
    )]
    ttl: Duration,
    /// Admit any number of peers, such as a peer with --memory at each of its starts.
    #[arg(long)]
    reusable: bool,
    #[command(flatten)]
    common: Common,
}

#[derive(Debug, Subcommand)]
enum InviteCommand {
    /// Withdraw an invitation. The peers that have used it stay admitted.
    Revoke {
        /// The invitation's id, as `quorate access status` shows it.
        #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
        id: String,
        #[command(flatten)]
        common: Common,
    },
}

/// Runs `quorate invite`.
pub(crate) fn invite(args: InviteArgs) -> Outcome {
    run(async {
        let Some(InviteCommand::Revoke { id, common }) = &args.command else {
            return create(&args).await;
        };
        let path = format!("/v1/access/invitations/{}", segment(id));
        let call = common.request(Method::DELETE, &path);
        let body: RevokedBody = common.ask(call).await?.json()?;
        let text = format!("invitation {} revoked\n", escape::word(id.as_bytes()));
        common.print(&body, &text).map(drop)
    })
}

async fn create(args: &InviteArgs) -> Result<(), Failure> {
    let common = &args.common;
    let call = common.request(Method::POST, "/v1/access/invitations");
    let call = call.with_json(&InviteBody {
        ttl: Some(format!("{}ms", args.ttl.as_millis())),
        reusable: args.reusable,
    });
    let check = "if `quorate access status` shows an invitation that nobody has received, run \
                 `quorate invite revoke ID`; then invite again";
    let peer = common.target.peer().await?;
    let new: NewInvitationBody = ask_once(&peer, call, check).await?.json()?;
    let invitation = new.invitation.parse::<Invitation>();
    let invitation = invitation.map_err(|error| foreign(&error.to_string()))?;
    let id = escape::word(new.id.as_bytes());
    let undo = format!("quorate invite revoke {id}");
    common.print_once(&new, &new.invitation, &undo)?;
    output::say(format_args!(
        "invitation {id} admits {} until {}: join with {} while peer {} is running",
        if new.reusable {
            "any number of peers"
        } else {
            "one peer"
        },
        words::time(&new.expires),
        crate::base::names::start_with(&invitation.network, "--invite INVITATION"),
        invitation.peer.short(),
    ));
    let is_loopback = |it: &Address| matches!(it, Address::Ip(it) if it.ip().is_loopback());
    if invitation.addresses.iter().all(is_loopback) {
        output::say(
            "warning: that peer listens only on loopback, so the invitation works only on its \
             machine; for other machines, start the peer with --listen, --lan or --relay, and \
             invite again",
        );
    }
    Ok(())
}
