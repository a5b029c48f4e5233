//! The headers that give an operation its meaning, from a request or from a line of a batch.

use axum::http::HeaderMap;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Field {
    IdempotencyKey,
    /// Tells a client's write from an equal write of a copy of that client.
    Nonce,
    ContentType,
    IfMatch,
    IfNoneMatch,
    IfUnmodifiedSince,
    ContentRange,
}

/// The values of those headers, in the order in which they were sent.
#[derive(Default, Debug)]
pub(crate) struct Fields<'a>(pub(crate) Vec<(Field, &'a [u8])>);

impl Field {
    const ALL: [Self; 7] = [
        Self::IdempotencyKey,
        Self::Nonce,
        Self::ContentType,
        Self::IfMatch,
        Self::IfNoneMatch,
        Self::IfUnmodifiedSince,
        Self::ContentRange,
    ];

    pub(crate) fn named(name: &str) -> Option<Self> {
        // Most names are in lower case, which is quicker to compare.
        let matches =
            |field: &Self| field.name() == name || field.name().eq_ignore_ascii_case(name);
        Self::ALL.into_iter().find(matches)
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::IdempotencyKey => "quorate-request",
            Self::Nonce => "quorate-nonce",
            Self::ContentType => "content-type",
            Self::IfMatch => "if-match",
            Self::IfNoneMatch => "if-none-match",
            Self::IfUnmodifiedSince => "if-unmodified-since",
            Self::ContentRange => "content-range",
        }
    }
}

impl<'a> Fields<'a> {
    pub(crate) fn of(headers: &'a HeaderMap) -> Self {
        let known = headers
            .iter()
            .filter_map(|(name, value)| Some((Field::named(name.as_str())?, value.as_bytes())));
        Self(known.collect())
    }

    pub(crate) fn all(&self, wanted: Field) -> impl Iterator<Item = &'a [u8]> {
        let fields = self.0.iter().filter(move |(field, _)| *field == wanted);
        fields.map(|(_, value)| *value)
    }

    pub(crate) fn has(&self, field: Field) -> bool {
        self.all(field).next().is_some()
    }

    pub(crate) fn is_conditional(&self) -> bool {
        self.has(Field::IfMatch) || self.has(Field::IfNoneMatch)
    }
}
