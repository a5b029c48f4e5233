//! The batches of a device's outbox, and their receipts.

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

/// The next writes of a device. A batch without writes checks the device's position.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct OutboxBody {
    /// The device's random id: 32 hexadecimal digits. Keep it private.
    pub device: String,
    /// The `history` of the first response. It may be null only in a batch without writes.
    pub history: Option<String>,
    /// The number of writes whose receipts the device has stored durably.
    pub acknowledged: u64,
    /// The chain of the last of those writes, or 32 zeros.
    pub chain: String,
    /// The writes that follow, in order: at most 512.
    #[serde(default)]
    pub writes: Vec<OutboxWrite>,
}

/// A queued write.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct OutboxWrite {
    /// 32 hexadecimal digits that are unique to this write, and the same in every attempt.
    pub chain: String,
    /// The body of a transaction across collections, or null for a call or a withdrawn write.
    #[cfg_attr(feature = "schema", schema(value_type = Option<Object>, required))]
    pub transaction: Box<RawValue>,
    /// The call of a procedure, in place of a transaction.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub call: Option<QueuedCall>,
}

/// A call, which runs when it arrives. Its receipt has one result.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct QueuedCall {
    /// The procedure's name.
    pub procedure: String,
    /// The arguments. The default is null.
    #[serde(default)]
    #[cfg_attr(feature = "schema", schema(value_type = Value))]
    pub arguments: Box<RawValue>,
}

/// The response to a batch.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct OutboxResult {
    /// The id of the group's history.
    pub history: String,
    /// The receipts of the first writes. Send the other writes again.
    pub receipts: Vec<OutboxReceipt>,
}

/// The final result of a queued write.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct OutboxReceipt {
    /// `applied` or `refused`.
    pub state: String,
    /// The position in the log that decided the write.
    pub cursor: String,
    /// The cause of a refusal.
    pub reason: Option<String>,
    /// The result of each operation of the branch that ran. It is null if no branch ran, if the
    /// results exceed 16 KiB, or if this request could not have run the write.
    #[cfg_attr(feature = "schema", schema(value_type = Option<Vec<Value>>))]
    pub results: Option<Vec<Box<RawValue>>>,
}

/// The group's record of a device.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct DeviceBody {
    /// A hash of the device's private id.
    pub device: String,
    /// The number of its decided writes.
    pub writes: u64,
    /// The number of the receipts that it has not acknowledged.
    pub receipts: u64,
    /// The log index of its last write. It is null if that was in an earlier history, or before
    /// machine version 4.
    pub last_write: Option<u64>,
}

/// A page of devices, with the sums over all pages.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct DevicesBody {
    /// The devices of this page.
    pub devices: Vec<DeviceBody>,
    /// The number of devices that are not retired.
    pub active: u64,
    /// The number of retired devices.
    pub retired: u64,
    /// The bytes that all devices take of the quota.
    pub bytes: u64,
    /// The `start` of the following page, or null after the last.
    pub next: Option<String>,
    /// The position in the log at which the page was read.
    pub cursor: Option<String>,
}

/// The result of a retirement.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct RetiredBody {
    /// The number of devices that this request has retired.
    pub retired: u64,
    /// The `start` of the following request, or null after the last.
    pub next: Option<String>,
    /// The position in the log.
    pub cursor: Option<String>,
}
