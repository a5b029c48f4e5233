//! The JSON of an operation's outcome, and the error for a refusal.

use axum::http::StatusCode;
use quorate::WriteRefusal as Refusal;
use quorate_api::{limits::KEY_BYTES, wire::CollectionExchange};
use quorate_state::collections::{MapOutcome, OpOutcome};
use serde::Serialize;
use serde_json::value::{RawValue, to_raw_value};

use super::{arguments::Input, format::wrong_kind, items::Item, table::Returns};
use crate::{
    auth::caller::Caller,
    base::{codec::Codec, error::ApiError},
};

/// Shows the items of `outcome` with `codec`. Returns `None` for the outcome of another operation,
/// which had the same idempotency key.
pub(super) fn result(
    returns: Returns,
    input: &Input,
    codec: &Codec,
    outcome: &OpOutcome<'_>,
    caller: &Caller,
) -> Option<Box<RawValue>> {
    use OpOutcome::{Count, Entry, Flag, Job, Map, Number, Prioritized, Value};
    let item = |item: Option<Item>| item.map(|item| item.show(codec));
    Some(match (returns, outcome) {
        (Returns::Nothing, _) => json(&()),
        (Returns::Flag, Flag(flag)) => json(flag),
        (Returns::Flag | Returns::WasAbsent, Count(count)) => json(&(*count > 0)),
        (Returns::Flag, Value(old)) => json(&old.is_some()),
        (Returns::WasAbsent, Value(old) | Map(MapOutcome::Previous(old))) => json(&old.is_none()),
        (Returns::Number, Count(count)) => json(count),
        (Returns::Number, Number(number)) => json(number),
        (Returns::Item, Value(value)) => json(&item(value.map(|it| Item::of_value(it.0)))),
        (Returns::Item, Entry(entry)) => {
            // The key comes from the request, and not from the outcome.
            let codec = Codec {
                key: input.codec.key,
                ..*codec
            };
            let item = entry.map(|(value, metadata)| Item::of_entry(&input.key, value.0, metadata));
            json(&item.map(|item| item.show(&codec)))
        }
        (Returns::Item, Prioritized(found)) => json(&item(
            found.map(|it| Item::of_prioritized(&it, |raw| raw.0)),
        )),
        (Returns::Item, Job(job)) => json(&item(job.map(|job| {
            // Only a claim has this outcome, so the lease is the caller's.
            let mut claimed = Item::of_job(&job, job.value.0);
            claimed.plain.lease = job.lease.map(|it| caller.show_lease(it));
            claimed
        }))),
        (Returns::Exchange, Map(MapOutcome::Exchanged { swapped, current })) => {
            json(&CollectionExchange {
                swapped: *swapped,
                current: item(current.map(|it| Item::of_value(it.0))),
            })
        }
        _ => return None,
    })
}

pub(super) fn json(value: &impl Serialize) -> Box<RawValue> {
    to_raw_value(value).expect("these types have only string keys")
}

/// Converts a refusal. `name` is the collection's, unless the command names several.
pub(super) fn refused(refusal: Refusal, name: Option<&str>) -> ApiError {
    let subject = name.map_or_else(|| "a collection".to_owned(), |it| format!("{it:?}"));
    let conflict = |error, hint| {
        let message = format!("{subject} refused the write, and nothing was changed: {refusal}");
        ApiError::new(StatusCode::CONFLICT, error, message, hint)
    };
    match refusal {
        Refusal::WrongKind { found } => wrong_kind(name, found),
        Refusal::NotJson => conflict(
            "read_only",
            "the program that has created it can expose it, or call `mark_json` on it",
        ),
        Refusal::OutOfRange { .. } => conflict("out_of_range", "use an index below the size"),
        Refusal::Overflow { .. } | Refusal::OutOfBounds { .. } => {
            conflict("out_of_bounds", "use another delta")
        }
        Refusal::Full { .. } => conflict("full", "remove an item first"),
        Refusal::NotClaimed { .. } => conflict("not_claimed", "claim the next job"),
        Refusal::Key => ApiError::malformed(
            format!(
                "the key is too long: with the collection's name, the limit is {} bytes",
                KEY_BYTES - 3
            ),
            "use a shorter key; a TTL, a lease or a priority needs some of these bytes",
        ),
        _ => ApiError::of_refusal(refusal),
    }
}

pub(super) fn unknown(name: &str) -> ApiError {
    ApiError::new(
        StatusCode::NOT_FOUND,
        "unknown_collection",
        format!("the group has no collection {name:?}"),
        "`quorate collections` lists the names; with missing=empty, an unknown one counts as empty",
    )
}
