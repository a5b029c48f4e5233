//! `/v1/access` and `/v1/members/revoke`: the administration of tokens and admissions.
//!
//! A list falls back to this peer's own state if it reaches no quorum, and says so. A change first
//! waits for a quorum, so that an outage is reported as "nothing was changed".

mod grant;
mod refusal;
pub(crate) mod whoami;

use std::{sync::Arc, time::Duration};

use axum::{
    extract::{Request, State},
    http::{StatusCode, Uri},
    response::Response,
};
use chrono::{DateTime, SecondsFormat};
use data_encoding::HEXLOWER_PERMISSIVE;
use quorate::access::unstable::users;
use quorate::{
    PeerId,
    access::{
        Access, AccessError, AccessStatus, Grant, InvitationInfo, PeerAccess, Refusal, Token,
        unstable::{on_behalf_of, peer_name},
    },
};
use quorate_api::wire::ResolvedBody;
use quorate_api::{
    limits::SMALL_BODY,
    wire::{
        AccessBody, AdmissionBody, ChangeBody, CreateTokenBody, InvitationBody, InviteBody,
        NewInvitationBody, NewTokenBody, RevocationBody, RevokedBody, TokenBody, TokensBody,
    },
};
use tokio::time::{Instant, timeout_at};

use crate::{
    auth::{authenticate::Identity, caller::Caller},
    base::{
        body,
        error::{ApiError, json},
        parameter,
        params::{self, Params},
        parse,
    },
    peer::local_peer::LocalPeer,
    routes::{barrier::sync, cluster::membership},
};

use grant::grants_json;

/// Bytes of a request for a token: room for more grants than a token may have.
const TOKEN_BODY: usize = 1 << 20;

/// The lifetime of an invitation whose request names none.
const INVITATION_TTL: Duration = Duration::from_secs(60 * 60);

/// Lists the admitted and revoked peers, and the invitations.
#[utoipa::path(
    get, path = "/v1/access", operation_id = "get_access", tag = "access",
    params(parameter::Timeout),
    responses((status = 200, description = "The admissions.", body = AccessBody)),
)]
pub(crate) async fn status(
    State(app): State<Arc<LocalPeer>>,
    request: Request,
) -> Result<Response, ApiError> {
    let local = sync(&app, deadline(request.uri())?).await.is_err();
    let body = access_body(&app, app.access.status()).await;
    Ok(json(StatusCode::OK, &AccessBody { local, ..body }))
}

/// Lists the stored tokens.
#[utoipa::path(
    get, path = "/v1/access/tokens", operation_id = "list_tokens", tag = "access",
    params(parameter::Timeout),
    responses((status = 200, description = "The tokens.", body = TokensBody)),
)]
pub(crate) async fn tokens(
    State(app): State<Arc<LocalPeer>>,
    request: Request,
) -> Result<Response, ApiError> {
    let local = match sync(&app, deadline(request.uri())?).await {
        // A peer that has not caught up since its start would list too few tokens.
        Err(error) if !app.access.is_known() => return Err(error),
        synced => synced.is_err(),
    };
    let tokens = app.access.tokens().into_iter().map(token_body).collect();
    Ok(json(StatusCode::OK, &TokensBody { tokens, local }))
}

/// Creates a token. The group's first token ends anonymous access.
#[utoipa::path(
    post, path = "/v1/access/tokens", operation_id = "create_token", tag = "access",
    params(parameter::Timeout),
    request_body = CreateTokenBody,
    responses((status = 200, description = "The new token.", body = NewTokenBody)),
)]
pub(crate) async fn create_token(
    State(app): State<Arc<LocalPeer>>,
    request: Request,
) -> Result<Response, ApiError> {
    let deadline = deadline(request.uri())?;
    let shape = r#"send {"name":"ci","grants":[{"right":"read","collection":"kv","prefix":"a/"}]}"#;
    let caller = Caller::of(&request);
    let input: CreateTokenBody = body::json(request, TOKEN_BODY, shape).await?;
    membership::note_name(&caller, &input.name);
    let grants = input.grants.into_iter().map(grant::parse);
    let grants = grants.chain(input.monitor.then_some(Ok(Grant::Monitor)));
    let grants = grants.chain(input.call.into_iter().map(grant::parse_call));
    let (grants, ttl) = (grants.collect::<Result<_, _>>()?, ttl(input.ttl)?);
    let create =
        |access: Access| async move { access.create_token(&input.name, grants, ttl).await };
    let unknown = "run `quorate token list`; if the token is there, revoke it and create it again";
    let new = change(&app, &caller, deadline, unknown, create).await?;
    let body = NewTokenBody {
        token: new.text,
        first: new.is_first,
        stored: token_body(new.token),
    };
    Ok(json(StatusCode::OK, &body))
}

