//! The OpenAPI description, compared with the book and with what a peer accepts and answers.

use std::collections::BTreeSet;

use quorate_tests::World;
use serde_json::Value;

use crate::book::exchange::{self, Answer, Exchange};

/// The description that a peer serves.
#[derive(Debug)]
pub(crate) struct Api(Value);

impl Api {
    pub(crate) fn of(http: &str) -> Self {
        let answer = exchange::ask(http, "GET", "/v1/openapi.json");
        assert_eq!(answer.code, 200);
        Self(serde_json::from_str(&answer.body).unwrap())
    }

    /// Returns each method, in capitals, with its path and its description.
    pub(crate) fn operations(&self) -> impl Iterator<Item = (String, &str, &Value)> {
        let paths = self.0["paths"].as_object().unwrap();
        paths.iter().flat_map(|(path, methods)| {
            let methods = methods.as_object().unwrap().iter();
            methods.map(|(method, it)| (method.to_uppercase(), path.as_str(), it))
        })
    }

    /// Checks the JSON of a played exchange against its schemas.
    pub(crate) fn check(&self, exchange: &Exchange, answer: &Answer) {
        let path = exchange.path.split('?').next().unwrap();
        let fits = |template: &str| match template.split_once('{') {
            Some((head, rest)) => {
                path.starts_with(head) && path.ends_with(rest.split_once('}').unwrap().1)
            }
            None => path == template,
        };
        let mut operations = self.operations();
        let found = operations.find(|(method, path, _)| *method == exchange.method && fits(path));
        let (.., operation) = found.unwrap_or_else(|| panic!("not described: {exchange:?}"));
        let needs_body = operation["requestBody"]["required"] == true;
        if answer.code == 200 && (needs_body || !exchange.body.is_empty()) {
            self.check_body(&operation["requestBody"], &exchange.body);
        }
        self.check_response(operation, answer);
    }

    fn check_response(&self, operation: &Value, answer: &Answer) {
        let responses = &operation["responses"];
        let response = responses.get(answer.code.to_string());
        assert!(response.is_some() || answer.code >= 400, "{answer:?}");
        self.check_body(response.unwrap_or(&responses["default"]), &answer.body);
    }

    fn check_body(&self, described: &Value, body: &str) {
        if let Some(content) = described["content"].get("application/json") {
            let value = serde_json::from_str(body).unwrap();
            assert!(
                self.conforms(&content["schema"], &value),
                "{body}: {content}"
            );
        }
    }

    /// Validates the part of JSON Schema that the description uses. Unlike the standard, it refuses
    /// fields that are not described.
    fn conforms(&self, schema: &Value, value: &Value) -> bool {
        if let Some(reference) = schema["$ref"].as_str() {
            return self.conforms(self.0.pointer(&reference[1..]).unwrap(), value);
        }
        if let Some(choices) = schema["oneOf"].as_array() {
            return choices.iter().any(|choice| self.conforms(choice, value));
        }
        // A schema without a type stands for any JSON.
        if schema
            .as_object()
            .is_some_and(|it| !it.contains_key("type"))
        {
            return true;
        }
        let allows = |name: &str| match &schema["type"] {
            Value::Array(names) => names.iter().any(|it| it == name),
            only => only == name,
        };
        match value {
            Value::Null => allows("null"),
            Value::Bool(_) => allows("boolean"),
            Value::Number(number) => allows("number") || (allows("integer") && !number.is_f64()),
            Value::String(_) => allows("string"),
            Value::Array(items) => {
                allows("array") && items.iter().all(|it| self.conforms(&schema["items"], it))
            }
            Value::Object(fields) => {
                let mut required = schema["required"].as_array().into_iter().flatten();
                let is_described = |(name, field): (&String, &Value)| match schema.get("properties")
                {
                    Some(properties) => self.conforms(&properties[name], field),
                    None => true,
                };
                allows("object")
                    && required.all(|name| fields.contains_key(name.as_str().unwrap()))
                    && fields.iter().all(is_described)
            }
        }
    }
}

