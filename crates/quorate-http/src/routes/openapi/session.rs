//! The description of `/v1/session`, which only a program with a sign-in serves.
//!
//! That route needs no token, so it is outside the table from which the others are described.

use serde_json::{Value, json};
use utoipa::PartialSchema;

use crate::routes::session::{PATH, SessionBody, UrlsBody};

/// Adds the route to `api`, which has the routes of the table.
pub(super) fn add(api: &mut Value) {
    let error = api["paths"]["/v1/status"]["get"]["responses"]["default"]["content"].clone();
    let operation = |id: &str, summary: &str, body: &str| {
        let schema = json!({"$ref": format!("#/components/schemas/{body}")});
        json!({
            "tags": ["access"],
            "operationId": id,
            "summary": summary,
            "responses": {
                "200": {
                    "description": "The result.",
                    "content": {"application/json": {"schema": schema}},
                },
                "default": {"description": "An error.", "content": error},
            },
        })
    };
    let mut path = json!({
        "get": operation("list_session_addresses", "Lists the members' URLs.", "MemberUrlsBody"),
        "post": operation("sign_in", "Signs a visitor in, and returns a token.", "UserSessionBody"),
        "put": operation("renew_session", "Renews the token and its grants.", "UserSessionBody"),
        "delete": operation("sign_out", "Revokes the token.", "UserSessionBody"),
    });
    for method in ["get", "post"] {
        path[method]["security"] = json!([{}]);
    }
    for method in ["put", "delete"] {
        path[method]["security"] = json!([{"token": []}]);
    }
    path["post"]["requestBody"] = json!({
        "description": "The credentials that the program checks.",
        "required": true,
        "content": {"application/json": {"schema": {}}},
    });
    path["post"]["parameters"] = json!([{
        "name": "Quorate-Nonce",
        "in": "header",
        "description": "A random text. A repeated request with it gets the same token.",
        "schema": {"type": "string"},
    }]);
    api["paths"][PATH] = path;
    let schemas = &mut api["components"]["schemas"];
    schemas["UserSessionBody"] = json!(SessionBody::schema());
    schemas["MemberUrlsBody"] = json!(UrlsBody::schema());
    super::add_widths(&mut schemas["UserSessionBody"]);
    super::add_widths(&mut schemas["MemberUrlsBody"]);
}
