//! The arguments of operations and conditions, and their conversion into an [`Input`].

use std::{collections::BTreeMap, fmt::Display, ops::RangeInclusive, str::FromStr, time::Duration};

use axum::http::StatusCode;
use quorate::{CollectionKind as Kind, LeaseId, Revision, limits::NAME_BYTES};
use quorate_api::{
    entry,
    limits::{JSON_VALUE, LONGEST_TIMEOUT, MAX_TTL, PAGE_ITEMS_DEFAULT},
};
use quorate_state::collections::{End, Raw, decode_key};
use serde_json::value::RawValue;

use super::table::Signature;
use crate::{
    auth::{
        caller::Caller,
        ownership::{Tagged, tagged_lease},
        rights::{Right, Usage},
    },
    base::{
        blob::after_prefix,
        codec::{Codec, Field, Format},
        error::ApiError,
        limits::PAGE_ITEMS,
        parse,
    },
};

/// An argument that an operation or a condition can take.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Argument {
    Key,
    Prefix,
    Priority,
    Value,
    Expect,
    Index,
    Id,
    Size,
    Number,
    Delta,
    Min,
    Max,
    End,
    Ttl,
    Lease,
    Delay,
    Wait,
    Modified,
    Start,
    Limit,
    Reverse,
}

/// The JSON type of an argument.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Type {
    /// Any JSON, or bytes in the argument's `_base64` variant.
    Stored,
    Text,
    Integer,
    Boolean,
}

impl Argument {
    /// Returns the name, the type and the description.
    pub(super) fn describe(self) -> (&'static str, Type, &'static str) {
        use Type::{Boolean, Integer, Stored, Text};
        match self {
            Self::Key => ("key", Stored, "The key."),
            Self::Prefix => ("prefix", Text, "The beginning of the keys."),
            Self::Priority => (
                "priority",
                Stored,
                "The priority. The lowest is at the front.",
            ),
            Self::Value => ("value", Stored, "The value."),
            Self::Expect => (
                "expect",
                Stored,
                "The expected value. Without it, none is expected.",
            ),
            Self::Index => ("index", Integer, "The index, from 0."),
            Self::Id => ("id", Integer, "The id of the job."),
            Self::Size => ("size", Integer, "A number of items."),
            Self::Number => ("value", Integer, "The number."),
            Self::Delta => ("delta", Integer, "The amount, which may be negative."),
            Self::Min => ("min", Integer, "The lowest result that is allowed."),
            Self::Max => ("max", Integer, "The highest result that is allowed."),
            Self::End => ("end", Text, "`front` or `back`."),
            Self::Ttl => (
                "ttl",
                Text,
                "The time to live, such as `30s`. A number is seconds.",
            ),
            Self::Lease => ("lease", Text, "The id of a lease."),
            Self::Delay => (
                "delay",
                Text,
                "The time until the job can be claimed, such as `30s`.",
            ),
            Self::Wait => ("wait", Text, "How long to wait for a job, such as `30s`."),
            Self::Modified => ("modified", Text, "The `modified` of an item."),
            Self::Start => ("start", Text, "The `next` of the previous page."),
            Self::Limit => (
                "limit",
                Integer,
                "The most items: 1,000 by default, at most 10,000.",
            ),
            Self::Reverse => ("reverse", Boolean, "Lists in descending order."),
        }
    }
}

impl Signature {
    pub(super) fn arguments(&self) -> impl Iterator<Item = Argument> {
        self.required.iter().chain(self.optional).copied()
    }

    /// Returns true if the operation or condition concerns only some keys of a map or a set.
    pub(super) fn selects_keys(&self, kind: Kind) -> bool {
        let is_key = |it| matches!(it, Argument::Key | Argument::Prefix);
        matches!(kind, Kind::Map | Kind::Set) && self.arguments().any(is_key)
    }

    /// Returns the name of every argument, and of its `_base64` variant if it has one.
    pub(super) fn names(&self) -> Vec<String> {
        let described = self.arguments().map(Argument::describe);
        let names = described.flat_map(|(name, kind, _)| {
            [
                Some(name.to_owned()),
                (kind == Type::Stored).then(|| format!("{name}_base64")),
            ]
        });
        names.flatten().collect()
    }
}

/// The fields of a request, as JSON text.
pub(super) type Fields = BTreeMap<String, Box<RawValue>>;

