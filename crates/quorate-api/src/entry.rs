//! A key and its value as JSON, the form that lists, watches, exports and imports share.
//!
//! ```text
//! {"key":"hello","value":"d29ybGQ="}
//! {"key_base64":"/w==","value":""}      a key that is not UTF-8
//! {"key":"a","value":"","ttl":"900ms"}  an expiring key in an export
//! ```

use std::time::Duration;

use bytes::Bytes;
use data_encoding::BASE64;
use serde::{Deserialize, Serialize};

use crate::{
    limits::{AROUND_VALUE, COMMAND, KEY},
    parse,
};

/// A key and its value.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Entry {
    pub key: Vec<u8>,
    pub value: Bytes,
    /// The time until the key is deleted.
    pub ttl: Option<Duration>,
}

/// The encoding of the field `value`. A line cannot show it, because `prod` is valid in both.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Values {
    Base64,
    Text,
}

impl Values {
    pub fn text_if(is_text: bool) -> Self {
        if is_text { Self::Text } else { Self::Base64 }
    }
}

/// A field that people write with or without quotes.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(
    untagged,
    expecting = "expected a string, or a whole number below 2^64"
)]
pub enum Scalar {
    Text(String),
    Number(u64),
}

impl Scalar {
    pub fn into_text(self) -> String {
        match self {
            Self::Text(text) => text,
            Self::Number(number) => number.to_string(),
        }
    }
}

/// The form of an entry, for hints.
pub const SHAPE: &str = r#"{"key":TEXT,"value":BASE64}"#;

/// A key and its value.
// Unknown fields are refused, because exports of other stores use the same names with other
// encodings.
#[derive(Debug, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct EntryBody {
    /// The key, if it is UTF-8.
    key: Option<String>,
    /// Any other key, in base64.
    key_base64: Option<String>,
    /// The value, in base64. In an import with `text=true`, it is text.
    #[cfg_attr(feature = "schema", schema(required, nullable = false))]
    value: Option<String>,
    /// The time until the key is deleted, such as `30s`. Absent for a permanent key.
    #[cfg_attr(feature = "schema", schema(value_type = Option<String>))]
    ttl: Option<Scalar>,
}

/// The last line of an export that was cut off. It makes an import of that export fail.
pub const CUT_OFF: &str = r#"{"error":"this export was cut off and is incomplete"}"#;

impl Entry {
    /// Parses one line and checks that the entry can be written.
    ///
    /// # Errors
    /// A sentence that says what is wrong with the line.
    pub fn parse(line: &str, values: Values) -> Result<Self, String> {
        let line = line.trim();
        if line == CUT_OFF {
            return Err("the export that wrote this input was cut off here".to_owned());
        }
        if line.starts_with('[') {
            return Err("this is a JSON array; `jq -c '.[]'` turns it into JSON lines".to_owned());
        }
        if !line.starts_with('{') {
            return Err("the line is not a JSON object".to_owned());
        }
        let fields: EntryBody = serde_json::from_str(line).map_err(|error| {
            // The caller knows the real line number.
            error.to_string().replace(" at line 1 column", " at column")
        })?;
        let key = key_from(fields.key, fields.key_base64)?;
        let value = fields.value.ok_or("\"value\" is missing or null")?;
        let value = match values {
            Values::Base64 => decode("value", &value)?,
            Values::Text => value.into_bytes(),
        };
        let ttl = fields.ttl.map(|ttl| parse::ttl(&ttl.into_text()));
        let ttl = ttl.transpose();
        let ttl = ttl.map_err(|why| format!("\"ttl\" is invalid: {why}"))?;
        let (key_bytes, most) = (key_bytes(&key), largest(&key));
        if key.is_empty() {
            Err("the key is empty".to_owned())
        } else if key_bytes > KEY {
            Err(format!(
                "the key takes {key_bytes} bytes, and the limit is {KEY}"
            ))
        } else if value.len() > most {
            Err(format!(
                "the value has {} bytes, and the limit for this key is {most}",
                value.len()
            ))
        } else {
            let value = value.into();
            Ok(Self { key, value, ttl })
        }
    }

    /// Appends the entry as a line of an export.
    pub fn write_line(&self, out: &mut String) {
        write(out, &self.key, Some(&self.value));
        out.pop();
        out.push_str(&self.ttl_field());
        out.push_str("}\n");
    }

    /// Returns how many bytes [`Self::write_line`] appends, without encoding the value.
    pub fn line_len(&self) -> usize {
        json_len(&self.key, &self.value) + self.ttl_field().len() + 1
    }

