//! A transaction that names a collection, as a request to `/v1/collections/transaction`.
//!
//! A transaction on `kv` and locks alone stays with `/v1/txn`, which older peers also serve.

use std::{collections::BTreeMap, sync::Arc};

use hyper::Method;
use quorate_api::{
    entry,
    wire::{self, CollectionItem, ConditionBody, OperationBody, TransactionResult},
};
use serde_json::{
    Value, json,
    value::{RawValue, to_raw_value},
};

use super::{Condition, Operation, Outcome, Part, Transaction};
use crate::{
    client::body,
    collections::{Fields, with_body},
    error::Error,
    kv::{Cursor, Entry},
    unstable::answer::Answer,
};

impl Transaction {
    /// Returns the body of the request.
    pub(crate) fn lists(&self) -> Result<BTreeMap<&'static str, Vec<Fields>>, Error> {
        let conditions: Result<Vec<_>, _> = self.conditions.iter().map(condition).collect();
        let branch = |all: &[Operation]| all.iter().map(operation).collect::<Result<_, _>>();
        Ok(BTreeMap::from([
            ("if", conditions?),
            ("then", branch(&self.then)?),
            ("else", branch(&self.otherwise)?),
        ]))
    }

    pub(super) async fn commit_across(&self) -> Result<Outcome, Error> {
        let path = "/v1/collections/transaction";
        let request = with_body(self.client.request(Method::POST, path), &self.lists()?)?;
        self.client.write(request, |it| self.outcome(it)).await
    }

    fn outcome(&self, answer: &Answer) -> Result<Outcome, Error> {
        let result: TransactionResult = body(answer)?;
        let mut outcome = Outcome {
            succeeded: result.succeeded,
            cursor: Cursor::from_peer(result.cursor.as_deref())?,
            entries: Vec::new(),
            results: Vec::new(),
        };
        let branch = match result.succeeded {
            true => &self.then,
            false => &self.otherwise,
        };
        if branch.len() != result.results.len() {
            return Err(Error::foreign("it has the wrong number of results"));
        }
        for (Operation(part), json) in branch.iter().zip(result.results) {
            match part {
                Part::Collection(step) => {
                    step.report_run();
                    outcome.results.push((Arc::clone(step), json));
                }
                Part::Kv(body) if matches!(body.op, wire::Operation::Get) => {
                    let found = read_entry(&json).map_err(Error::foreign)?;
                    outcome.entries.extend(found);
                }
                Part::Kv(_) => {}
            }
        }
        Ok(outcome)
    }
}

fn condition(condition: &Condition) -> Result<Fields, Error> {
    let mut element = match &condition.part {
        Part::Collection(step) => step.element("test")?,
        Part::Kv(body) => fields(kv_condition(body)),
    };
    element.extend(fields(json!({ "not": condition.is_negated })));
    Ok(element)
}

fn kv_condition(body: &ConditionBody) -> Value {
    if let Some(name) = &body.lock {
        return json!({ "kind": "lock", "name": name, "test": "held", "token": body.token });
    }
    let test = match (&body.value_base64, &body.modified) {
        (Some(_), _) => "equals",
        (_, Some(_)) => "unchanged",
        _ => "exists",
    };
    json!({
        "kind": "map", "name": "kv", "test": test, "key": body.key, "key_base64": body.key_base64,
        "value_base64": body.value_base64, "modified": body.modified,
    })
}

fn operation(operation: &Operation) -> Result<Fields, Error> {
    match &operation.0 {
        Part::Collection(step) => step.element("op"),
        Part::Kv(body) => Ok(fields(kv_operation(body))),
    }
}

fn kv_operation(body: &OperationBody) -> Value {
    let op = match body.op {
        wire::Operation::Get => "get",
        wire::Operation::Put => "insert",
        wire::Operation::Delete => "remove",
    };
    json!({
        "kind": "map", "name": "kv", "op": op, "key": body.key, "key_base64": body.key_base64,
        "value_base64": body.value_base64, "ttl": body.ttl, "lease": body.lease,
    })
}

/// Leaves out the absent fields, because the route takes `null` for a key or a value.
fn fields(object: Value) -> Fields {
    let present = object.as_object().into_iter().flatten();
    let present = present.filter(|(_, value)| !value.is_null());
    present
        .filter_map(|(name, value)| Some((name.clone(), to_raw_value(value).ok()?)))
        .collect()
}

fn read_entry(json: &RawValue) -> Result<Option<Entry>, String> {
    let invalid = |error: serde_json::Error| error.to_string();
    let Some(item): Option<CollectionItem> = serde_json::from_str(json.get()).map_err(invalid)?
    else {
        return Ok(None);
    };
    let bytes = |text: Option<Box<RawValue>>, base64: Option<String>| match text {
        Some(text) => (serde_json::from_str(text.get()).map(String::into_bytes)).map_err(invalid),
        None => entry::decode("an item", &base64.ok_or("an item is incomplete")?),
    };
    Ok(Some(Entry {
        key: bytes(item.key, item.key_base64)?,
        value: bytes(item.value, item.value_base64)?,
        modified: item.modified,
    }))
}