/// A collection and the checked arguments of one operation or condition on it.
#[derive(Debug)]
pub(super) struct Input {
    pub(super) kind: Kind,
    pub(super) name: String,
    pub(super) codec: Codec,
    /// The encoded key or prefix, or an index or an id as a condition names it.
    pub(super) key: Vec<u8>,
    /// The first key after the prefix.
    pub(super) key_end: Option<Vec<u8>>,
    pub(super) priority: Vec<u8>,
    pub(super) value: Option<Vec<u8>>,
    pub(super) expect: Option<Vec<u8>>,
    /// An index, an id or a size.
    pub(super) position: u64,
    /// A counter's number, or the amount to add.
    pub(super) number: i64,
    pub(super) bounds: (i64, i64),
    pub(super) end: End,
    pub(super) ttl: Option<Duration>,
    pub(super) lease: Option<LeaseId>,
    /// The argument that becomes `lease` once its owner is checked.
    pub(super) tagged_lease: Option<Tagged<LeaseId>>,
    pub(super) delay: Option<Duration>,
    pub(super) wait: Duration,
    pub(super) modified: Revision,
    pub(super) start: Option<String>,
    pub(super) limit: usize,
    pub(super) reverse: bool,
    /// Whether values may be stored bytes of any size, as in an import.
    pub(super) importing: bool,
}

impl Input {
    /// Returns the input with the default of every argument.
    pub(super) fn new(kind: Kind, name: String, codec: Codec) -> Self {
        Self {
            kind,
            name,
            codec,
            key: Vec::new(),
            key_end: None,
            priority: Vec::new(),
            value: None,
            expect: None,
            position: 0,
            number: 0,
            bounds: codec.bounds,
            end: if kind == Kind::List {
                End::Back
            } else {
                End::Front
            },
            ttl: None,
            lease: None,
            tagged_lease: None,
            delay: None,
            wait: Duration::ZERO,
            modified: Revision::ZERO,
            start: None,
            limit: PAGE_ITEMS_DEFAULT,
            reverse: false,
            importing: false,
        }
    }

    pub(super) fn key(&self) -> Raw<'_> {
        Raw(&self.key)
    }

    pub(super) fn value(&self) -> Raw<'_> {
        Raw(self.value.as_deref().unwrap_or_default())
    }

    pub(super) fn holder(&self) -> LeaseId {
        self.lease.unwrap_or(LeaseId::TTL)
    }

    /// Checks `fields` against `signature`, takes their values, and checks the rights of `caller`.
    pub(super) fn with(
        mut self,
        signature: &Signature,
        mut fields: Fields,
        (caller, usage): (&Caller, Usage),
    ) -> Result<Self, ApiError> {
        let invalid = |why: String| {
            let hint = format!("{} takes: {}", signature.name, signature.names().join(", "));
            ApiError::malformed(why, hint.trim_end_matches(": "))
        };
        for argument in signature.arguments() {
            let (name, kind, _) = argument.describe();
            let base64 = (kind == Type::Stored).then(|| fields.remove(&format!("{name}_base64")));
            let taken = match (fields.remove(name), base64.flatten()) {
                (Some(_), Some(_)) => Err(format!("{name}_base64 is given too")),
                (None, Some(base64)) => self.take_stored(argument, &base64, true),
                (Some(json), None) if kind == Type::Stored => {
                    self.take_stored(argument, &json, false)
                }
                (Some(json), None) if json.get() != "null" => self.take(argument, &json),
                _ if signature.required.contains(&argument) => Err("it is missing".to_owned()),
                _ => Ok(()),
            };
            taken.map_err(|why| invalid(format!("{name}: {why}")))?;
        }
        if let Some(name) = fields.keys().next() {
            return Err(invalid(format!("unknown field {name:?}")));
        }
        let key = signature.selects_keys(self.kind).then(|| self.text_key());
        let key = key.flatten().unwrap_or_default();
        caller.require(Right::Keys(usage, &self.name, &key))?;
        self.lease = self
            .tagged_lease
            .map(|it| caller.own_lease(it))
            .transpose()?;
        if self.ttl.is_some() && self.lease.is_some() {
            return Err(invalid("ttl and lease exclude each other".to_owned()));
        }
        if signature.required.contains(&Argument::Prefix) && self.key.is_empty() {
            return Err(invalid(
                "the prefix is empty: use clear to remove all keys".to_owned(),
            ));
        }
        match self.value().0.len() {
            size if size > JSON_VALUE && !self.importing => Err(ApiError::new(
                StatusCode::PAYLOAD_TOO_LARGE,
                "too_large",
                format!("the value takes {size} bytes, and the limit is {JSON_VALUE}"),
                "split the value over several items",
            )),
            _ => Ok(self),
        }
    }

    /// Returns the key or the prefix if it is text. No grant with a prefix covers any other key.
    fn text_key(&self) -> Option<Vec<u8>> {
        let is_string = |json: Box<RawValue>| json.get().starts_with('"');
        let is_text = self.codec.format != Format::Typed
            || (self.codec.key.decode)(&self.key).is_some_and(is_string);
        decode_key(&self.key).filter(|_| is_text)
    }

    fn take_stored(
        &mut self,
        argument: Argument,
        json: &RawValue,
        is_base64: bool,
    ) -> Result<(), String> {
        let Codec {
            format,
            key,
            priority,
            value,
            ..
        } = self.codec;
        let field: Field = match argument {
            Argument::Key => key,
            Argument::Priority => priority,
            _ => value,
        };
        let takes_bytes = self.importing || matches!(format, Format::Text | Format::Bytes);
        let bytes = match is_base64 {
            true if takes_bytes => (field.wrap)(entry::decode("it", &text(json))?),
            true => return Err("this collection holds JSON, and takes no base64".to_owned()),
            false if self.importing && format == Format::Bytes => {
                return Err("the format bytes takes only base64".to_owned());
            }
            false => (field.encode)(json.get())?,
        };
        if is_base64 && format == Format::Typed && (field.decode)(&bytes).is_none() {
            return Err("the bytes do not have the type that this program exposes".to_owned());
        }
        match argument {
            Argument::Key if format == Format::Text && bytes.is_empty() => {
                return Err("it is empty".to_owned());
            }
            Argument::Key => self.key = bytes,
            Argument::Priority => self.priority = bytes,
            Argument::Expect => self.expect = Some(bytes),
            _ => self.value = Some(bytes),
        }
        Ok(())
    }

    fn take(&mut self, argument: Argument, json: &RawValue) -> Result<(), String> {
        let (text, any) = (text(json), i64::MIN..=i64::MAX);
        match argument {
            Argument::Prefix if !text.is_empty() => {
                self.key = (self.codec.key.encode)(json.get())?;
                self.key_end = after_prefix(&self.key);
            }
            Argument::Index | Argument::Id | Argument::Size => {
                self.position = integer(&text, 0..=u64::MAX)?;
                self.key = self.position.to_be_bytes().to_vec();
            }
            Argument::Number => self.number = integer(&text, self.bounds.0..=self.bounds.1)?,
            Argument::Delta => self.number = integer(&text, any)?,
            Argument::Min => self.bounds.0 = self.bounds.0.max(integer(&text, any)?),
            Argument::Max => self.bounds.1 = self.bounds.1.min(integer(&text, any)?),
            Argument::End => {
                self.end = match text.as_str() {
                    "front" => End::Front,
                    "back" => End::Back,
                    _ => return Err("expected front or back".to_owned()),
                }
            }
            Argument::Ttl => self.ttl = Some(parse::ttl(&text)?),
            Argument::Lease => self.tagged_lease = Some(tagged_lease(&text)?),
            Argument::Delay => self.delay = Some(time(&text, MAX_TTL)?).filter(|it| !it.is_zero()),
            Argument::Wait => self.wait = time(&text, LONGEST_TIMEOUT)?,
            Argument::Modified => self.modified = text.parse().map_err(|it| format!("{it}"))?,
            Argument::Start => self.start = Some(text).filter(|it| !it.is_empty()),
            Argument::Limit => self.limit = integer(&text, 1..=PAGE_ITEMS)?,
            Argument::Reverse => self.reverse = parse::flag(&text)?,
            Argument::Prefix
            | Argument::Key
            | Argument::Priority
            | Argument::Value
            | Argument::Expect => {}
        }
        Ok(())
    }
}

