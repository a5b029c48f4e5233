//! The comparison of two OpenAPI descriptions.
//!
//! A request may allow more than before, and a response may allow less. Both keep their fields.
//! References are followed, so a schema may be renamed.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

/// Schemas can be recursive. The deepest released field is at less than half of this depth.
const DEPTH: usize = 16;
const LOWER_BOUNDS: [&str; 4] = ["minimum", "exclusiveMinimum", "minLength", "minItems"];
const UPPER_BOUNDS: [&str; 4] = ["maximum", "exclusiveMaximum", "maxLength", "maxItems"];

/// Lists what a client of the description `old` may rely on, and `new` does not offer.
pub(super) fn breaks(old: &Value, new: &Value) -> Vec<String> {
    let mut comparison = Comparison {
        old,
        new,
        breaks: Vec::new(),
    };
    for (path, methods) in entries(&old["paths"]) {
        for (method, operation) in entries(methods) {
            let at = format!("{} {path}", method.to_uppercase());
            comparison.operation(&at, operation, &new["paths"][path][method]);
        }
    }
    comparison.breaks
}

#[derive(Clone, Copy, PartialEq)]
enum Direction {
    Request,
    Response,
}

struct Comparison<'a> {
    old: &'a Value,
    new: &'a Value,
    breaks: Vec<String>,
}

impl<'a> Comparison<'a> {
    /// Records `problem` unless the condition holds, and returns the condition.
    fn check(&mut self, holds: bool, at: &str, problem: &str) -> bool {
        if !holds {
            self.breaks.push(format!("{at}: {problem}"));
        }
        holds
    }

    fn operation(&mut self, at: &str, old: &'a Value, new: &'a Value) {
        if !self.check(new.is_object(), at, "is missing") {
            return;
        }
        let same_id = old["operationId"] == new["operationId"];
        self.check(same_id, at, "has another operationId");
        let before = old.get("security").unwrap_or(&self.old["security"]);
        let now = new.get("security").unwrap_or(&self.new["security"]);
        let is_kept = items(before).iter().all(|it| items(now).contains(it));
        self.check(is_kept, at, "lacks a way to authenticate");

        let (before, now) = (parameters(old), parameters(new));
        for (name, parameter) in &before {
            let at = format!("{at}, {name}");
            if self.check(now.contains_key(name), &at, "is missing") {
                let (old, new) = (&parameter["schema"], &now[name]["schema"]);
                self.schema(&at, Direction::Request, [old, new], 0);
            }
        }
        for (name, parameter) in &now {
            let was_required = before.get(name).is_some_and(|it| it["required"] == true);
            let holds = was_required || parameter["required"] != true;
            self.check(holds, &format!("{at}, {name}"), "is now required");
        }

        let (before, now, body) = (
            &old["requestBody"],
            &new["requestBody"],
            format!("{at}, body"),
        );
        let holds = before["required"] == true || now["required"] != true;
        self.check(holds, &body, "is now required");
        self.content(&body, Direction::Request, before, now);
        for (status, response) in entries(&old["responses"]) {
            let at = format!("{at}, response {status}");
            self.response(&at, response, &new["responses"][status]);
        }
    }

    fn response(&mut self, at: &str, old: &'a Value, new: &'a Value) {
        if !self.check(new.is_object(), at, "is missing") {
            return;
        }
        self.content(at, Direction::Response, old, new);
        for (name, header) in entries(&old["headers"]) {
            let (at, now) = (format!("{at}, header {name}"), &new["headers"][name]);
            if self.check(now.is_object(), &at, "is missing") {
                self.schema(
                    &at,
                    Direction::Response,
                    [&header["schema"], &now["schema"]],
                    0,
                );
            }
        }
    }

    fn content(&mut self, at: &str, direction: Direction, old: &'a Value, new: &'a Value) {
        for (media_type, content) in entries(&old["content"]) {
            let (at, now) = (format!("{at}, {media_type}"), &new["content"][media_type]);
            if self.check(now.is_object(), &at, "is missing") {
                self.schema(&at, direction, [&content["schema"], &now["schema"]], 0);
            }
        }
    }

