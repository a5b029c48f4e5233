//! The paths of a program's procedures, with the JSON Schemas that the program has given.

use std::borrow::Cow;

use serde_json::{Map, Value, json};

use crate::peer::local_peer::Schemas;

/// Adds a path for each of this peer's procedures to the result of [`super::document`].
pub(crate) fn add(document: &'static str, names: &[&str], schemas: &Schemas) -> Cow<'static, str> {
    if names.is_empty() {
        return document.into();
    }
    let mut api: Value = serde_json::from_str(document).expect("the document is JSON");
    let mut common = api["paths"]["/v1/procedures/{name}"].clone();
    if let Some(parameters) = common["post"]["parameters"].as_array_mut() {
        parameters.retain(|parameter| parameter["in"] != "path");
    }
    for name in names {
        let mut path = common.clone();
        let post = &mut path["post"];
        post["operationId"] = format!("call_procedure_{name}").into();
        if let Some([arguments, result]) = schemas.get(name) {
            let components = &mut api["components"]["schemas"];
            let mut body = components["CallBody"].clone();
            let mut response = components["CallResult"].clone();
            body["properties"]["arguments"] =
                add_schema(components, &format!("{name}.arguments"), arguments.clone());
            body["required"] = json!(["arguments"]);
            response["properties"]["result"] =
                add_schema(components, &format!("{name}.result"), result.clone());
            post["requestBody"]["content"]["application/json"]["schema"] = body;
            post["responses"]["200"]["content"]["application/json"]["schema"] = response;
        }
        api["paths"][format!("/v1/procedures/{name}")] = path;
    }
    quorate_api::text::line(&api).into()
}

/// Adds `schema` and its definitions as components, and returns a reference to it. A schema's own
/// references start at its root, but would start at the document's.
fn add_schema(components: &mut Value, name: &str, mut schema: Value) -> Value {
    rebase(&mut schema, name);
    if let Some(fields) = schema.as_object_mut() {
        fields.remove("$schema");
        for keyword in ["$defs", "definitions"] {
            let definitions = fields
                .remove(keyword)
                .map(serde_json::from_value::<Map<_, _>>);
            for (key, definition) in definitions.into_iter().flatten().flatten() {
                components[format!("{name}.{key}")] = definition;
            }
        }
    }
    components[name] = schema;
    json!({"$ref": format!("#/components/schemas/{name}")})
}

fn rebase(part: &mut Value, name: &str) {
    match part {
        Value::Array(items) => items.iter_mut().for_each(|item| rebase(item, name)),
        Value::Object(fields) => {
            if let Some(Value::String(target)) = fields.get_mut("$ref")
                && let Some(pointer) = target.strip_prefix('#')
            {
                let key = pointer.strip_prefix("/$defs/");
                *target = match key.or(pointer.strip_prefix("/definitions/")) {
                    Some(key) => format!("#/components/schemas/{name}.{key}"),
                    None => format!("#/components/schemas/{name}{pointer}"),
                };
            }
            fields.values_mut().for_each(|field| rebase(field, name));
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_follow_a_schema_into_the_components() {
        let tree = json!({
            "$schema": "https://json-schema.org/draft/2020-12/schema",
            "properties": {"parent": {"$ref": "#"}, "tags": {"items": {"$ref": "#/$defs/Tag"}}},
            "$defs": {"Tag": {"anyOf": [{"type": "string"}, {"$ref": "#/$defs/Tag"}]}},
        });
        let mut components = json!({});
        let root = add_schema(&mut components, "plant.result", tree);
        let tag = json!({"$ref": "#/components/schemas/plant.result.Tag"});
        let expected = json!({
            "plant.result": {"properties": {"parent": root, "tags": {"items": tag}}},
            "plant.result.Tag": {"anyOf": [{"type": "string"}, tag]},
        });
        assert_eq!(components, expected);
    }
}
