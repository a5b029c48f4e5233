//! `POST /v1/collections/transaction`: conditions and operations across collections.

use std::{sync::Arc, time::Duration};

use axum::{
    extract::{Request, State},
    response::Response,
};
use quorate::{CollectionKind as Kind, FencingToken, LockKind};
use quorate_api::wire::TransactionResult;
use quorate_state::collections::{self as state, Test, lease::Fence};
use serde::Deserialize;
use utoipa::ToSchema;

use super::{
    arguments::{Fields, Input, check_name, take_text, text},
    parse_kind,
    plan::{Branch, Step},
    route::read_json,
    table::{self, Run},
};
use crate::{
    auth::{
        caller::Caller,
        rights::{Right, Usage},
    },
    base::{
        budget::Reservation, codec::Codec, error::ApiError, limits::RESULT_MEMORY, parameter,
        params::Params, parse,
    },
    peer::{data_state::App, writer::WriteOptions},
};

/// A transaction. Every element has `kind`, `name` and its own arguments.
#[derive(Default, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub(super) struct TransactionBody {
    /// The conditions, each with `test` and optionally `not`.
    #[serde(rename = "if")]
    #[schema(value_type = Vec<Object>)]
    conditions: Vec<Fields>,
    /// The operations to run if all conditions hold, each with `op`.
    #[schema(value_type = Vec<Object>)]
    then: Vec<Fields>,
    /// The operations to run otherwise.
    #[serde(rename = "else")]
    #[schema(value_type = Vec<Object>)]
    otherwise: Vec<Fields>,
}

/// A parsed condition.
enum ParsedCondition {
    Collection(&'static table::Condition, Box<Input>),
    Holder(LockKind, String, FencingToken),
}

/// Runs a transaction across collections.
///
/// If all conditions hold, `then` runs, and otherwise `else`. A refused operation undoes the
/// others. An unknown collection counts as empty.
#[utoipa::path(
    post, path = "/v1/collections/transaction", operation_id = "transact_collections",
    tag = "collections",
    params(parameter::Timeout, parameter::IdempotencyKey),
    request_body = TransactionBody,
    responses((status = 200, description = "See `succeeded`.", body = TransactionResult)),
)]
pub(crate) async fn transact(
    State(app): State<Arc<App>>,
    request: Request,
) -> Result<Response, ApiError> {
    let params = Params::of(request.uri(), &["timeout_ms"])?;
    let mut options = WriteOptions::of(&params, &request)?;
    let caller = Caller::of(&request);
    let reservation = Reservation::of(&request);
    let body = read_json(request, &mut options).await?;
    let transaction = Transaction::parse(&app, &caller, body);
    let transaction = Transaction::admit(transaction, &app, options.timeout).await?;
    let mut steps = transaction.then.iter().chain(&transaction.otherwise);
    if steps.any(|step| step.operation.copies_value()) {
        reservation.grow(RESULT_MEMORY).await?;
    }
    let (conditions, branches) = transaction.plan();
    let applied = app.apply(conditions, branches, options, &caller).await?;
    Ok(app.respond(applied.cursor, |cursor| TransactionResult {
        succeeded: applied.failed.is_none(),
        results: applied.results,
        cursor,
    }))
}

/// A transaction whose elements and rights have been checked.
pub(super) struct Transaction {
    /// Each condition, and whether it is negated.
    subjects: Vec<(ParsedCondition, bool)>,
    then: Vec<Step>,
    otherwise: Vec<Step>,
}

impl Transaction {
    pub(super) fn parse(
        app: &App,
        caller: &Caller,
        body: TransactionBody,
    ) -> Result<Self, ApiError> {
        if body.conditions.len() + body.then.len() + body.otherwise.len() == 0 {
            return Err(invalid(
                "the transaction has no conditions and no operations",
            ));
        }
        Ok(Self {
            subjects: each("if", body.conditions, |it| condition(app, caller, it))?,
            then: each("then", body.then, |it| step(app, caller, it))?,
            otherwise: each("else", body.otherwise, |it| step(app, caller, it))?,
        })
    }

    /// Admits the result of [`Self::parse`], unless a newer member should get the transaction.
    pub(super) async fn admit(
        parsed: Result<Self, ApiError>,
        app: &App,
        timeout: Duration,
    ) -> Result<Self, ApiError> {
        let mut transaction = match parsed {
            Ok(transaction) => transaction,
            Err(error) => return Err(app.decline_if_outdated(error).await),
        };
        let steps = transaction
            .then
            .iter_mut()
            .chain(&mut transaction.otherwise);
        app.admit(steps.collect(), timeout).await?;
        Ok(transaction)
    }

