//! Collections, their items and the results of operations on them.
//!
//! Keys and values stay JSON text, so that no number is rounded on its way through a program.

use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;

/// One page of the group's collections, ordered by name.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct CollectionsBody {
    pub collections: Vec<CollectionBody>,
    /// The `start` of the following page, or null after the last.
    pub next: Option<String>,
    /// The position in the log at which the page was read.
    pub cursor: Option<String>,
}

/// A collection.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct CollectionBody {
    pub name: String,
    /// `map`, `set`, `list`, `cell`, `once`, `counter`, `priority_queue` or `queue`.
    pub kind: String,
    /// The number of items. A cell or a counter has one item once it is set.
    pub size: u64,
    /// `json`; `typed` if this peer's program exposes its types; `text` for the map `kv`; or
    /// `bytes`, which is read-only.
    pub format: String,
}

/// An item of a collection, or a change of one. It has only the fields that apply.
///
/// A key, a priority or a value that is not JSON is in the field that ends in `_base64`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct CollectionItem {
    /// The type of a change.
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    pub change: Option<String>,
    /// The index in a list.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub index: Option<u64>,
    /// The id of a job.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<u64>,
    /// The key, or the first key of a removed range.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "present")]
    #[cfg_attr(feature = "schema", schema(value_type = Value, required = false))]
    pub key: Option<Box<RawValue>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_base64: Option<String>,
    /// The first key after a removed range that has an upper bound.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "present")]
    #[cfg_attr(feature = "schema", schema(value_type = Value, required = false))]
    pub end: Option<Box<RawValue>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub end_base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "present")]
    #[cfg_attr(feature = "schema", schema(value_type = Value, required = false))]
    pub priority: Option<Box<RawValue>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub priority_base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "present")]
    #[cfg_attr(feature = "schema", schema(value_type = Value, required = false))]
    pub value: Option<Box<RawValue>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value_base64: Option<String>,
    /// The revision of a map key's last write.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub modified: Option<String>,
    /// The lease to which a map's key is attached, or that has claimed a job.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease: Option<String>,
    /// In a page, what remains of a key's TTL or of a job's delay.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remaining_ms: Option<u64>,
    /// How often a job has been claimed, including a current claim.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deliveries: Option<u32>,
    /// Present if a key was removed because its TTL or its lease ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expired: Option<bool>,
    /// The new size of a truncated list, or the number of keys in a removed range.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub size: Option<u64>,
}

/// Keeps a `null` apart from a missing field.
fn present<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Box<RawValue>>, D::Error> {
    Deserialize::deserialize(from).map(Some)
}

/// One page of a collection's items.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct CollectionPage {
    pub items: Vec<CollectionItem>,
    /// The opaque `start` of the following page, or null after the last.
    pub next: Option<String>,
    /// The `snapshot` of the following page, if there is one and the peer retains this state.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub snapshot: Option<String>,
}

/// The result of a compare-and-exchange.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct CollectionExchange {
    /// Whether the expected value was found.
    pub swapped: bool,
    /// The item after the operation, or null if there is none.
    pub current: Option<CollectionItem>,
}

/// The response to one operation.
#[derive(Debug, Serialize, Deserialize)]
pub struct OperationResult<T> {
    pub result: T,
    pub cursor: Option<String>,
    /// Identifies the JSON of the exposed types, in a read. See [`STORED_REPRESENTATION`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub representation: Option<String>,
}

/// The representation of a collection that the peer does not expose. A read omits it.
pub const STORED_REPRESENTATION: &str = "stored";

/// The response to a transaction across collections.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct TransactionResult {
    /// Whether all conditions held.
    pub succeeded: bool,
    /// The result of each operation of the branch that ran.
    #[cfg_attr(feature = "schema", schema(value_type = Vec<Value>))]
    pub results: Vec<Box<RawValue>>,
    /// The write's position in the log.
    pub cursor: Option<String>,
}
