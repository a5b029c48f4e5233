//! `POST /v1/outbox`: the queued writes of a device, each of which takes effect exactly once.
//!
//! This peer never answers for a write by itself. Another peer may have accepted an earlier copy,
//! so a write that this peer refuses goes through the log as a skip, and the log decides.

use std::{sync::Arc, time::Duration};

use axum::{
    extract::{Request, State},
    http::StatusCode,
    response::{IntoResponse as _, Response},
};
use bytes::Bytes;
use data_encoding::HEXLOWER_PERMISSIVE;
use quorate::{
    GenesisId, Read, WriteError,
    access::Grant,
    offline::{BatchError, Decision},
    unstable::procedure::{self, Sender},
};
use quorate_api::wire::{OutboxBody, OutboxReceipt, OutboxResult, OutboxWrite, QueuedCall};
use quorate_state::collections::{
    Command, Outcome, Raw,
    outbox::{self, Action, Position, Verdict},
};
use serde_json::value::RawValue;

use super::{
    route::read_json,
    transaction::{Transaction, invalid},
};
use crate::{
    auth::{caller::Caller, rights::Right},
    base::{
        error::{ApiError, json},
        limits::{OUTBOX_REASON, OUTBOX_RESULTS, OUTBOX_WRITES},
        offload, parameter,
        params::Params,
        response::mark,
    },
    peer::{data_state::App, writer::WriteOptions},
};

/// A write after this peer's checks.
struct CheckedWrite {
    chain: [u8; 16],
    /// The content, or the status with which this peer refuses it.
    content: Result<Content, StatusCode>,
    /// The command, the queued call, or the reason of the refusal.
    bytes: Bytes,
}

enum Content {
    Transaction(Transaction),
    Call,
}

/// Applies the queued writes of a device, in order and exactly once.
///
/// Each write is checked like a transaction across collections, and gets a final receipt. After
/// any error, some of the writes may have been applied, and the same batch can be sent again.
#[utoipa::path(
    post, path = "/v1/outbox", operation_id = "send_outbox", tag = "collections",
    params(parameter::Timeout),
    request_body = OutboxBody,
    responses((status = 200, description = "The receipts.", body = OutboxResult)),
)]
pub(crate) async fn send(
    State(app): State<Arc<App>>,
    request: Request,
) -> Result<Response, ApiError> {
    let mut options = WriteOptions::of(&Params::of(request.uri(), &["timeout_ms"])?, &request)?;
    let caller = Caller::of(&request);
    let body = read_json::<OutboxBody>(request, &mut options).await;
    caller.check()?;
    let mut body = body?;
    if options.key.is_some() {
        return Err(invalid("a batch of an outbox takes no idempotency key"));
    }
    let (device, history, acknowledged) = head(&body)?;
    // A receipt takes one of the group's device records, even if it is a refusal.
    let may_write = |grant: &Grant| {
        matches!(
            grant,
            Grant::Admin | Grant::Write { .. } | Grant::Call { .. }
        )
    };
    if !body.writes.is_empty() && !caller.grants().iter().any(may_write) {
        let name = caller.identity().principal().unwrap_or_default();
        return Err(ApiError::new(
            StatusCode::FORBIDDEN,
            "missing_right",
            format!("the token {name:?} lacks the right write, which an outbox needs"),
            "keep the writes, and send them with a token that may write or call",
        ));
    }
    limit_writes(&caller, device, &mut body)?;
    let writes = check_all(&app, &caller, &body.writes, options.timeout).await?;
    let actions = Vec::from_iter(writes.iter().map(|it| match it.content {
        Ok(_) => (it.chain, Action::Run(Raw(&it.bytes))),
        Err(_) => (it.chain, Action::Skip(Raw(&it.bytes))),
    }));
    let group = &app.group;
    let submitted = quorate::unstable::submit_outbox(
        group,
        device,
        Sender {
            name: caller.token_name(),
            guard: options.guard,
            timeout: options.timeout,
        },
        history,
        acknowledged,
        &actions,
    );
    let done = tokio::time::timeout(options.timeout, submitted).await;
    let done = done.unwrap_or_else(|_| Err(WriteError::Unknown.into()));
    if matches!(done, Err(BatchError::OtherHistory)) {
        // A peer that a recovery has left behind must not stop a device of the new history.
        app.read(Read::Linearizable, options.timeout).await?;
    }
    let (genesis, decisions) = done.map_err(|error| failure(&app, &error))?;
    let response = respond(&app, genesis, &writes, &decisions, &caller).await;
    Ok(caller.check().map(|()| response).into_response())
}

