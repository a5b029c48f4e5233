//! Events of the server that its operator should see.

use std::{fmt, path::PathBuf};

/// An event of the server.
#[derive(Debug)]
#[allow(clippy::exhaustive_enums, reason = "unstable")]
pub enum Notice {
    /// Connections are being refused. Repeated at most once a minute.
    Refusing {
        /// The number of open connections.
        limit: usize,
    },
    /// The server has loaded a renewed certificate from this file.
    Renewed(PathBuf),
}

/// Receives the notices of a server.
pub type Notify = fn(&Notice);

impl fmt::Display for Notice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Refusing { limit } => write!(
                f,
                "refusing HTTP connections: {limit} are open, which is the limit"
            ),
            Self::Renewed(path) => {
                write!(f, "loaded a renewed certificate from {}", path.display())
            }
        }
    }
}

/// Reports a notice through `tracing`.
pub fn trace(notice: &Notice) {
    match notice {
        Notice::Renewed(_) => tracing::info!(target: "quorate::http", "{notice}"),
        Notice::Refusing { .. } => tracing::warn!(target: "quorate::http", "{notice}"),
    }
}
