//! Reads and writes of keys.

use serde::{Deserialize, Deserializer, Serialize};

use super::MetadataBody;

/// The response to a write of one key.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct Written {
    /// The write's position in the log.
    pub cursor: Option<String>,
    /// Whether the key had a value before.
    pub existed: bool,
}

/// The response to the deletion of a prefix.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct DeletedBody {
    /// The write's position in the log.
    pub cursor: Option<String>,
    /// The number of keys that were deleted.
    pub deleted: u64,
}

/// Both fields are required, so that a forgotten `value` does not delete the key.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct CasBody {
    /// The expected value in base64, or null if the key must not exist.
    #[serde(deserialize_with = "present")]
    #[cfg_attr(feature = "schema", schema(required))]
    pub expect: Option<String>,
    /// The new value in base64, or null to delete the key.
    #[serde(deserialize_with = "present")]
    #[cfg_attr(feature = "schema", schema(required))]
    pub value: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct Exchanged {
    pub swapped: bool,
    /// The value after the request, in base64.
    pub current: Option<String>,
}

/// Deserializes a field that may be `null` but must be present.
fn present<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<String>, D::Error> {
    Option::deserialize(deserializer)
}

/// A page of keys. It also ends at 1 MiB of JSON, so only `next` tells whether more keys follow.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct PageBody {
    pub items: Vec<ItemBody>,
    /// The `start` of the following page, or null after the last. Absent if it is not UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schema(value_type = Option<String>))]
    pub next: Option<Option<String>>,
    /// Any other `start` of the following page, in base64.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_base64: Option<String>,
    /// The `snapshot` of the following page, if there is one and the peer retains this state.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub snapshot: Option<String>,
    /// The position in the log at which the page was read.
    pub cursor: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct ItemBody {
    /// The key, if it is UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// Any other key, in base64.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_base64: Option<String>,
    /// The value in base64, unless `keys_only` is set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    /// Present if the parameter `metadata` is set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metadata: Option<MetadataBody>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct ClientBody {
    /// The id to use in `Quorate-Request`.
    pub client: String,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct RegistrationBody {
    /// Whether the client acknowledges its responses. The group then keeps them until it has.
    #[serde(default)]
    pub acknowledges: bool,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct AcknowledgementBody {
    /// The highest sequence number that the client has used.
    pub last: u64,
    /// The sequence numbers up to `last` that the client may still retry.
    pub open: Vec<u64>,
}
