//! Formatting an error with its chain of causes.

use std::error::Error;

/// Formats an error and its chain of sources as one line. Skips a source whose text the line
/// already contains.
pub fn with_causes(error: impl Error) -> String {
    let mut line = error.to_string();
    let mut next = error.source();
    while let Some(cause) = next {
        let text = cause.to_string();
        if !line.contains(&text) {
            line = format!("{line}: {text}");
        }
        next = cause.source();
    }
    line
}