/// Revokes a token, and ends its watches.
#[utoipa::path(
    delete, path = "/v1/access/tokens/{name}", operation_id = "revoke_token", tag = "access",
    params(("name" = String, Path, description = "The token's name."), parameter::Timeout),
    responses((status = 200, description = "The token is revoked.", body = RevokedBody)),
)]
pub(crate) async fn revoke_token(
    State(app): State<Arc<LocalPeer>>,
    request: Request,
) -> Result<Response, ApiError> {
    let caller = Caller::of(&request);
    let name = last_segment(request.uri(), "/v1/access/tokens/")?;
    let revoke = |access: Access| async move { access.revoke_token(&name).await };
    change(&app, &caller, deadline(request.uri())?, REPEAT, revoke).await?;
    Ok(revoked(&app))
}

/// Ends all sessions of a signed-in user.
#[utoipa::path(
    delete, path = "/v1/access/sessions/{name}", operation_id = "end_sessions", tag = "access",
    params(("name" = String, Path, description = "The user's name."), parameter::Timeout),
    responses((status = 200, description = "The sessions have ended.", body = ResolvedBody)),
)]
pub(crate) async fn end_sessions(
    State(app): State<Arc<LocalPeer>>,
    request: Request,
) -> Result<Response, ApiError> {
    let caller = Caller::of(&request);
    let user = last_segment(request.uri(), "/v1/access/sessions/")?;
    if !users::is_name(&user) {
        return Err(ApiError::malformed(
            "the name is no user's",
            users::NAME_RULE,
        ));
    }
    let end = |access: Access| async move { access.end_sessions(&user).await };
    let count = change(&app, &caller, deadline(request.uri())?, REPEAT, end).await?;
    let body = ResolvedBody {
        count: count as u64,
        next: None,
        cursor: None,
    };
    Ok(json(StatusCode::OK, &body))
}

/// Closes admission: lists the current members, and admits only listed peers from then on.
#[utoipa::path(
    post, path = "/v1/access/close", operation_id = "close_access", tag = "access",
    params(parameter::Timeout),
    responses((status = 200, description = "Admission is closed.", body = AccessBody)),
)]
pub(crate) async fn close(
    State(app): State<Arc<LocalPeer>>,
    request: Request,
) -> Result<Response, ApiError> {
    let (deadline, caller) = (deadline(request.uri())?, Caller::of(&request));
    tokio::spawn(body::drain(request.into_body()));
    let close = |access: Access| async move { access.close().await };
    let status = change(&app, &caller, deadline, REPEAT, close).await?;
    Ok(json(StatusCode::OK, &access_body(&app, status).await))
}

/// Creates an invitation, which a joiner presents to this peer.
#[utoipa::path(
    post, path = "/v1/access/invitations", operation_id = "create_invitation", tag = "access",
    params(parameter::Timeout),
    request_body = InviteBody,
    responses((status = 200, description = "The new invitation.", body = NewInvitationBody)),
)]
pub(crate) async fn invite(
    State(app): State<Arc<LocalPeer>>,
    request: Request,
) -> Result<Response, ApiError> {
    let deadline = deadline(request.uri())?;
    let shape = r#"send {"ttl":"1h","reusable":false}"#;
    let caller = Caller::of(&request);
    let input: InviteBody = body::json(request, SMALL_BODY, shape).await?;
    let (net, ttl) = (app.net.clone(), ttl(input.ttl)?.unwrap_or(INVITATION_TTL));
    if !quorate::access::unstable::admits_joiners(&app.access) {
        return Err(ApiError::new(
            StatusCode::CONFLICT,
            "refused",
            "this peer's program does not admit joiners, so nobody would answer an invitation",
            "invite through another member, or let the program call `Access::admit` or run as a \
             `quorate_server::App`",
        ));
    }
    let invite = |access: Access| async move { access.invite(&net, ttl, input.reusable).await };
    let unknown = "run `quorate access status`, and revoke an invitation that nobody has received";
    let (invitation, info) = change(&app, &caller, deadline, unknown, invite).await?;
    caller.note(None, Some(info.id.as_bytes()));
    let body = NewInvitationBody {
        invitation: invitation.to_string(),
        id: info.id,
        expires: time(info.expires),
        reusable: info.reusable,
    };
    Ok(json(StatusCode::OK, &body))
}

