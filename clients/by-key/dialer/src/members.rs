//! Connection strings, with only the addresses that a page can use: the URLs of relays.

use data_encoding::HEXLOWER;
use iroh::RelayUrl;
use quorate_api::{connection_string::ConnectionString, wire::AddressesBody};
use serde_json::json;
use wasm_bindgen::prelude::*;

/// Returns the JSON `{"token", "members": [{"key", "relays"}]}`, for the members with a relay.
///
/// # Errors
/// The problem and the next step, without any part of `text`.
#[wasm_bindgen]
pub fn parse(text: &str) -> Result<String, JsError> {
    let string = read(text)?;
    let members: Vec<_> = (string.members.iter())
        .map(|(key, relays)| json!({ "key": HEXLOWER.encode(key), "relays": relays }))
        .collect();
    Ok(json!({ "token": string.token, "members": members }).to_string())
}

/// Returns the string with the members of a response to `GET /v1/addresses`, if they differ. A
/// member that has lost its relay for the moment keeps the previous one. A malformed response
/// changes nothing.
#[wasm_bindgen]
pub fn update(text: &str, response: &str) -> Option<String> {
    let mut listed: AddressesBody = serde_json::from_str(response).ok()?;
    for member in &mut listed.members {
        member.addresses.retain(|address| is_relay(address));
    }
    let old = read(text).ok()?;
    let mut new = old.updated(listed);
    new.members.sort_unstable();
    (new != old).then(|| new.encode())
}

fn read(text: &str) -> Result<ConnectionString, JsError> {
    let mut string = ConnectionString::parse(text).map_err(JsError::new)?;
    string.members.retain_mut(|(_, addresses)| {
        addresses.retain(|address| is_relay(address));
        !addresses.is_empty()
    });
    // Another order must not count as a change.
    string.members.sort_unstable();
    Ok(string)
}

fn is_relay(address: &str) -> bool {
    let url = address.parse::<RelayUrl>();
    url.is_ok_and(|url| matches!(url.scheme(), "http" | "https"))
}