    /// Returns the conditions and the two branches of the command.
    pub(super) fn plan(&self) -> (Vec<state::Condition<'_>>, [Branch<'_>; 2]) {
        let branches = [&self.then, &self.otherwise].map(|steps| {
            let mut branch = Branch::default();
            for (subject, _) in &self.subjects {
                if let ParsedCondition::Collection(_, input) = subject {
                    branch.check(input, false);
                }
            }
            steps.iter().for_each(|step| branch.push(step));
            branch
        });
        let conditions = self.subjects.iter().map(|(subject, negated)| {
            let condition = state::Condition::from(match subject {
                ParsedCondition::Collection(condition, input) => (condition.test)(input),
                ParsedCondition::Holder(kind, name, token) => Test::Fence(Fence {
                    kind: *kind,
                    name,
                    token: *token,
                }),
            });
            if *negated { !condition } else { condition }
        });
        (conditions.collect(), branches)
    }

    /// Returns true if the transaction tests a lock, names a lease or claims a job.
    pub(super) fn needs_lease(&self) -> bool {
        let mut steps = self.then.iter().chain(&self.otherwise);
        let is_holder = |it: &(ParsedCondition, bool)| matches!(it.0, ParsedCondition::Holder(..));
        steps.any(|step| step.input.lease.is_some()) || self.subjects.iter().any(is_holder)
    }

    /// Returns true if the transaction is nothing but one compare-and-exchange.
    pub(super) fn is_one_exchange(&self) -> bool {
        matches!(
            (&self.subjects[..], &self.then[..], &self.otherwise[..]),
            ([], [step], []) if step.operation.returns == table::Returns::Exchange
        )
    }
}

pub(super) fn each<T>(
    list: &str,
    elements: Vec<Fields>,
    parse: impl Fn(Fields) -> Result<T, ApiError>,
) -> Result<Vec<T>, ApiError> {
    let one = |(at, fields)| parse(fields).map_err(|error| error.at(&format!("{list}[{at}]")));
    elements.into_iter().enumerate().map(one).collect()
}

pub(super) fn invalid(why: impl Into<String>) -> ApiError {
    ApiError::malformed(why, "correct the input; this request changed nothing")
}

/// Removes the fields that name a collection.
pub(super) fn take_collection(fields: &mut Fields) -> Result<(Kind, String), String> {
    Ok((
        parse_kind(&take_text(fields, "kind")?)?,
        take_text(fields, "name")?,
    ))
}

pub(super) fn input(app: &App, fields: &mut Fields) -> Result<Input, ApiError> {
    let (kind, name) = take_collection(fields).map_err(invalid)?;
    check_name(&name).map_err(invalid)?;
    let codec = app.fixed_codec(kind, &name)?.unwrap_or(Codec::JSON);
    Ok(Input::new(kind, name, codec))
}

fn step(app: &App, caller: &Caller, mut fields: Fields) -> Result<Step, ApiError> {
    let input = input(app, &mut fields)?;
    let name = take_text(&mut fields, "op").map_err(invalid)?;
    let operation = table::operation(input.kind, &name, false).map_err(invalid)?;
    let step = Step::new(operation, input, fields, caller)?;
    match (operation.run, step.input.wait) {
        (Run::Apply(_), Duration::ZERO) => Ok(step),
        _ => Err(invalid("a transaction cannot list, watch or wait")),
    }
}

/// Returns a condition, and whether it is negated.
fn condition(
    app: &App,
    caller: &Caller,
    mut fields: Fields,
) -> Result<(ParsedCondition, bool), ApiError> {
    let negated = fields
        .remove("not")
        .map(|it| parse::flag(&text(&it)))
        .transpose();
    let negated = negated.map_err(|why| invalid(format!("invalid not: {why}")))?;
    let test = take_text(&mut fields, "test").map_err(invalid)?;
    let subject = match fields.get("kind").map(|it| text(it)).as_deref() {
        Some("lock") => holder(LockKind::Lock, &test, fields).map_err(invalid)?,
        Some("election") => holder(LockKind::Election, &test, fields).map_err(invalid)?,
        _ => {
            let mut input = input(app, &mut fields)?;
            // A comparison may name any number.
            input.bounds = Codec::JSON.bounds;
            let condition = table::condition(input.kind, &test).map_err(invalid)?;
            ParsedCondition::Collection(
                condition,
                Box::new(input.with(&condition.signature, fields, (caller, Usage::Read))?),
            )
        }
    };
    if let ParsedCondition::Holder(_, name, _) = &subject {
        caller.require(Right::Lock(name.as_bytes()))?;
    }
    Ok((subject, negated.unwrap_or_default()))
}

fn holder(kind: LockKind, test: &str, mut fields: Fields) -> Result<ParsedCondition, String> {
    let name = parse::lock_name(&take_text(&mut fields, "name")?)?;
    let token = fields
        .remove("token")
        .and_then(|it| text(&it).trim().parse().ok());
    match token.filter(|_| test == "held" && fields.len() == 1) {
        Some(token) => Ok(ParsedCondition::Holder(kind, name, token)),
        None => Err("a lock or an election has only the test held, with a token".to_owned()),
    }
}