/// Withdraws an invitation. The peers that have used it stay admitted.
#[utoipa::path(
    delete, path = "/v1/access/invitations/{id}", operation_id = "revoke_invitation",
    tag = "access",
    params(("id" = String, Path, description = "The invitation's id."), parameter::Timeout),
    responses((status = 200, description = "The invitation is withdrawn.", body = RevokedBody)),
)]
pub(crate) async fn revoke_invitation(
    State(app): State<Arc<LocalPeer>>,
    request: Request,
) -> Result<Response, ApiError> {
    let caller = Caller::of(&request);
    let id = last_segment(request.uri(), "/v1/access/invitations/")?;
    let id = id.trim().to_ascii_lowercase();
    let revoke = |access: Access| async move { access.revoke_invitation(&id).await };
    change(&app, &caller, deadline(request.uri())?, REPEAT, revoke).await?;
    Ok(revoked(&app))
}

/// Replaces the members' secret, or resumes an interrupted rotation.
#[utoipa::path(
    post, path = "/v1/access/rotate", operation_id = "rotate_secret", tag = "access",
    params(parameter::Timeout),
    responses((status = 200, description = "The secret is replaced.", body = AccessBody)),
)]
pub(crate) async fn rotate(
    State(app): State<Arc<LocalPeer>>,
    request: Request,
) -> Result<Response, ApiError> {
    let (deadline, caller) = (deadline(request.uri())?, Caller::of(&request));
    tokio::spawn(body::drain(request.into_body()));
    let rotate = |access: Access| async move { access.rotate_secret().await };
    let status = change(&app, &caller, deadline, REPEAT, rotate).await?;
    Ok(json(StatusCode::OK, &access_body(&app, status).await))
}

/// Removes a member, unlists its key and replaces the members' secret.
///
/// `member` may also be the name or id of a listed peer that is no member, or any full id.
#[utoipa::path(
    post, path = "/v1/members/revoke", operation_id = "revoke_member", tag = "members",
    params(parameter::Timeout),
    request_body = ChangeBody,
    responses((status = 200, description = "The peer is revoked.", body = RevocationBody)),
)]
pub(crate) async fn revoke_member(
    State(app): State<Arc<LocalPeer>>,
    request: Request,
) -> Result<Response, ApiError> {
    let deadline = deadline(request.uri())?;
    let shape = "send {\"member\":\"ID\"}, with an id or a name from `quorate access status`";
    let caller = Caller::of(&request);
    let input: ChangeBody = body::json(request, SMALL_BODY, shape).await?;
    membership::note_name(&caller, &input.member);
    // The selection must see a peer that another member has just admitted.
    sync(&app, deadline).await?;
    caller.check()?;
    let listed = app.access.status().peers;
    let peer = select(&app, &listed, &input.member).await?;
    membership::note_peer(&caller, peer);
    if peer == app.net.peer() {
        return Err(refusal::of_refusal(Refusal::OwnKey));
    }
    let was = listed.iter().find(|it| it.peer == peer).map(state);
    let revoke = |access: Access| async move { access.revoke_member(peer).await };
    let status = change(&app, &caller, deadline, REPEAT, revoke).await?;
    let body = RevocationBody {
        peer: peer.to_string(),
        was,
        access: access_body(&app, status).await,
    };
    Ok(json(StatusCode::OK, &body))
}

async fn select(app: &LocalPeer, listed: &[PeerAccess], text: &str) -> Result<PeerId, ApiError> {
    let key = HEXLOWER_PERMISSIVE.decode(text.trim().as_bytes());
    if let Ok(Ok(key)) = key.map(<[u8; 32]>::try_from) {
        // The report of a mistyped id would show the short id of the intended peer.
        let key = PeerId(key);
        let mut similar = listed.iter().map(|it| it.peer);
        return match similar.find(|it| *it != key && it.short() == key.short()) {
            Some(peer) if listed.iter().all(|it| it.peer != key) => Err(ApiError::malformed(
                format!("no peer has this id, but {peer} starts with the same digits"),
                "copy the id from `quorate access status --full-ids`; nothing was changed",
            )),
            _ => Ok(key),
        };
    }
    let members = membership::members(app).await;
    let members = members.map_err(|_| ApiError::no_quorum(app.why()))?;
    let select = |with_revoked: bool| {
        let others = listed.iter().filter(|it| members.get(it.peer).is_none());
        let others = others.map(|it| {
            let name = peer_name(&app.access, it.peer);
            (it.peer, name.filter(|_| with_revoked || !it.revoked))
        });
        membership::select(&members, &Vec::from_iter(others), text)
    };
    // The name of a revoked peer counts only until another peer takes it.
    select(false).or_else(|error| select(true).map_err(|_| error))
}

