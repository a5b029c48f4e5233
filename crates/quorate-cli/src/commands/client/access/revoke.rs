//! `member revoke`: revokes a peer, and names what stays exposed.

use clap::Args;
use hyper::Method;
use quorate_api::{
    escape,
    wire::{ChangeBody, RevocationBody, Right, TokensBody},
};
use quorate_client::unstable::{
    answer::{Answer, is_error},
    call::{ApiRequest, Peer},
    selector::Endpoints as _,
    survey::Survey,
};
use serde::Serialize;

use crate::{
    base::{
        outcome::{Failure, Outcome},
        output,
        runtime::run,
        words,
    },
    commands::client::Target,
};

use super::{Common, has_passed, joined, names, unreached};

/// Options of `quorate member revoke`.
#[derive(Debug, Args)]
pub(crate) struct RevokeArgs {
    /// The member's name, or at least four digits of an id from `quorate access status`, or any
    /// full id.
    #[arg(value_name = "ID")]
    member: String,
    #[command(flatten)]
    common: Common,
}

/// Something that the revoked peer may still have or reach.
#[derive(Debug, Serialize)]
struct Exposure {
    /// One word for programs.
    kind: &'static str,
    what: String,
    next: String,
}

#[derive(Serialize)]
struct Report<'a> {
    #[serde(flatten)]
    revocation: &'a RevocationBody,
    exposed: &'a [Exposure],
}

/// Runs `quorate member revoke`.
pub(crate) fn revoke(args: RevokeArgs) -> Outcome {
    let RevokeArgs { member, common } = args;
    run(async {
        let call = common.change("/v1/members/revoke");
        let call = call.with_json(&ChangeBody { member });
        let (peer, answer) = ask_another(&common.target, call).await?;
        let revocation: RevocationBody = answer.json()?;
        // The revocation is done, so a failure here only makes the report less specific.
        let tokens = common.request(Method::GET, "/v1/access/tokens");
        let tokens = peer.ask(tokens).await.and_then(|it| it.json()).ok();
        let full = common.output.full_ids;
        let mut exposed = in_group(&revocation, tokens.as_ref(), full);
        exposed.extend(on_machine(&revocation.peer));
        let id = words::id(&revocation.peer, full);
        let mut text = format!("revoked {id}\n\nStill exposed:\n");
        for Exposure { what, next, .. } in &exposed {
            text += &format!("- {what}\n    {next}\n");
        }
        let report = Report {
            revocation: &revocation,
            exposed: &exposed,
        };
        common.print(&report, &text)?;
        if revocation.was.is_none() {
            output::say(format_args!(
                "warning: {id} was neither a member nor listed; compare it with `quorate access \
                 status --full-ids`"
            ));
        }
        Ok(())
    })
}

/// Sends the request to a peer other than the one that it revokes, which refuses it.
async fn ask_another(target: &Target, call: ApiRequest) -> Result<(Peer, Answer), Failure> {
    let first = target.peer().await?;
    let refusal = match first.ask(call.clone()).await {
        Err(failure) if is_error(&failure, "own_key") => failure,
        ended => return Ok((first, ended?)),
    };
    let mut others = target.endpoints()?;
    others.retain(|it| it.to_string() != first.to_string());
    if others.is_empty() {
        return Err(refusal);
    }
    let survey = Survey::take(&others, target.timeout_ms).await;
    let peer = survey.choose(target.timeout_ms, target.selector().notify)?;
    let answer = peer.ask(call).await?;
    Ok((peer, answer))
}

/// Returns the exposures that the group's records show.
fn in_group(done: &RevocationBody, tokens: Option<&TokensBody>, full: bool) -> Vec<Exposure> {
    let access = &done.access;
    let admitted = access.peers.iter().filter(|it| it.state != "revoked");
    let admitted = admitted.filter(|it| it.admitted_by.as_ref() == Some(&done.peer));
    let open = access
        .invitations
        .iter()
        .filter(|it| !has_passed(&it.expires));
    let open = open.filter(|it| it.reusable || it.used_by.is_none());
    let admins = tokens.map(|it| {
        let valid = (it.tokens.iter()).filter(|it| !it.expires.as_deref().is_some_and(has_passed));
        let admins = valid.filter(|it| it.grants.iter().any(|it| it.right == Right::Admin));
        joined(admins.map(|it| escape::word(it.name.as_bytes())))
    });
    let found = [
        (
            "unreached_members",
            "members not yet reached, which may still serve the peer",
            unreached(access, full),
            "reconnect or stop them; `quorate access status` shows when they are up to date",
        ),
        (
            "admitted_peers",
            "peers that it admitted",
            names(admitted, full),
            "run `quorate member revoke ID` for each one that you do not know",
        ),
        (
            "invitations",
            "reusable and unused invitations",
            joined(open.map(|it| it.id.clone())),
            "run `quorate invite revoke ID` for each one",
        ),
        (
            "admin_tokens",
            "stored administrator tokens",
            admins.unwrap_or_else(|| Some("see `quorate token list`".to_owned())),
            "run `quorate token revoke NAME` for each one that the peer may have seen",
        ),
    ];
    let found = found.into_iter().filter_map(|(kind, what, list, next)| {
        let (what, next) = (format!("{what}: {}", list?), next.to_owned());
        Some(Exposure { kind, what, next })
    });
    found.collect()
}

/// Returns the exposures that any member's machine may have.
fn on_machine(peer: &str) -> [Exposure; 6] {
    let elsewhere = format!("in each one, run `quorate member revoke {peer} --group NAME`");
    [
        (
            "data",
            "its copy of the data",
            "replace the passwords and keys that the group stores",
        ),
        (
            "other_groups",
            "other groups that the peer can join",
            &elsewhere,
        ),
        (
            "admin_token",
            "the administrator token of --http-token-file",
            "replace that file on every peer, and restart one peer at a time",
        ),
        (
            "tokens",
            "tokens that were stored on its machine or sent to it, and connection strings \
             that name it",
            "find them in `quorate token list`, and run `quorate token revoke NAME`",
        ),
        (
            "backup_key",
            "the backup key, if the peer had it",
            "run `quorate backup keygen FILE`, and back up to a new location with that key",
        ),
        (
            "store_credentials",
            "the credentials of the backup's store, if the peer had them",
            "revoke them at the store, and give the other peers new ones",
        ),
    ]
    .map(|(kind, what, next)| Exposure {
        kind,
        what: what.to_owned(),
        next: next.to_owned(),
    })
}