    fn schema(&mut self, at: &str, direction: Direction, schemas: [&'a Value; 2], depth: usize) {
        if depth == DEPTH || schemas.iter().all(|schema| !schema.is_object()) {
            return;
        }
        let (old, new) = (
            Shape::of(self.old, schemas[0]),
            Shape::of(self.new, schemas[1]),
        );
        // The receiver must accept everything that the sender may send.
        let (sent, accepted) = match direction {
            Direction::Request => (&old, &new),
            Direction::Response => (&new, &old),
        };
        let change = format!("was {:?}, and is {:?}", old.types, new.types);
        self.check(accepted.has_types_of(sent), at, &change);
        self.check(
            accepted.has_range_of(sent),
            at,
            "has another range or format",
        );
        for name in accepted.required.difference(&sent.required) {
            let problem = match direction {
                Direction::Request => "is now required",
                Direction::Response => "is now optional",
            };
            self.check(false, &format!("{at}.{name}"), problem);
        }
        let keeps_values = match (old.keyword("enum"), new.keyword("enum")) {
            (Value::Array(old), Value::Array(new)) => old.iter().all(|it| new.contains(it)),
            (_, new) => new.is_null() || direction == Direction::Response,
        };
        self.check(keeps_values, at, "lacks a value");
        if direction == Direction::Request {
            let is_closed = |shape: &Shape<'_>| shape.keyword("additionalProperties") == false;
            self.check(
                is_closed(&old) || !is_closed(&new),
                at,
                "refuses unknown fields",
            );
        }
        for (name, field) in &old.fields {
            let at = format!("{at}.{name}");
            if self.check(new.fields.contains_key(name), &at, "is missing") {
                self.schema(&at, direction, [field, new.fields[name]], depth + 1);
            }
        }
        for keyword in ["items", "additionalProperties"] {
            let schemas = [old.keyword(keyword), new.keyword(keyword)];
            self.schema(&format!("{at}[]"), direction, schemas, depth + 1);
        }
    }
}

/// A schema without references, in which the parts of `oneOf` and `allOf` are merged.
#[derive(Default)]
struct Shape<'a> {
    /// Empty if any type is allowed.
    types: BTreeSet<&'a str>,
    fields: BTreeMap<&'a str, &'a Value>,
    required: BTreeSet<&'a str>,
    keywords: BTreeMap<&'a str, &'a Value>,
}

impl<'a> Shape<'a> {
    fn of(description: &'a Value, schema: &'a Value) -> Self {
        if let Some(reference) = schema["$ref"].as_str() {
            return Self::of(description, description.pointer(&reference[1..]).unwrap());
        }
        let names = |list: &'a Value| items(list).iter().filter_map(Value::as_str);
        let mut shape = Self {
            types: names(&schema["type"])
                .chain(schema["type"].as_str())
                .collect(),
            fields: entries(&schema["properties"]).collect(),
            required: names(&schema["required"]).collect(),
            keywords: entries(schema).collect(),
        };
        let parts = |keyword| {
            items(&schema[keyword])
                .iter()
                .map(|it| Self::of(description, it))
        };
        let choices: Vec<Self> = parts("oneOf").chain(parts("anyOf")).collect();
        let objects = choices.iter().filter(|it| it.types.contains("object"));
        let always = objects.map(|it| it.required.clone()).reduce(|a, b| &a & &b);
        shape.required.extend(always.unwrap_or_default());
        shape
            .required
            .extend(parts("allOf").flat_map(|it| it.required));
        for part in choices.into_iter().chain(parts("allOf")) {
            shape.types.extend(part.types);
            shape.fields.extend(part.fields);
            shape.keywords.extend(part.keywords);
        }
        shape
    }

    fn keyword(&self, name: &str) -> &'a Value {
        self.keywords.get(name).copied().unwrap_or(&Value::Null)
    }

    fn has_types_of(&self, other: &Self) -> bool {
        let has = |name: &&str| {
            self.types.contains(name) || (*name == "integer" && self.types.contains("number"))
        };
        self.types.is_empty() || (!other.types.is_empty() && other.types.iter().all(has))
    }

    fn has_range_of(&self, other: &Self) -> bool {
        let within = |name: &str, sign: f64| {
            let bound = |shape: &Self| shape.keyword(name).as_f64().map(|it| it * sign);
            bound(self) <= bound(other)
        };
        let same = |name| self.keyword(name).is_null() || self.keyword(name) == other.keyword(name);
        let is_wider = self.keyword("format") == "int64" && other.keyword("format") == "int32";
        LOWER_BOUNDS.iter().all(|name| within(name, 1.0))
            && UPPER_BOUNDS.iter().all(|name| within(name, -1.0))
            && (same("format") || is_wider)
            && same("pattern")
    }
}