/// Shortens the batch to what the token may write now. The client sends the rest again.
fn limit_writes(
    caller: &Caller,
    device: outbox::Device,
    body: &mut OutboxBody,
) -> Result<(), ApiError> {
    if let Some((limit, token)) = caller.write_limit()
        && !body.writes.is_empty()
    {
        if body.acknowledged == 0 {
            limit.admit_device(token, device)?;
        }
        // The request itself has counted as the first write.
        let allowed = 1 + limit.take(token, body.writes.len() - 1);
        body.writes.truncate(allowed);
    }
    Ok(())
}

fn head(body: &OutboxBody) -> Result<(outbox::Device, Option<GenesisId>, Position), ApiError> {
    let count = body.writes.len();
    if count > OUTBOX_WRITES {
        let why = format!("the batch has {count} writes, and the limit is {OUTBOX_WRITES}");
        return Err(invalid(why));
    }
    let history = body.history.as_deref().map(|it| hex("history", it));
    if history.is_none() && count > 0 {
        return Err(invalid(
            "history is null: learn it from a batch without writes, and store it",
        ));
    }
    let acknowledged = Position {
        sequence: body.acknowledged,
        chain: hex("chain", &body.chain)?,
    };
    let device = outbox::device(&hex("device", &body.device)?);
    Ok((device, history.transpose()?.map(GenesisId), acknowledged))
}

pub(super) fn hex(name: &str, text: &str) -> Result<[u8; 16], ApiError> {
    let bytes = HEXLOWER_PERMISSIVE.decode(text.as_bytes()).ok();
    let bytes = bytes.and_then(|it| it.try_into().ok());
    bytes.ok_or_else(|| invalid(format!("{name} is not 32 hexadecimal digits")))
}

/// Checks the writes up to the first that this peer declines. The client sends the rest again.
async fn check_all(
    app: &App,
    caller: &Caller,
    writes: &[OutboxWrite],
    timeout: Duration,
) -> Result<Vec<CheckedWrite>, ApiError> {
    let mut checked = Vec::new();
    for write in writes {
        match check(app, caller, write, timeout).await {
            Err(error) if is_decline(&error) && !checked.is_empty() => break,
            write => checked.push(write?),
        }
    }
    Ok(checked)
}

/// Returns true if the error is about this peer, and not about the write.
fn is_decline(error: &ApiError) -> bool {
    error.status().is_server_error() || error.status() == StatusCode::TOO_MANY_REQUESTS
}

/// Checks one write. A refusal depends only on the write, the token's grants and the exposed
/// types, and never on this peer's load or its copy of the state.
async fn check(
    app: &App,
    caller: &Caller,
    write: &OutboxWrite,
    timeout: Duration,
) -> Result<CheckedWrite, ApiError> {
    let chain = hex("the chain of a write", &write.chain)?;
    if let Some(call) = &write.call {
        if write.transaction.get() != "null" {
            return Err(invalid("a write has both a transaction and a call"));
        }
        return Ok(check_call(caller, chain, call));
    }
    let transaction = serde_json::from_str(write.transaction.get())
        .map_err(|error| invalid(format!("invalid transaction: {error}")))
        .and_then(|body| Transaction::parse(app, caller, body))
        .and_then(|it| match it.needs_lease() {
            true => Err(invalid("locks, leases and claims cannot be queued")),
            false => Ok(it),
        });
    // A withdrawal has no transaction, at any version.
    let transaction = match write.transaction.get() {
        "null" => transaction,
        _ => Transaction::admit(transaction, app, timeout).await,
    };
    if let Err(error) = &transaction
        && is_decline(error)
    {
        return Err(error.clone());
    }
    if let Some(trail) = caller.trail() {
        trail.end_write("write");
    }
    let bytes = match &transaction {
        Ok(transaction) => command(transaction).encode(),
        Err(_) if write.transaction.get() == "null" => Bytes::new(),
        Err(error) => reason(error),
    };
    Ok(CheckedWrite {
        chain,
        content: transaction
            .map(Content::Transaction)
            .map_err(|error| error.status()),
        bytes,
    })
}

fn check_call(caller: &Caller, chain: [u8; 16], call: &QueuedCall) -> CheckedWrite {
    let allowed = if procedure::is_name(&call.procedure) {
        caller.require(Right::Call(call.procedure.as_bytes()))
    } else {
        Err(ApiError::invalid_procedure())
    };
    if let Some(trail) = caller.trail() {
        trail.end_write("call");
    }
    let bytes = match &allowed {
        Ok(()) => procedure::encode_queued(&call.procedure, call.arguments.get()),
        Err(error) => reason(error),
    };
    let content = allowed
        .map(|()| Content::Call)
        .map_err(|error| error.status());
    CheckedWrite {
        chain,
        content,
        bytes,
    }
}