#[test]
#[ignore = "slow"]
fn every_route_is_described_with_its_parameters_and_its_response() {
    let world = World::new();
    let peer = world.alone();
    let api = Api::of(&peer.http.to_string());
    let is_api = |path: &str| path != "/" && !path.starts_with("/ui");
    let mut listed = BTreeSet::new();
    for (path, methods) in crate::book::routes()
        .iter()
        .filter(|(path, _)| is_api(path))
    {
        listed.extend(methods.split(", ").map(|method| format!("{method} {path}")));
    }
    let described = api
        .operations()
        .map(|(method, path, _)| match path.contains("/{name}/") {
            true => format!("{method} /v1/collections/{{kind}}/{{name}}/{{operation}}"),
            false => format!("{method} {path}"),
        });
    assert_eq!(described.collect::<BTreeSet<_>>(), listed);

    let mut ids = BTreeSet::new();
    for (method, path, operation) in api.operations() {
        assert!(
            ids.insert(operation["operationId"].as_str().unwrap()),
            "{path}"
        );
        assert!(operation["summary"].is_string(), "{path}");
        let path = path
            .replace(['{', '}'], "")
            .replace("leases/lease", "leases/0123456789abcdef");
        // The refusal of an unknown parameter lists the known ones.
        let refused = exchange::ask(
            &peer.http.to_string(),
            &method,
            &format!("{path}?unknown=1"),
        );
        let refusal: Value = serde_json::from_str(&refused.body).unwrap();
        let hint = refusal["hint"].as_str().unwrap_or_default();
        let known = hint.strip_prefix("this route accepts: ");
        let known = known.or(hint.strip_prefix("this route accepts no parameters"));
        let known = known.unwrap_or_else(|| panic!("{method} {path}: {refusal}"));
        let known: BTreeSet<&str> = known.split(", ").filter(|it| !it.is_empty()).collect();
        let parameters = operation["parameters"].as_array().into_iter().flatten();
        let in_query = parameters.filter(|it| it["in"] == "query");
        let names = in_query.map(|it| it["name"].as_str().unwrap());
        assert_eq!(names.collect::<BTreeSet<_>>(), known, "{method} {path}");
        if method == "GET"
            && operation["responses"]["200"]["content"]["application/json"].is_object()
        {
            api.check_response(
                operation,
                &exchange::ask(&peer.http.to_string(), "GET", &path),
            );
        }
    }
    for reference in api.0.to_string().split("\"$ref\":\"#").skip(1) {
        let reference = reference.split('"').next().unwrap();
        assert!(api.0.pointer(reference).is_some(), "{reference}");
    }
}

#[test]
fn bounds_are_those_that_the_peer_enforces_and_bodies_suit_generators() {
    let world = World::new();
    let peer = world.alone();
    let api = Api::of(&peer.http.to_string());
    for (_, path, operation) in api.operations() {
        if let Some(types) = operation["requestBody"]["content"].as_object() {
            let known = ["application/json", "application/octet-stream"];
            assert!(known.iter().any(|it| types.contains_key(*it)), "{path}");
        }
    }
    let parameters = api.0["paths"]["/v1/kv"]["get"]["parameters"].as_array();
    for name in ["limit", "timeout_ms"] {
        let parameter = parameters.unwrap().iter().find(|it| it["name"] == name);
        let schema = &parameter.unwrap()["schema"];
        let most = schema["maximum"].as_u64().unwrap();
        assert_eq!(schema["minimum"], 1);
        for (value, is_refused) in [(0, true), (1, false), (most, false), (most + 1, true)] {
            let answer = exchange::ask(
                &peer.http.to_string(),
                "GET",
                &format!("/v1/kv?{name}={value}"),
            );
            assert_eq!(answer.code == 400, is_refused, "{name}={value}");
        }
    }
}

#[test]
fn a_generated_client_learns_of_needed_bodies_widths_and_choices() {
    let world = World::new();
    let peer = world.alone();
    let http = peer.http.to_string();
    let api = Api::of(&http);
    for (method, path, operation) in api.operations().filter(|it| it.1.contains("/{name}/")) {
        if let Some(body) = operation.get("requestBody") {
            let own = path.replace("{name}", path.split('/').nth(3).unwrap());
            let answer = exchange::ask(&http, &method, &own);
            let is_needed = answer.body.contains("it is missing");
            assert_eq!(body["required"], is_needed, "{path}: {answer:?}");
        }
        let parameters = operation["parameters"].as_array().unwrap().iter();
        for missing in parameters.filter(|it| it["name"] == "missing") {
            assert_eq!(missing["schema"]["enum"][0], "empty", "{path}");
        }
    }
    let mut parts = vec![&api.0];
    while let Some(part) = parts.pop() {
        let is_integer = part["type"] == "integer" || part["type"][0] == "integer";
        assert!(!is_integer || part["format"].is_string(), "{part}");
        parts.extend(part.as_array().into_iter().flatten());
        parts.extend(part.as_object().into_iter().flat_map(|it| it.values()));
    }
    let error = &api.0["paths"]["/v1/outbox"]["post"]["responses"]["default"]["description"];
    assert!(error.as_str().unwrap().contains("may have been applied"));
}
