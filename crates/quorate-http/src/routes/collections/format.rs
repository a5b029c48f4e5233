//! The choice of a collection's codec, from the program's exposed types and the group's record.

use axum::http::StatusCode;
use quorate::{CollectionInfo, CollectionKind as Kind};
use quorate_state::{View, collections};

use super::kind_name;
use crate::{
    base::{blob::KV, codec::Codec, error::ApiError},
    peer::data_state::App,
};

impl App {
    /// Returns the codec that this program fixes for a name, whatever the group records.
    pub(super) fn fixed_codec(&self, kind: Kind, name: &str) -> Result<Option<Codec>, ApiError> {
        let kv = (name == KV).then_some((Kind::Map, Codec::TEXT));
        match self.exposed.get(name).copied().or(kv) {
            Some((found, _)) if found != kind => Err(wrong_kind(Some(name), found)),
            fixed => Ok(fixed.map(|(_, codec)| codec)),
        }
    }

    /// Returns the codec of a collection in `state`, or `None` if the collection is unknown.
    pub(super) fn codec_in(
        &self,
        state: View<'_>,
        kind: Kind,
        name: &str,
    ) -> Result<Option<Codec>, ApiError> {
        let found = collections::kind_of(state, name);
        if let Some(found) = found.filter(|found| *found != kind) {
            return Err(wrong_kind(Some(name), found));
        }
        let recorded = || found.map(|_| recorded(collections::holds_json(state, name)));
        Ok(self.fixed_codec(kind, name)?.or_else(recorded))
    }

    pub(super) fn codec_of(&self, info: &CollectionInfo) -> Codec {
        let fixed = self.fixed_codec(info.kind, &info.name).ok().flatten();
        fixed.unwrap_or(recorded(info.holds_json))
    }
}

pub(super) fn recorded(holds_json: bool) -> Codec {
    if holds_json {
        Codec::JSON
    } else {
        Codec::BYTES
    }
}

pub(crate) fn wrong_kind(name: Option<&str>, found: Kind) -> ApiError {
    let name = name.map_or_else(|| "a name".to_owned(), |name| format!("the name {name:?}"));
    ApiError::new(
        StatusCode::CONFLICT,
        "wrong_kind",
        format!(
            "{name} belongs to a {}: nothing was changed",
            kind_name(found)
        ),
        "use that kind, or another name; `quorate collections` lists both",
    )
}
