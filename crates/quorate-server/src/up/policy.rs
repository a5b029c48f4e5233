//! The parser for `--checkpoint`, which says when a peer writes a checkpoint.
//!
//! ```text
//! 32MiB           so many bytes of entries were applied        also 32MB, 32M, 1.5GiB
//! 100000          so many entries
//! 60s             so much time has passed                      also 5m, 1.5h, 1d
//! 32MiB,60s       whichever comes first
//! manual          only when somebody asks for it
//! never           never: the whole log stays
//! ```

use quorate::CheckpointPolicy;

use crate::base::words::parse;

/// When a peer writes checkpoints. `None` disables them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Policy(pub(super) Option<CheckpointPolicy>);

const EXPECTED: &str = "expected a size (32MiB), an entry count (100000), a duration (60s), \
    several of these separated by commas, manual or never";

/// Parses a value of `--checkpoint`.
pub(super) fn policy(text: &str) -> Result<Policy, String> {
    match text.trim().to_ascii_lowercase().as_str() {
        "never" => return Ok(Policy(None)),
        "manual" => return Ok(Policy(Some(CheckpointPolicy::default()))),
        _ => {}
    }
    let mut policy = CheckpointPolicy::default();
    for part in text.split(',').map(str::trim) {
        // The order matters: `5` and `5m` are sizes too, but here they mean entries and minutes.
        let (is_zero, known) = if part.bytes().all(|byte| byte.is_ascii_digit()) {
            let entries = part.parse().map_err(|_| EXPECTED)?;
            (entries == 0, policy.entries.replace(entries).is_some())
        } else if let Ok(interval) = parse::duration(part) {
            let known = policy.interval.replace(interval).is_some();
            (interval.is_zero(), known)
        } else if part.ends_with(char::is_alphabetic) {
            let bytes = parse::size(part).map_err(|_| EXPECTED)?;
            (bytes == 0, policy.bytes.replace(bytes).is_some())
        } else {
            return Err(EXPECTED.to_owned());
        };
        if is_zero {
            return Err(format!("{part:?} is zero: {EXPECTED}"));
        }
        if known {
            return Err(format!("{part:?} repeats a kind of threshold: {EXPECTED}"));
        }
    }
    Ok(Policy(Some(policy)))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_policy_is_read_as_people_say_it() {
        let of = |entries, bytes, seconds: Option<u64>| {
            Ok(Policy(Some(CheckpointPolicy {
                entries,
                bytes,
                interval: seconds.map(Duration::from_secs),
                only_restored: false,
            })))
        };
        assert_eq!(policy("32MiB"), of(None, Some(32 << 20), None));
        assert_eq!(policy("100000"), of(Some(100_000), None, None));
        assert_eq!(policy("60s"), of(None, None, Some(60)));
        assert_eq!(policy("2min,5,1GiB"), of(Some(5), Some(1 << 30), Some(120)));
        assert_eq!(policy("32M"), of(None, Some(32_000_000), None));
        assert_eq!(policy("1.5GiB"), of(None, Some(3 << 29), None));
        assert_eq!(policy("5m"), of(None, None, Some(300)));
        assert_eq!(policy("32 MiB, 1d"), of(None, Some(32 << 20), Some(86_400)));
        assert_eq!(policy(" Never"), Ok(Policy(None)));
        assert_eq!(policy("manual"), of(None, None, None));
        assert_eq!(policy("never"), Ok(Policy(None)));
    }

    #[test]
    fn anything_else_is_refused() {
        for text in [
            "",
            "0",
            "0s",
            "-1",
            "+1",
            "0MB",
            "100,000",
            "MiB",
            "1.5",
            "1,",
            "1,2",
            "never,5",
            "manual,5s",
            "99999999999999999999",
            "99999999999999999GiB",
            "often",
        ] {
            assert!(policy(text).is_err(), "{text}");
        }
    }
}
