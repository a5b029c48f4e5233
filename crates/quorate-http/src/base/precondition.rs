//! Conditional requests (RFC 9110, section 13).
//!
//! A value's entity tag is the revision of its last write. Values have no modification time, so a
//! write with `If-Unmodified-Since` fails with 412. Ignoring the condition would overwrite a value
//! that the client meant to protect. Beside `If-Match` the date is ignored (section 13.1.4).

use axum::http::{HeaderMap, StatusCode};
use quorate::Revision;
use quorate_api::escape;

use crate::base::{
    error::ApiError,
    fields::{Field, Fields},
};

/// What a request requires of its key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Precondition {
    None,
    /// The key does not exist: `If-None-Match: *`.
    Absent,
    /// The key exists: `If-Match: *`.
    Present,
    /// The key has one of these revisions.
    OneOf(Vec<Revision>),
    /// The key has none of these revisions.
    NoneOf {
        revisions: Vec<Revision>,
        must_exist: bool,
    },
}

/// The content of `If-Match` or `If-None-Match`. Tags that no value can have are left out.
#[derive(Debug)]
enum Tags {
    Any,
    List(Vec<Revision>),
}

impl Tags {
    fn of(fields: &Fields<'_>, field: Field) -> Option<Self> {
        fields.all(field).next()?;
        let mut revisions = Vec::new();
        for value in fields.all(field) {
            for tag in String::from_utf8_lossy(value).split(',') {
                // Proxies that compress make tags weak, but a revision still names exact bytes.
                // Shells drop the quotes of a tag, and some clients quote the star.
                match tag.trim().trim_start_matches("W/").trim_matches('"') {
                    "*" => return Some(Self::Any),
                    tag => revisions.extend(tag.parse::<Revision>()),
                }
            }
        }
        Some(Self::List(revisions))
    }

    fn contains(&self, revision: Option<Revision>) -> bool {
        match self {
            Self::Any => true,
            Self::List(tags) => revision.is_some_and(|it| tags.contains(&it)),
        }
    }
}

/// The conditions of a `GET`.
#[derive(Debug)]
pub(crate) struct ReadCondition {
    required: Option<Tags>,
    excluded: Option<Tags>,
}

impl ReadCondition {
    /// Returns `None` without a condition. Fails if no key could satisfy `If-Match`.
    pub(crate) fn of(fields: &Fields<'_>) -> Result<Option<Self>, ApiError> {
        if !fields.is_conditional() {
            return Ok(None);
        }
        Precondition::of(fields)?;
        Ok(Some(Self {
            required: Tags::of(fields, Field::IfMatch),
            excluded: Tags::of(fields, Field::IfNoneMatch),
        }))
    }

    /// Evaluates the conditions for a key that exists. Returns true for 304.
    pub(crate) fn is_not_modified(
        &self,
        key: &[u8],
        tag: Option<Revision>,
    ) -> Result<bool, ApiError> {
        if self
            .required
            .as_ref()
            .is_some_and(|tags| !tags.contains(tag))
        {
            return Err(changed(key));
        }
        Ok(self
            .excluded
            .as_ref()
            .is_some_and(|tags| tags.contains(tag)))
    }
}

impl Precondition {
    /// Reads the condition of a request. Fails if no key could satisfy `If-Match`.
    fn of(fields: &Fields<'_>) -> Result<Self, ApiError> {
        let excluded = Tags::of(fields, Field::IfNoneMatch);
        let required = Tags::of(fields, Field::IfMatch);
        let must_exist = required.is_some();
        match (required, excluded.unwrap_or(Tags::List(Vec::new()))) {
            (Some(Tags::List(tags)), _) if tags.is_empty() => Err(failed(
                "If-Match cannot hold: it has no tag that this API issues".to_owned(),
                "send the ETag of a GET for this key, such as If-Match: \"0.2.17\"",
            )),
            (None, Tags::Any) => Ok(Self::Absent),
            (Some(_), Tags::Any) => Err(failed(
                "If-Match and If-None-Match cannot both hold".to_owned(),
                "send only one of them",
            )),
            (Some(Tags::List(mut tags)), excluded) => {
                tags.retain(|tag| !excluded.contains(Some(*tag)));
                Ok(Self::OneOf(tags))
            }
            (_, Tags::List(revisions)) if !revisions.is_empty() => Ok(Self::NoneOf {
                revisions,
                must_exist,
            }),
            (Some(Tags::Any), _) => Ok(Self::Present),
            (None, _) => Ok(Self::None),
        }
    }

    /// Reads the condition of a `PUT` or `DELETE`.
    pub(crate) fn of_write(fields: &Fields<'_>) -> Result<Self, ApiError> {
        if fields.has(Field::IfUnmodifiedSince) && !fields.has(Field::IfMatch) {
            return Err(failed(
                "If-Unmodified-Since cannot hold: values have no modification time".to_owned(),
                "send If-Match with the ETag of a GET for this key",
            ));
        }
        Self::of(fields)
    }

    /// Returns the error of a write for which this condition did not hold.
    pub(crate) fn failure(&self, key: &[u8]) -> ApiError {
        let quoted = escape::quoted(key);
        match self {
            Self::Absent => failed(
                format!("the key {quoted} already exists"),
                "leave If-None-Match out to change it anyway",
            ),
            Self::None | Self::Present => failed(
                format!("there is no key {quoted}"),
                "leave If-Match out if the key need not exist",
            ),
            Self::OneOf(_) => changed(key),
            Self::NoneOf { .. } => failed(
                format!("the key {quoted} has a tag from If-None-Match, or fails If-Match"),
                "leave the header out to change it anyway",
            ),
        }
    }
}

/// Refuses every condition, for writes that are not about one key.
pub(crate) fn refuse_any(headers: &HeaderMap) -> Result<(), ApiError> {
    match Precondition::of_write(&Fields::of(headers))? {
        Precondition::None => Ok(()),
        _ => Err(failed(
            "this route does not accept If-Match or If-None-Match".to_owned(),
            "leave the header out",
        )),
    }
}

fn changed(key: &[u8]) -> ApiError {
    let key = escape::quoted(key);
    failed(
        format!("the key {key} was changed or deleted: it does not have the tag in If-Match"),
        "read the key again, and retry with its ETag",
    )
}

fn failed(message: String, hint: &str) -> ApiError {
    let status = StatusCode::PRECONDITION_FAILED;
    ApiError::new(status, "precondition_failed", message, hint)
}
