//! The body of every error response.

use serde::{Deserialize, Serialize};

/// The body of an error.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct ErrorBody {
    /// The kind, as one word for programs.
    pub error: String,
    /// What happened.
    pub message: String,
    /// What to do about it.
    pub hint: String,
}
