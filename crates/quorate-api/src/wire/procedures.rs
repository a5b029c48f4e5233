//! The calls of procedures.

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

/// A call.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct CallBody {
    /// The arguments, as the JSON of the procedure's type. The default is null.
    #[serde(default)]
    #[cfg_attr(feature = "schema", schema(value_type = Value))]
    pub arguments: Box<RawValue>,
}

/// The response to a call that was applied.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct CallResult {
    /// The procedure's result.
    #[cfg_attr(feature = "schema", schema(value_type = Value))]
    pub result: Box<RawValue>,
    /// The call's position in the log.
    pub cursor: Option<String>,
}