/// Removes a field that must be a string.
pub(super) fn take_text(fields: &mut Fields, name: &str) -> Result<String, String> {
    let json = fields
        .remove(name)
        .ok_or_else(|| format!("{name} is missing"))?;
    serde_json::from_str(json.get()).map_err(|_| format!("{name} is not a string"))
}

/// Checks the name of a collection that a request may create. URL parsers remove a segment of one
/// or two dots, so no route could reach such a collection.
pub(crate) fn check_name(name: &str) -> Result<(), String> {
    match name {
        "" | "." | ".." => Err(format!("a collection cannot be called {name:?}")),
        _ if name.len() > NAME_BYTES => Err(format!(
            "the collection's name has {} bytes, and the limit is {NAME_BYTES}",
            name.len()
        )),
        _ => Ok(()),
    }
}

/// Returns the content of a string, or the text of any other JSON. A query has only strings, so
/// every number and flag may come as one.
pub(super) fn text(json: &RawValue) -> String {
    serde_json::from_str(json.get()).unwrap_or_else(|_| json.get().to_owned())
}

fn integer<T: FromStr + PartialOrd + Display>(
    text: &str,
    range: RangeInclusive<T>,
) -> Result<T, String> {
    let number = text.trim().parse().ok().filter(|it| range.contains(it));
    number.ok_or_else(|| {
        format!(
            "expected an integer from {} to {}",
            range.start(),
            range.end()
        )
    })
}

fn time(text: &str, most: Duration) -> Result<Duration, String> {
    let time = Some(parse::seconds(text)?).filter(|time| *time <= most);
    time.ok_or_else(|| format!("the limit is {}s", most.as_secs()))
}