fn parameters(operation: &Value) -> BTreeMap<String, &Value> {
    let text = |it: &Value, field| it[field].as_str().unwrap().to_owned();
    let name = |it| format!("{} parameter {}", text(it, "in"), text(it, "name"));
    let parameters = items(&operation["parameters"]).iter();
    parameters.map(|it| (name(it), it)).collect()
}

fn entries(object: &Value) -> impl Iterator<Item = (&str, &Value)> {
    let entries = object.as_object().into_iter().flatten();
    entries.map(|(name, value)| (name.as_str(), value))
}

fn items(array: &Value) -> &[Value] {
    array.as_array().map_or(&[], Vec::as_slice)
}

/// Returns the breaks after one edit of a released description. Null removes a field.
fn breaks_after(pointer: &str, value: Value) -> String {
    let old: Value = super::read(&crate::compatibility::fixture::path(
        "0.1.1",
        super::OPENAPI,
    ));
    let pointer = pointer.replace("TXN", "/paths/~1v1~1txn/post");
    let pointer = pointer.replace("SCHEMAS", "/components/schemas");
    let (parent, name) = pointer.rsplit_once('/').unwrap();
    let mut new = old.clone();
    let parent = new.pointer_mut(parent).unwrap().as_object_mut().unwrap();
    match value {
        Value::Null => drop(parent.remove(&name.replace("~1", "/")).unwrap()),
        value => drop(parent.insert(name.replace("~1", "/"), value)),
    }
    breaks(&old, &new).join("\n")
}

#[test]
fn removals_are_breaks() {
    for (pointer, says) in [
        ("/paths/~1v1~1txn", "POST /v1/txn: is missing"),
        ("/paths/~1v1~1kv~1{key}/put", "PUT /v1/kv/{key}: is missing"),
        (
            "/paths/~1v1~1kv~1{key}/get/responses/304",
            "304: is missing",
        ),
        ("TXN/parameters", "query parameter timeout_ms: is missing"),
        ("TXN/requestBody", "body, application/json: is missing"),
        ("TXN/responses/200/headers", "Quorate-Cursor: is missing"),
        (
            "SCHEMAS/OperationBody/properties/ttl",
            "then[].ttl: is missing",
        ),
        (
            "SCHEMAS/ContenderBody/properties/token",
            "holder.token: is missing",
        ),
        (
            "SCHEMAS/CatchUpBody/allOf/1/properties/since",
            "since: is missing",
        ),
        ("SCHEMAS/StatusBody/required", "term: is now optional"),
    ] {
        let breaks = breaks_after(pointer, Value::Null);
        assert!(breaks.contains(says), "{pointer}: {breaks}");
    }
}

#[test]
fn narrower_requests_and_wider_responses_are_breaks() {
    let term = "SCHEMAS/StatusBody/properties/term/type";
    for (pointer, value, says) in [
        ("TXN/parameters/0/required", json!(true), "is now required"),
        ("TXN/parameters/0/schema/minimum", json!(1), "range"),
        ("TXN/parameters/0/schema/maximum", json!(9), "range"),
        ("TXN/security", json!([{ "token": [] }]), "authenticate"),
        (
            "SCHEMAS/TxnBody/required",
            json!(["if"]),
            "if: is now required",
        ),
        (
            "SCHEMAS/Operation/enum",
            json!(["put"]),
            "op: lacks a value",
        ),
        (
            "SCHEMAS/CasBody/properties/value/type",
            json!("string"),
            "value: was",
        ),
        (term, json!("string"), "term: was"),
        (term, json!(["integer", "null"]), "term: was"),
    ] {
        let breaks = breaks_after(pointer, value);
        assert!(breaks.contains(says), "{pointer}: {breaks}");
    }
}

#[test]
fn additions_are_compatible() {
    for (pointer, value) in [
        ("/paths/~1v1~1new", json!({ "get": {} })),
        ("TXN/responses/202", json!({})),
        ("TXN/summary", json!("Another text.")),
        ("TXN/parameters/0/schema/format", json!("int64")),
        (
            "SCHEMAS/TxnBody/properties/new",
            json!({ "type": "string" }),
        ),
        (
            "SCHEMAS/StatusBody/properties/new",
            json!({ "type": "string" }),
        ),
        (
            "SCHEMAS/Operation/enum",
            json!(["put", "get", "delete", "new"]),
        ),
        ("SCHEMAS/CasBody/required", Value::Null),
    ] {
        assert_eq!(breaks_after(pointer, value), "", "{pointer}");
    }
}
