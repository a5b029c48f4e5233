//! The escape sequences of a terminal, and the quotes of its shell.

use std::path::is_separator;

/// Turns escape sequences on, which a Windows console needs. Returns false if that fails.
pub fn enable_escapes() -> bool {
    #[cfg(windows)]
    return anstyle_query::windows::enable_ansi_colors() == Some(true);
    #[cfg(unix)]
    true
}

/// Returns true if a terminal can redraw a line. A Windows console sets no `TERM`.
pub(crate) fn can_redraw() -> bool {
    std::env::var_os("TERM").map_or(cfg!(windows), |term| term != "dumb") && enable_escapes()
}

/// Quotes a path for the system's shell, if it needs quotes.
pub fn quoted(path: &str) -> String {
    let is_plain = |c: char| c.is_alphanumeric() || is_separator(c) || "._-+:,@".contains(c);
    match path.chars().all(is_plain) {
        true => path.to_owned(),
        // A path has no double quote there, and a last backslash would escape the closing one.
        false if cfg!(windows) => format!("\"{}\"", path.trim_end_matches('\\')),
        false => format!("'{}'", path.replace('\'', r"'\''")),
    }
}
