//! The names of a backup's objects. Objects with other names are never read or deleted.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{hash::Hash, limits};

/// Hexadecimal digits of the content hash in a name. The reference holds the whole hash.
const NAME_DIGITS: usize = 48;

/// The kind of an object, which is also its directory.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Kind {
    Journal,
    Summary,
    Floor,
    Segment,
    Page,
    Manifest,
    Part,
}

impl Kind {
    /// The kinds that are named by their content.
    pub(crate) const CONTENT: [Self; 4] = [Self::Segment, Self::Page, Self::Manifest, Self::Part];

    pub(crate) fn directory(self) -> &'static str {
        match self {
            Self::Journal => "journal",
            Self::Summary => "summary",
            Self::Floor => "floor",
            Self::Segment => "segment",
            Self::Page => "page",
            Self::Manifest => "manifest",
            Self::Part => "part",
        }
    }

    /// Returns the size limit before compression.
    pub(crate) fn limit(self) -> usize {
        match self {
            Self::Journal | Self::Summary | Self::Manifest => limits::METADATA_BYTES,
            Self::Floor => limits::SMALL_BYTES,
            Self::Segment => limits::SEGMENT_BYTES,
            Self::Page => limits::PAGE_BYTES,
            Self::Part => limits::PART_BYTES,
        }
    }
}

/// The name of an object.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Name {
    pub(crate) kind: Kind,
    /// The sequence number, or the generation of an object that is named by its content.
    pub(crate) number: u64,
    /// The start of the content hash; empty for a numbered object.
    digits: String,
}

impl Name {
    pub(crate) fn numbered(kind: Kind, number: u64) -> Self {
        Self {
            kind,
            number,
            digits: String::new(),
        }
    }

    pub(crate) fn content(kind: Kind, generation: u64, hash: Hash) -> Self {
        let mut digits = hash.to_string();
        digits.truncate(NAME_DIGITS);
        Self {
            kind,
            number: generation,
            digits,
        }
    }

    /// Parses a path relative to the store's root. Returns `None` for a foreign object.
    pub(crate) fn parse(kind: Kind, path: &str) -> Option<Self> {
        let file = path.strip_prefix(kind.directory())?.strip_prefix('/')?;
        let (number, digits) = file.split_once('-').unwrap_or((file, ""));
        let name = Self {
            kind,
            number: number.parse().ok().filter(|number| *number < 1 << 63)?,
            digits: digits.to_owned(),
        };
        let length = usize::from(Kind::CONTENT.contains(&kind)) * NAME_DIGITS;
        let is_hex = digits
            .bytes()
            .all(|c| matches!(c, b'0'..=b'9' | b'a'..=b'f'));
        (is_hex && digits.len() == length && name.to_string() == path).then_some(name)
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (directory, number) = (self.kind.directory(), self.number);
        match self.digits.as_str() {
            "" => write!(f, "{directory}/{number:020}"),
            digits => write!(f, "{directory}/{number}-{digits}"),
        }
    }
}

/// A reference to a content-addressed object.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ObjectRef {
    pub(crate) generation: u64,
    pub(crate) hash: Hash,
    /// The stored size, after compression.
    pub bytes: u64,
}

impl ObjectRef {
    pub(crate) fn name(&self, kind: Kind) -> Name {
        Name::content(kind, self.generation, self.hash)
    }
}
