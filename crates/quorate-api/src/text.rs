//! Ids, counts, sizes and JSON lines as text.

use serde::Serialize;

/// Shortens an id to 10 characters, unless `full` is set.
pub fn id(id: &str, full: bool) -> &str {
    if full { id } else { id.get(..10).unwrap_or(id) }
}

/// Formats a count with its noun in the singular or plural, such as `1 key` or `2 entries`.
pub fn count(n: u64, what: &str) -> String {
    match what.strip_suffix('y') {
        _ if n == 1 => format!("1 {what}"),
        Some(stem) if !stem.ends_with(['a', 'e', 'o', 'u']) => format!("{n} {stem}ies"),
        _ => format!("{n} {what}s"),
    }
}

/// Serializes a value as one line of JSON, with a final newline.
pub fn line(value: &impl Serialize) -> String {
    let mut line = serde_json::to_string(value).expect("these types have only string keys");
    line.push('\n');
    line
}

/// Formats a number of bytes with a decimal unit, such as `1.5 MB`.
pub fn size(bytes: u64) -> String {
    match bytes {
        0..1_000 => format!("{bytes} B"),
        1_000..1_000_000 => format!("{:.1} kB", bytes as f64 / 1e3),
        1_000_000..1_000_000_000 => format!("{:.1} MB", bytes as f64 / 1e6),
        _ => format!("{:.2} GB", bytes as f64 / 1e9),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_readable() {
        assert_eq!(size(999), "999 B");
        assert_eq!(size(10_800_000), "10.8 MB");
    }
}
