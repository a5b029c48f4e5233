//! A transaction and its result.

use serde::{Deserialize, Serialize};

use crate::entry::Scalar;

use super::MetadataBody;

/// The result of a transaction.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct TxnResultBody {
    /// True if `then` ran, and false if `else` ran.
    pub succeeded: bool,
    /// One result per operation that ran.
    pub results: Vec<ResultBody>,
    /// The transaction's position in the log.
    pub cursor: Option<String>,
}

/// The result of one operation. A key or value that is not UTF-8 is in the `_base64` field.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct ResultBody {
    /// `get`, `put` or `delete`.
    pub op: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_base64: Option<String>,
    /// Whether the key existed before the operation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub existed: Option<bool>,
    /// The value that a `get` found, as text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value_base64: Option<String>,
    /// The revisions and the lease that a `get` found.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metadata: Option<MetadataBody>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prefix: Option<String>,
    /// The number of keys with `prefix` that were deleted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deleted: Option<u64>,
}

/// A transaction. Keys and values are text; the fields that end in `_base64` take any bytes.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(
    deny_unknown_fields,
    expecting = "an object with \"if\", \"then\" and \"else\""
)]
pub struct TxnBody {
    /// The conditions, which must all hold.
    #[serde(default, rename = "if", alias = "compare")]
    pub conditions: Vec<ConditionBody>,
    /// The operations to run, in order, if the conditions hold.
    #[serde(default)]
    pub then: Vec<OperationBody>,
    /// The operations to run otherwise.
    #[serde(default, rename = "else")]
    pub otherwise: Vec<OperationBody>,
}

/// A key with one of `value`, `exists` and `modified`, or a `lock` or `election` with a `token`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(
    deny_unknown_fields,
    expecting = "a condition, such as {\"key\":\"k\",\"value\":\"v\"}"
)]
pub struct ConditionBody {
    pub key: Option<String>,
    pub key_base64: Option<String>,
    /// Holds if the key has this value.
    pub value: Option<String>,
    pub value_base64: Option<String>,
    /// Holds if the key exists, or with `false` if it does not.
    pub exists: Option<bool>,
    /// Holds if this is the revision of the key's last write.
    pub modified: Option<String>,
    /// The name of a lock.
    pub lock: Option<String>,
    /// The name of an election.
    pub election: Option<String>,
    /// Holds if the holder has this fencing token.
    #[cfg_attr(feature = "schema", schema(value_type = Option<String>))]
    pub token: Option<Scalar>,
    /// Negates the condition.
    #[serde(default)]
    pub not: bool,
}

/// An operation on one key, or the deletion of a prefix.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(
    deny_unknown_fields,
    expecting = "an operation, such as {\"op\":\"get\",\"key\":\"k\"}"
)]
pub struct OperationBody {
    pub op: Operation,
    pub key: Option<String>,
    pub key_base64: Option<String>,
    /// For `delete`, in place of a key. It must not be empty.
    pub prefix: Option<String>,
    /// For `put`.
    pub value: Option<String>,
    pub value_base64: Option<String>,
    /// For `put`: deletes the key after this time, such as `30s`.
    #[cfg_attr(feature = "schema", schema(value_type = Option<String>))]
    pub ttl: Option<Scalar>,
    /// For `put`: deletes the key when this lease ends.
    pub lease: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(rename_all = "lowercase")]
pub enum Operation {
    Get,
    Put,
    Delete,
}
