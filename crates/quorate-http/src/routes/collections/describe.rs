//! The OpenAPI description of the table's routes.

use serde_json::{Map, Value, json};
use utoipa::IntoParams as _;

use super::{
    arguments::{Argument, Type},
    kind_name,
    table::{Access, CONDITIONS, OPERATIONS, Operation, Returns, Run, Signature},
};
use crate::{
    auth::rights::Usage,
    base::{limits::PAGE_ITEMS, parameter},
};

/// Returns the path items, by path. `common` has what every operation shares.
pub(crate) fn paths(common: &Value) -> Map<String, Value> {
    let mut paths = Map::new();
    for operation in OPERATIONS.iter().filter(|it| it.access != Access::Import) {
        for kind in operation
            .signature
            .kinds
            .iter()
            .map(|kind| kind_name(*kind))
        {
            let name = operation.signature.name;
            let mut described = describe(operation, common);
            described["operationId"] = json!(format!("{kind}_{name}"));
            described["tags"] = json!([kind]);
            let item = json!({ operation.method().to_lowercase(): described });
            paths.insert(format!("/v1/collections/{kind}/{{name}}/{name}"), item);
        }
    }
    paths
}

/// Returns the conditions of a transaction, as a Markdown list.
pub(crate) fn conditions() -> String {
    let lines = CONDITIONS.iter().map(|it| {
        let Signature {
            kinds,
            name,
            required,
            summary,
            ..
        } = it.signature;
        let kinds = Vec::from_iter(kinds.iter().map(|kind| kind_name(*kind))).join(", ");
        let arguments = Vec::from_iter(required.iter().map(|it| it.describe().0)).join(", ");
        format!("- `{name}({arguments})` of {kinds}:{summary}\n")
    });
    lines.collect::<String>() + "- `held(token)` of lock, election: The holder has this token."
}

fn describe(operation: &Operation, common: &Value) -> Value {
    let signature = &operation.signature;
    let mut parameters = shared_parameters(operation);
    let rights: &[&str] = match operation.rights() {
        Usage::Read => &["read"],
        Usage::Write => &["write"],
        Usage::Both => &["read", "write"],
    };
    let mut described = json!({
        "summary": signature.summary.trim(),
        "responses": common["responses"],
        "x-rights": rights,
    });
    let fields = signature
        .arguments()
        .flat_map(|argument| fields(signature, argument));
    if operation.access == Access::Read {
        parameters.extend(fields.map(|(name, required, mut schema)| {
            if schema.get("type").is_none() {
                schema["type"] = json!("string");
            }
            json!({ "name": name, "in": "query", "required": required, "schema": schema })
        }));
    } else {
        let fields = Vec::from_iter(fields);
        let required = Vec::from_iter(fields.iter().filter(|it| it.1).map(|it| it.0.clone()));
        let properties = Map::from_iter(fields.into_iter().map(|(name, _, schema)| (name, schema)));
        let schema = json!({ "type": "object", "required": required, "properties": properties });
        described["requestBody"] = json!({
            "required": !signature.required.is_empty(),
            "content": { "application/json": { "schema": schema } },
        });
    }
    described["parameters"] = json!(parameters);
    described["responses"]["200"]["content"] = content(operation.returns);
    let representation = "Changes with the JSON of the collection's exposed types.";
    let representation = json!({ "type": "string", "description": representation });
    let response = &mut described["responses"]["200"];
    if matches!(operation.run, Run::Watch) {
        response["headers"]["Quorate-Representation"] = json!({ "schema": representation });
    } else if operation.access == Access::Read {
        let schema = &mut response["content"]["application/json"]["schema"];
        schema["properties"]["representation"] = representation;
    }
    described
}

fn shared_parameters(operation: &Operation) -> Vec<Value> {
    let mut all = [
        parameter::Collection::into_params(|| None),
        parameter::Missing::into_params(|| None),
        parameter::After::into_params(|| None),
        parameter::Snapshot::into_params(|| None),
        parameter::Consistency::into_params(|| None),
        parameter::Timeout::into_params(|| None),
    ]
    .concat();
    all.retain(|it| it.name == "name" || operation.parameters().contains(&it.name.as_str()));
    match (operation.run, operation.access) {
        (Run::Watch, _) => all.extend(parameter::LastEventId::into_params(|| None)),
        (_, Access::Read) => {}
        _ => all.extend(parameter::IdempotencyKey::into_params(|| None)),
    }
    let mut all = Vec::from_iter(all.iter().map(|it| json!(it)));
    if let Some(missing) = all.iter_mut().find(|it| it["name"] == "missing") {
        missing["schema"]["enum"] = json!(["empty"]);
    }
    all
}

/// Returns the fields of an argument: each name, whether it is required, and its schema.
fn fields(signature: &Signature, argument: Argument) -> Vec<(String, bool, Value)> {
    let (name, kind, description) = argument.describe();
    let mut schema = match argument {
        Argument::Index | Argument::Id | Argument::Size => json!({ "minimum": 0 }),
        Argument::Limit => json!({ "format": "int32", "minimum": 1, "maximum": PAGE_ITEMS }),
        Argument::End => json!({ "enum": ["front", "back"] }),
        _ => json!({}),
    };
    schema["description"] = json!(description);
    match kind {
        Type::Text => schema["type"] = json!("string"),
        Type::Integer => schema["type"] = json!("integer"),
        Type::Boolean => schema["type"] = json!("boolean"),
        Type::Stored => {
            if signature.required.contains(&argument) {
                let required = format!("{description} Required, unless `{name}_base64` is given.");
                schema["description"] = json!(required);
            }
            let description =
                format!("Bytes in place of `{name}`, if the format is text or bytes.");
            let base64 = json!({ "type": "string", "description": description });
            return vec![
                (name.to_owned(), false, schema),
                (format!("{name}_base64"), false, base64),
            ];
        }
    }
    vec![(
        name.to_owned(),
        signature.required.contains(&argument),
        schema,
    )]
}

fn content(returns: Returns) -> Value {
    let named = |name: &str| json!({ "$ref": format!("#/components/schemas/{name}") });
    let result = match returns {
        Returns::Nothing => json!({ "type": "null" }),
        Returns::Flag | Returns::WasAbsent => json!({ "type": "boolean" }),
        Returns::Number => json!({ "type": "integer", "format": "int64" }),
        Returns::Item => json!({ "oneOf": [{ "type": "null" }, named("CollectionItem")] }),
        Returns::Exchange => named("CollectionExchange"),
        Returns::Page => named("CollectionPage"),
        Returns::Stream => {
            return json!({ "text/event-stream": { "schema": { "type": "string" } } });
        }
    };
    let properties = json!({ "result": result, "cursor": { "type": ["string", "null"] } });
    let schema = json!({ "type": "object", "required": ["result"], "properties": properties });
    json!({ "application/json": { "schema": schema } })
}
