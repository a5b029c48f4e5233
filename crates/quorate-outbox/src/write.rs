//! Queued writes and the state of their queue.

use std::fmt;

use bytes::Bytes;

/// A write in an outbox.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct QueuedWrite {
    /// The write's id. Ids grow in the order of the pushes, and an outbox never reuses one.
    pub id: u64,
    /// The application's text, with which it can show a refusal to its user.
    pub label: String,
    /// What has happened to the write.
    pub state: WriteState,
    /// Whether the application has given the write up. Its state tells if that was in time.
    pub is_withdrawn: bool,
}

/// What has happened to a queued write.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum WriteState {
    /// The write is on the local disk, and its outcome is not known yet.
    Pending,
    /// The write took effect, exactly once.
    #[non_exhaustive]
    Applied {
        /// The position in the log that decided the write.
        cursor: String,
    },
    /// The write was refused for good, or was a conditional write that found another value. If a
    /// condition of a transaction failed, the other branch ran, exactly once.
    #[non_exhaustive]
    Refused {
        /// The cause, for people.
        reason: String,
        /// The position in the log that decided the write.
        cursor: String,
    },
}

/// The state of an outbox.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct OutboxStatus {
    /// The number of writes without an outcome.
    pub pending: usize,
    /// Why the outbox sends nothing until it is restarted.
    pub stopped: Option<Stop>,
    /// Why the last attempt to send failed, such as no quorum, a revoked token or a quota. The
    /// outbox keeps its writes and tries again.
    pub problem: Option<String>,
}

/// Why an outbox cannot tell any more which of its pending writes the group has applied.
#[derive(Clone, Copy, PartialEq, Eq, Debug, serde::Serialize, serde::Deserialize)]
#[non_exhaustive]
pub enum Stop {
    /// The group's record contradicts this outbox, whose directory was copied or restored. Or an
    /// operator has retired the device.
    Diverged,
    /// The group was recovered or restored, or is another group.
    OtherHistory,
}

impl fmt::Display for Stop {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Diverged => {
                "this device was retired, or its files were copied and the other copy has written"
            }
            Self::OtherHistory => "the group has another history than at the first contact",
        })
    }
}

/// A place in a device's sequence of writes. The default is the place before the first write.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, serde::Serialize, serde::Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "unstable")]
pub struct Position {
    /// The number of the write, counted from 1.
    pub sequence: u64,
    /// The write's chain.
    pub chain: [u8; 16],
}

/// The final result of a write.
#[derive(Clone, PartialEq, Eq, Debug, serde::Serialize, serde::Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "unstable")]
pub struct Receipt {
    /// The position in the log that decided the write.
    pub cursor: String,
    /// The reason, if the write was refused.
    pub refusal: Option<String>,
    /// The sender's encoding of the results.
    pub detail: Option<Vec<u8>>,
}

/// A write with everything that the queue stores about it.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Entry {
    /// The write's id.
    pub id: u64,
    /// The write's place under the current device id. Its number is 0 if the write was decided
    /// before a restart of the queue.
    pub position: Position,
    /// The application's text.
    pub label: String,
    /// The sender's encoding of the write.
    pub payload: Bytes,
    /// The result, unless the write is pending.
    pub receipt: Option<Receipt>,
    /// Whether a skip is sent in place of the payload.
    pub is_withdrawn: bool,
}

impl Entry {
    /// Returns the application's view of the write.
    pub fn to_write(&self) -> QueuedWrite {
        let state = self.receipt.as_ref().map(|receipt| {
            let cursor = receipt.cursor.clone();
            match receipt.refusal.clone() {
                Some(reason) => WriteState::Refused { reason, cursor },
                None => WriteState::Applied { cursor },
            }
        });
        QueuedWrite {
            id: self.id,
            label: self.label.clone(),
            state: state.unwrap_or(WriteState::Pending),
            is_withdrawn: self.is_withdrawn,
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.label.len() + self.payload.len()
    }

    pub(crate) fn receipt_bytes(&self) -> usize {
        self.receipt.as_ref().map_or(0, |it| {
            it.refusal.as_ref().map_or(0, String::len) + it.detail.as_ref().map_or(0, Vec::len)
        })
    }
}
