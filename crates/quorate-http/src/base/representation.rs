//! [`Representation`], a tag for the JSON that a collection's types give its stored bytes.
//!
//! A client that keeps rows and resumes by cursor must load them again when the tag changes. The
//! tag needs no declaration: [`probe`] derives it from the types' `Deserialize` and `Serialize`.
//! It is equal on all peers that have the same types, whatever else differs in their programs.
//!
//! If the probe cannot see all of a type, the tag also covers the executable. Each new build then
//! costs a reload, which is better than stale rows.
//!
//! Rejected alternatives: the program's version, which most programs do not declare, and which
//! changes more often than the types do; and `serde-reflection`, which does not see defaults.

mod probe;
#[cfg(test)]
mod tests;

use std::{
    any::type_name, fmt, fs::File, io::Read as _, panic::catch_unwind, sync::LazyLock,
    time::SystemTime,
};

use axum::http::{HeaderName, HeaderValue};
use blake3::{Hash, Hasher};
use quorate_api::wire::STORED_REPRESENTATION;
use quorate_env::unstable::is_simulated;
use serde::{Serialize, de::DeserializeOwned};

use crate::base::limits::EXECUTABLE_BYTES;

/// The header of a watch that has the representation of each part.
pub(crate) const HEADER: HeaderName = HeaderName::from_static("quorate-representation");

/// Identifies the JSON of a collection's keys, priorities and values.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Representation {
    /// The program does not expose the collection, so the JSON depends only on the stored data.
    Stored,
    Typed(u64),
}

impl Representation {
    /// Combines the [`digest`]s of a collection's types.
    pub(crate) fn of(digests: [Option<Hash>; 3]) -> Self {
        let mut hasher = Hasher::new();
        for digest in digests {
            hasher.update(&digest.map_or([0; 32], Hash::into));
        }
        let mut tag = [0; 8];
        hasher.finalize_xof().fill(&mut tag);
        Self::Typed(u64::from_be_bytes(tag))
    }

    /// Returns the value of the JSON field `representation`, which only exposed collections have.
    pub(crate) fn field(self) -> Option<String> {
        (self != Self::Stored).then(|| self.to_string())
    }

    /// Returns the value of [`HEADER`].
    pub(crate) fn header(parts: impl Iterator<Item = Self>) -> HeaderValue {
        let text = Vec::from_iter(parts.map(|part| part.to_string())).join(", ");
        HeaderValue::try_from(text).expect("the tags are ASCII")
    }
}

impl fmt::Display for Representation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Stored => f.write_str(STORED_REPRESENTATION),
            Self::Typed(tag) => write!(f, "{tag:016x}"),
        }
    }
}

/// Returns a digest that changes when the JSON of `T` does.
pub(crate) fn digest<T: Serialize + DeserializeOwned>() -> Hash {
    digest_in::<T>(|| {
        static EXECUTABLE: LazyLock<Hash> = LazyLock::new(executable);
        // A simulation must not depend on the build, and has all versions in one executable.
        (!is_simulated()).then(|| *EXECUTABLE)
    })
}

fn digest_in<T: Serialize + DeserializeOwned>(executable: impl FnOnce() -> Option<Hash>) -> Hash {
    let mut hasher = Hasher::new();
    let mut is_complete = false;
    // A type's own code may panic on a sample that it would never meet otherwise.
    if let Ok([first, second]) = catch_unwind(|| [probe::run::<T>(), probe::run::<T>()]) {
        hasher.update(first.names.as_bytes());
        // A random default would otherwise give each peer another tag.
        if first.samples == second.samples {
            hasher.update(first.samples.as_bytes());
            is_complete = first.is_complete;
        }
    }
    if !is_complete {
        hasher.update(type_name::<T>().as_bytes());
        if let Some(executable) = executable() {
            hasher.update(executable.as_bytes());
        }
    }
    hasher.finalize()
}

/// Identifies the running program by its content, so that its copies on all hosts are equal.
fn executable() -> Hash {
    let mut hasher = Hasher::new();
    let read = std::env::current_exe()
        .and_then(File::open)
        .and_then(|file| {
            hasher.update(&file.metadata()?.len().to_be_bytes());
            hasher.update_reader(file.take(EXECUTABLE_BYTES)).map(drop)
        });
    if let Err(error) = read {
        tracing::warn!(
            %error,
            "cannot read the executable: clients reload some collections after each restart"
        );
        hasher.update(format!("{:?}", SystemTime::now()).as_bytes());
    }
    hasher.finalize()
}