    fn ttl_field(&self) -> String {
        // An import refuses a TTL of zero.
        let field = |ttl: Duration| format!(",\"ttl\":\"{}ms\"", ttl.as_millis().max(1));
        self.ttl.map(field).unwrap_or_default()
    }
}

/// Returns the key that a JSON object has in one of its two key fields.
pub fn key_from(text: Option<String>, base64: Option<String>) -> Result<Vec<u8>, String> {
    match (text, base64) {
        (Some(text), None) => Ok(text.into_bytes()),
        (None, Some(base64)) => decode("key_base64", &base64),
        (None, None) => Err("\"key\" is missing".to_owned()),
        (Some(_), Some(_)) => Err("both \"key\" and \"key_base64\" are given".to_owned()),
    }
}

/// Returns `bytes` for a text field if they are UTF-8, and otherwise for its `_base64` field.
pub fn text_or_base64(bytes: Vec<u8>) -> (Option<String>, Option<String>) {
    match String::from_utf8(bytes) {
        Ok(text) => (Some(text), None),
        Err(error) => (None, Some(BASE64.encode(error.as_bytes()))),
    }
}

/// Decodes the base64 text of the field `name`.
pub fn decode(name: &str, text: &str) -> Result<Vec<u8>, String> {
    let decoded = BASE64.decode(text.as_bytes());
    decoded.map_err(|error| format!("\"{name}\" is not padded standard base64 ({error})"))
}

/// Appends the JSON object for a key and its value. A removed key has the value `null`.
pub fn write(out: &mut String, key: &[u8], value: Option<&[u8]>) {
    out.push('{');
    write_key(out, "key", key);
    out.push_str(",\"value\":");
    match value {
        Some(value) => write_base64(out, value),
        None => out.push_str("null"),
    }
    out.push('}');
}

/// Returns how many bytes [`write`] appends, without encoding the value.
pub fn json_len(key: &[u8], value: &[u8]) -> usize {
    let mut empty = String::new();
    write(&mut empty, key, Some(&[]));
    empty.len() + BASE64.encode_len(value.len())
}

/// Appends the field `name` with a key as text, or the field `name_base64` if it is not UTF-8.
fn write_key(out: &mut String, name: &str, key: &[u8]) {
    out.push('"');
    out.push_str(name);
    match std::str::from_utf8(key) {
        Ok(text) => {
            out.push_str("\":");
            out.push_str(&serde_json::to_string(text).expect("a string always serializes"));
        }
        Err(_) => {
            out.push_str("_base64\":");
            write_base64(out, key);
        }
    }
}

fn write_base64(out: &mut String, bytes: &[u8]) {
    // Room for the end of the object and of its line avoids doubling a large buffer.
    out.reserve(BASE64.encode_len(bytes.len()) + 8);
    out.push('"');
    BASE64.encode_append(bytes, out);
    out.push('"');
}

/// Returns the bytes of the largest value that can be written under `key`: a command holds both.
pub fn largest(key: &[u8]) -> usize {
    COMMAND.saturating_sub(AROUND_VALUE + key_bytes(key))
}

/// Returns the size of `key` as it is stored, where a zero takes two bytes.
pub fn key_bytes(key: &[u8]) -> usize {
    key.len() + key.iter().filter(|byte| **byte == 0).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_is_parsed_as_it_was_written() {
        let keys: [&[u8]; 4] = [b"k", b"\xff\0", b"\"\n\\", "\u{e9}".as_bytes()];
        for key in keys {
            for value in [&b""[..], b"a", b"\0\xff\r\n"] {
                let mut line = String::new();
                write(&mut line, key, Some(value));
                assert_eq!(line.len(), json_len(key, value));
                let entry = Entry::parse(&line, Values::Base64).unwrap();
                assert_eq!((&entry.key[..], &entry.value[..]), (key, value));
            }
        }
    }

    #[test]
    fn a_bad_line_is_refused_with_the_cause() {
        for (line, cause) in [
            (r#"["k",null,""]"#, "JSON array"),
            ("# comment", "not a JSON object"),
            (r#"{"key":"k","value":"""#, "at column 21"),
            (r#"{"key":"k"}"#, "\"value\" is missing"),
            (r#"{"key":"k","value":null}"#, "missing or null"),
            (r#"{"value":""}"#, "\"key\" is missing"),
            (r#"{"key":"","value":""}"#, "the key is empty"),
            (r#"{"key":"k","key_base64":"aw==","value":""}"#, "both"),
            (r#"{"key":"k","value":"hello"}"#, "base64"),
            (r#"{"key":"aw==","value":"","version":1}"#, "version"),
            (CUT_OFF, "was cut off"),
        ] {
            let error = Entry::parse(line, Values::Base64).unwrap_err();
            assert!(error.contains(cause), "{line}: {error}");
        }
    }
}
