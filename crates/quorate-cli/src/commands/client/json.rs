//! The keys and values of collections, as users type and read them.
//!
//! A value stays JSON text on its way, so that no number is rounded. Stored bytes that have no JSON
//! are shown after `base64:`, with which no JSON begins.

use std::time::Duration;

use quorate_api::{encoding::without_bom, escape, wire::CollectionItem};
use serde::Serialize;
use serde_json::value::{RawValue, to_raw_value};

use crate::base::{outcome::Failure, output};

use super::screen;

pub(super) type Json = Box<RawValue>;

const BASE64: &str = "base64:";

pub(super) fn of(value: impl Serialize) -> Json {
    to_raw_value(&value).expect("strings and numbers always serialize")
}

/// Converts a time, rounded up to milliseconds.
pub(super) fn time(time: Duration) -> Json {
    of(format!("{}ms", time.as_nanos().div_ceil(1_000_000)))
}

/// Parses JSON, or with `is_text` makes a string of the input.
pub(super) fn parse(input: &[u8], is_text: bool) -> Result<Json, Failure> {
    if is_text {
        return str::from_utf8(input).map(of).map_err(|error| {
            let hint = "encode binary data first, such as with `base64`";
            Failure::usage(format!("the value is not UTF-8 text: {error}"), hint)
        });
    }
    serde_json::from_slice(&without_bom(input.to_vec())).map_err(|error| {
        Failure::usage(
            format!("the value is not JSON: {error}"),
            "quote JSON for the shell, as in '\"hello\"' or '{\"n\":1}'; or add --text to store \
             the text as a string",
        )
    })
}

/// Returns the content of a string, or `None` for other JSON.
pub(super) fn string(json: &RawValue) -> Option<String> {
    serde_json::from_str(json.get()).ok()
}

/// Shows the item's key for a line of stdout. A key that is not a string is shown as its JSON.
pub(super) fn key(item: &CollectionItem) -> String {
    let Some(json) = &item.key else {
        return base64(item.key_base64.as_deref());
    };
    let key = string(json).unwrap_or_else(|| json.get().to_owned());
    match output::is_terminal() {
        _ if key.starts_with(BASE64) => escape::quoted(key.as_bytes()),
        true => escape::word(key.as_bytes()),
        false => key,
    }
}

/// Shows the item's whole value.
pub(super) fn value(item: &CollectionItem) -> String {
    match &item.value {
        Some(json) => json.get().to_owned(),
        None => base64(item.value_base64.as_deref()),
    }
}

/// Shows the item's key and value on one line. A terminal gets only the start of a long value.
pub(super) fn assignment(item: &CollectionItem) -> String {
    let value = value(item);
    let short = output::is_terminal().then(|| screen::shortened(value.as_bytes()));
    format!("{} = {}\n", key(item), short.flatten().unwrap_or(value))
}

/// Returns the item's fields and a cursor as a line of JSON.
pub(super) fn line(item: &CollectionItem, cursor: Option<&str>) -> String {
    #[derive(Serialize)]
    struct Line<'a> {
        #[serde(flatten)]
        item: &'a CollectionItem,
        cursor: Option<&'a str>,
    }
    output::line(&Line { item, cursor })
}

fn base64(text: Option<&str>) -> String {
    format!("{BASE64}{}", text.unwrap_or_default())
}
