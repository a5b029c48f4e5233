//! [`Subject`], the key under which the group stores what it knows about a piece of work.

use quorate_state::collections::{Key, KeyReader, KeyWriter};

/// A piece of work, or a set of them that run one at a time.
///
/// The stored key is a kind, a name and an id. A key of an unknown kind does not decode, so a scan
/// skips the records of a kind that a later release has added.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Subject {
    /// A call from an outbox. The id is a part of the call's chain.
    QueuedCall {
        name: String,
        id: u64,
    },
    Job {
        queue: String,
        id: u64,
    },
    Schedule {
        name: String,
    },
    Migration {
        name: String,
    },
    /// Held while a queued call runs whose last run may have ended its process.
    AllSuspectedCalls,
    /// The same for jobs.
    AllSuspectedJobs,
}

impl Subject {
    pub(super) fn job(queue: &str, id: u64) -> Self {
        let queue = queue.to_owned();
        Self::Job { queue, id }
    }

    pub(super) fn schedule(name: &str) -> Self {
        let name = name.to_owned();
        Self::Schedule { name }
    }

    pub(super) fn migration(name: &str) -> Self {
        let name = name.to_owned();
        Self::Migration { name }
    }

    /// Returns the kind, the name and the id, as they are stored and logged.
    pub(super) fn fields(&self) -> (&'static str, &str, u64) {
        match self {
            Self::QueuedCall { name, id } => ("call", name, *id),
            Self::Job { queue, id } => ("job", queue, *id),
            Self::Schedule { name } => ("schedule", name, 0),
            Self::Migration { name } => ("migration", name, 0),
            Self::AllSuspectedCalls => ("call", "", 0),
            Self::AllSuspectedJobs => ("job", "", 0),
        }
    }
}

impl Key for Subject {
    fn encode(&self, out: &mut KeyWriter) {
        let (kind, name, id) = self.fields();
        out.put_string(kind.as_bytes());
        out.put_string(name.as_bytes());
        id.encode(out);
    }

    fn decode(from: &mut KeyReader<'_>) -> Option<Self> {
        let (kind, name, id) = <(String, String, u64)>::decode(from)?;
        Some(match (kind.as_str(), name.as_str(), id) {
            ("call", "", 0) => Self::AllSuspectedCalls,
            ("job", "", 0) => Self::AllSuspectedJobs,
            ("call", ..) => Self::QueuedCall { name, id },
            ("job", ..) => Self::Job { queue: name, id },
            ("schedule", _, 0) => Self::Schedule { name },
            ("migration", _, 0) => Self::Migration { name },
            _ => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use quorate_state::collections::{decode_key, encode_key};

    use super::*;

    fn stored(kind: &str, name: &str, id: u64) -> Vec<u8> {
        encode_key(&(kind.to_owned(), name.to_owned(), id))
    }

    #[test]
    fn a_subject_keeps_its_stored_key() {
        let name = "pay".to_owned();
        for (subject, key) in [
            (
                Subject::QueuedCall { name, id: 9 },
                stored("call", "pay", 9),
            ),
            (Subject::job("mail", 0), stored("job", "mail", 0)),
            (Subject::schedule("sweep"), stored("schedule", "sweep", 0)),
            (Subject::migration("up"), stored("migration", "up", 0)),
            (Subject::AllSuspectedCalls, stored("call", "", 0)),
            (Subject::AllSuspectedJobs, stored("job", "", 0)),
        ] {
            assert_eq!(encode_key(&subject), key);
            assert_eq!(decode_key(&key), Some(subject));
        }
        assert_eq!(decode_key::<Subject>(&stored("later", "kind", 1)), None);
    }
}