/// The next step after an unknown outcome, for a change that is safe to repeat.
const REPEAT: &str = "repeat the request once `quorate status` shows a quorum";

/// Runs a change. `unknown` is the next step if its outcome is unknown at the deadline.
async fn change<T, F>(
    app: &LocalPeer,
    caller: &Caller,
    deadline: Instant,
    unknown: &str,
    start: impl FnOnce(Access) -> F,
) -> Result<T, ApiError>
where
    T: Send + 'static,
    F: Future<Output = Result<T, AccessError>> + Send + 'static,
{
    sync(app, deadline).await?;
    caller.check()?;
    let access = match caller.identity() {
        Identity::Administrator => app.access.clone(),
        Identity::Stored { text, .. } => on_behalf_of(&app.access, Some(text)),
        _ => on_behalf_of(&app.access, None),
    };
    // A change may have several steps. A client that hangs up must not leave it half done.
    let task = tokio::spawn(start(access));
    let ended = timeout_at(deadline, task).await.ok().and_then(Result::ok);
    let ended = ended.unwrap_or(Err(AccessError::Unavailable));
    ended.map_err(|error| refusal::of(app, error, unknown))
}

fn deadline(uri: &Uri) -> Result<Instant, ApiError> {
    Ok(Instant::now() + Params::of(uri, &["timeout_ms"])?.timeout()?)
}

fn last_segment(uri: &Uri, head: &str) -> Result<String, ApiError> {
    Ok(String::from_utf8_lossy(&params::path_part(uri, head, "")?).into_owned())
}

fn ttl(text: Option<String>) -> Result<Option<Duration>, ApiError> {
    text.as_deref().map(parse::ttl).transpose().map_err(|why| {
        let hint = "use a duration such as \"30d\"";
        ApiError::malformed(format!("the ttl is invalid: {why}"), hint)
    })
}

fn revoked(app: &LocalPeer) -> Response {
    app.respond(app.group.status().applied, |cursor| RevokedBody {
        revoked: true,
        cursor,
    })
}

/// Formats Unix milliseconds as RFC 3339.
pub(crate) fn time(millis: u64) -> String {
    let time = i64::try_from(millis).ok();
    let time = time.and_then(DateTime::from_timestamp_millis);
    let time = time.unwrap_or(DateTime::<chrono::Utc>::MAX_UTC);
    time.to_rfc3339_opts(SecondsFormat::Millis, true)
}

fn token_body(token: Token) -> TokenBody {
    TokenBody {
        grants: grants_json(&token.grants),
        monitor: token.grants.contains(&Grant::Monitor),
        call: grant::call_prefixes(&token.grants),
        created: time(token.created),
        expires: token.expires.map(time),
        name: token.name,
    }
}

fn state(peer: &PeerAccess) -> String {
    let state = match peer.up_to_date {
        _ if peer.revoked => "revoked",
        Some(_) => "member",
        None => "listed",
    };
    state.to_owned()
}

async fn access_body(app: &LocalPeer, status: AccessStatus) -> AccessBody {
    let members = app.group.members().await.ok();
    let announced = |peer| members.as_ref()?.get(peer)?.name.clone();
    let name = |peer| announced(peer).or_else(|| peer_name(&app.access, peer));
    let admission = |it: &PeerAccess| AdmissionBody {
        peer: it.peer.to_string(),
        name: name(it.peer).map(|it| it.to_string()),
        state: state(it),
        admitted_by: it.admitted_by.map(|it| it.to_string()),
        up_to_date: it.up_to_date,
    };
    let invitation = |it: InvitationInfo| InvitationBody {
        id: it.id,
        expires: time(it.expires),
        reusable: it.reusable,
        used_by: it.used_by.map(|it| it.to_string()),
    };
    AccessBody {
        closed: status.closed,
        rotating: status.rotating,
        has_secret: status.has_secret,
        peers: status.peers.iter().map(admission).collect(),
        invitations: status.invitations.into_iter().map(invitation).collect(),
        local: false,
    }
}