fn reason(error: &ApiError) -> Bytes {
    String::from_iter(error.message().chars().take(OUTBOX_REASON)).into()
}

fn command(transaction: &Transaction) -> Command<'_> {
    let (conditions, [then, otherwise]) = transaction.plan();
    // A transaction continues after a failed compare-and-exchange. Alone, that is a refusal.
    if transaction.is_one_exchange() {
        return Command::All(then.ops);
    }
    Command::Transaction {
        conditions,
        then: then.ops,
        otherwise: otherwise.ops,
    }
}

async fn respond(
    app: &App,
    genesis: GenesisId,
    writes: &[CheckedWrite],
    decisions: &[Decision],
    caller: &Caller,
) -> Response {
    let place = |it: &Decision| quorate::Position {
        genesis,
        cursor: it.cursor,
    };
    let details = decisions
        .iter()
        .filter_map(|decision| decision.detail.as_ref());
    offload::before_converting(details.map(|detail| detail.len()).sum()).await;
    let (mut receipts, mut bytes) = (Vec::new(), 0);
    for (at, (write, decision)) in writes.iter().zip(decisions).enumerate() {
        let (cursor, reason) = (place(decision).to_string(), decision.refusal());
        if let Some(trail) = caller.trail() {
            let status = match (decision.verdict, &write.content) {
                (Verdict::Applied, _) => StatusCode::OK,
                (Verdict::Skipped, Err(status)) => *status,
                _ => StatusCode::CONFLICT,
            };
            trail.finish_write(at, status.as_u16(), cursor.clone());
        }
        if bytes < OUTBOX_RESULTS {
            let results = results(app, write, decision, caller).await;
            let sizes = results.iter().flatten().map(|it| it.get().len());
            bytes += sizes.sum::<usize>();
            receipts.push(OutboxReceipt {
                state: reason.as_ref().map_or("applied", |_| "refused").to_owned(),
                cursor,
                reason,
                results,
            });
        }
    }
    let history = genesis.to_string();
    let mut response = json(StatusCode::OK, &OutboxResult { history, receipts });
    mark(&mut response, decisions.last().map(place));
    response
}

/// Returns the results, if this request may run the write and the stored outcome has its shape.
async fn results(
    app: &App,
    write: &CheckedWrite,
    decision: &Decision,
    caller: &Caller,
) -> Option<Vec<Box<RawValue>>> {
    let detail = decision.detail.as_ref();
    let detail = detail.filter(|_| decision.verdict != Verdict::Skipped)?;
    let outcome = Outcome::decode(detail).ok()?;
    // A withdrawal names no procedure, but the call may have been applied before it.
    let may_call = |grant: &Grant| matches!(grant, Grant::Admin | Grant::Call { .. });
    let content = match &write.content {
        Ok(content) => content,
        Err(_) if write.bytes.is_empty() && caller.grants().iter().any(may_call) => &Content::Call,
        Err(_) => return None,
    };
    let (_, [then, otherwise]) = match (content, &outcome) {
        (Content::Transaction(transaction), _) => transaction.plan(),
        (Content::Call, Outcome::Call(Ok(json))) => {
            return Some(vec![serde_json::from_str(json).ok()?]);
        }
        (Content::Call, _) => return None,
    };
    match outcome {
        Outcome::All(outcomes) => then.results(app, &outcomes, caller).await,
        Outcome::Transaction { failed, outcomes } => {
            let branch = failed.map_or(then, |_| otherwise);
            branch.results(app, &outcomes, caller).await
        }
        _ => None,
    }
}

fn failure(app: &App, error: &BatchError) -> ApiError {
    const STOP: &str = "stop sending; review the pending writes, then continue as a new device";
    let conflict = |kind| ApiError::new(StatusCode::CONFLICT, kind, error.to_string(), STOP);
    match error {
        // Released clients stop only at the codes that they know.
        BatchError::Diverged | BatchError::Retired => conflict("outbox_diverged"),
        BatchError::OtherHistory => conflict("other_history"),
        BatchError::Write(WriteError::Unknown) => ApiError::not_done(
            app.why(),
            "the outcome of the batch is unknown",
            "send the same batch again",
        ),
        BatchError::Write(WriteError::Outdated { reason, .. }) => {
            ApiError::outdated("no_such_procedure", reason)
        }
        BatchError::Write(error) => app.write_error(error),
        BatchError::SlowCall(_) => {
            ApiError::not_done(app.why(), &error.to_string(), "send the same batch again")
        }
        BatchError::NotOffered(name) => ApiError::no_such_procedure(name),
        _ => ApiError::busy(error),
    }
}
