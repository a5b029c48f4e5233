//! The OpenAPI description, generated from the handlers and their types.
//!
//! The doc comments of handlers and of their body types become its text. What holds for all routes
//! is added here: the error response, the cursor header and the bearer token.

// The derive of `OpenApi` qualifies the names of schemas.
#![allow(unused_qualifications)]

pub(crate) mod procedures;
mod session;

use std::borrow::Cow;

use quorate_api::wire::{
    ChangeEvent, CollectionExchange, CollectionItem, CollectionPage, ErrorBody, PositionEvent,
    RangeEvent,
};
use utoipa::{
    OpenApi, PartialSchema as _, ToSchema as _,
    openapi::{
        self, Content, Header, Ref, RefOr, ResponseBuilder, SecurityRequirement,
        path::Operation,
        security::{Http, HttpAuthScheme, SecurityScheme},
    },
};

use crate::{base::parameter::RawValue, routes::collections};

#[derive(OpenApi)]
#[openapi(
    info(
        title = "Quorate",
        description = "The HTTP API of a peer started by `quorate up`."
    ),
    components(schemas(
        ErrorBody,
        ChangeEvent,
        RangeEvent,
        PositionEvent,
        CollectionItem,
        CollectionExchange,
        CollectionPage
    ))
)]
struct Api;

/// Returns the JSON of the whole description, given that of each route.
pub(crate) fn document(routes: impl Iterator<Item = openapi::OpenApi>) -> String {
    let api = routes.fold(Api::openapi(), openapi::OpenApi::merge_from);
    quorate_api::text::line(&with_collections(&complete(api)))
}

/// Adds `/v1/session` to a description.
pub(crate) fn with_session(document: &str) -> Cow<'static, str> {
    let mut api = serde_json::from_str(document).expect("the document is JSON");
    session::add(&mut api);
    quorate_api::text::line(&api).into()
}

/// Adds the routes and the conditions of the table of operations.
fn with_collections(api: &openapi::OpenApi) -> serde_json::Value {
    let mut api = serde_json::json!(api);
    let paths = &mut api["paths"];
    let mut common = paths["/v1/collections"]["get"].clone();
    common["responses"]["200"]["description"] = "The result.".into();
    for (path, item) in collections::describe::paths(&common) {
        paths[path] = item;
    }
    let text = &mut paths["/v1/collections/transaction"]["post"]["description"];
    let conditions = collections::describe::conditions();
    *text = format!("{}\n\n{conditions}", text.as_str().unwrap_or_default()).into();
    add_widths(&mut api);
    api
}

/// Generators take an integer without a format for 32 bits, and a `usize` has none.
fn add_widths(part: &mut serde_json::Value) {
    match part {
        serde_json::Value::Array(items) => items.iter_mut().for_each(add_widths),
        serde_json::Value::Object(fields) => {
            let kind = fields.get("type");
            if kind.is_some_and(|it| it == "integer" || it[0] == "integer") {
                fields.entry("format").or_insert("int64".into());
            }
            fields.values_mut().for_each(add_widths);
        }
        _ => {}
    }
}

fn complete(mut api: openapi::OpenApi) -> openapi::OpenApi {
    api.info.contact = None;
    let bearer = SecurityScheme::Http(Http::new(HttpAuthScheme::Bearer));
    let components = api.components.get_or_insert_default();
    components.add_security_scheme("token", bearer);
    // The empty requirement stands for a peer without --http-token-file.
    let token = SecurityRequirement::new("token", [""; 0]);
    api.security = Some(vec![SecurityRequirement::default(), token]);
    for path in api.paths.paths.values_mut() {
        let methods = [
            &mut path.get,
            &mut path.put,
            &mut path.post,
            &mut path.delete,
        ];
        methods.into_iter().flatten().for_each(add_common_parts);
    }
    api
}

fn add_common_parts(operation: &mut Operation) {
    // Generators drop an operation whose body has no media type that they know.
    if let Some(RefOr::T(body)) = &mut operation.request_body
        && !body.content.contains_key("application/json")
    {
        let bytes = Content::new(Some(Ref::from_schema_name(RawValue::name())));
        body.content
            .insert("application/octet-stream".to_owned(), bytes.into());
    }
    let error = Content::new(Some(Ref::from_schema_name(ErrorBody::name())));
    let text = match operation.operation_id.as_deref() {
        Some("send_outbox") => "An error. Some writes may have been applied: send the batch again.",
        _ => "An error. After a 504 the outcome is unknown; otherwise nothing changed.",
    };
    let error = ResponseBuilder::new()
        .description(text)
        .content("application/json", error);
    let responses = &mut operation.responses.responses;
    responses.insert("default".to_owned(), error.into());
    let mut cursor = Header::new(String::schema());
    cursor.description = Some("The position in the log, as `GENESIS/TERM/INDEX`.".to_owned());
    for response in responses.values_mut() {
        if let RefOr::T(response) = response {
            let name = "Quorate-Cursor".to_owned();
            response.headers.insert(name, cursor.clone().into());
        }
    }
}
