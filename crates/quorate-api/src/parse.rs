//! Parsers for the durations in requests and on the command line.
//!
//! Every parser ignores white space around the value. An error says what was expected and does not
//! repeat the value.

use std::time::Duration;

use crate::limits::MAX_TTL;

/// Parses a duration with a unit: `500ms`, `60s`, `5m`, `1.5h`, `1h 30min`, `2 days`.
pub fn duration(text: &str) -> Result<Duration, String> {
    const EXPECTED: &str = "expected a duration with a unit, such as 500ms, 60s, 5m, 1.5h or 1d";
    // humantime reads `5M` as five months and `1 5s` as 15 s, and neither is what the user meant.
    let mut units = text.split(|c: char| !c.is_alphabetic());
    if units.any(|unit| unit == "M") {
        return Err("the unit M is ambiguous: write m for minutes".to_owned());
    }
    let words: Vec<&str> = text.split_whitespace().collect();
    let is_digit = |c: char| c.is_ascii_digit();
    let splits_a_number =
        |pair: &[&str]| pair[0].ends_with(is_digit) && pair[1].starts_with(is_digit);
    if words.windows(2).any(splits_a_number) {
        return Err(EXPECTED.to_owned());
    }
    humantime::parse_duration(&text.trim().to_ascii_lowercase()).map_err(|error| match error {
        humantime::DurationError::NumberOverflow => {
            "the duration is too long, or its fraction too fine: use whole units".to_owned()
        }
        _ => EXPECTED.to_owned(),
    })
}

/// Parses a [`duration`] for a flag whose name gives the unit of a bare number.
///
/// `unit` is a suffix that [`duration`] accepts, such as `ms` for `--timeout-ms`.
pub fn duration_in(text: &str, unit: &str) -> Result<Duration, String> {
    let text = text.trim();
    let number = text.strip_prefix('+').unwrap_or(text);
    if number.chars().all(|c| c.is_ascii_digit() || c == '.') {
        duration(&format!("{number}{unit}"))
    } else {
        duration(text)
    }
}

/// Parses a [`duration`] for which a bare number means seconds.
pub fn seconds(text: &str) -> Result<Duration, String> {
    duration_in(text, "s")
}

/// Parses a time to live, rounded up to milliseconds. A bare number means seconds.
pub fn ttl(text: &str) -> Result<Duration, String> {
    match seconds(text)? {
        Duration::ZERO => Err("a TTL cannot be zero: use a time such as 30s".to_owned()),
        ttl if ttl > MAX_TTL => Err(format!(
            "a TTL can be at most {} days",
            MAX_TTL.as_secs() / 86_400
        )),
        ttl => Ok(Duration::from_millis(
            ttl.as_nanos().div_ceil(1_000_000) as u64
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_take_the_usual_units() {
        for (text, millis) in [
            ("500ms", 500),
            ("60s", 60_000),
            (" 60 S\r\n", 60_000),
            ("5m", 300_000),
            ("5MIN", 300_000),
            ("1.5h", 5_400_000),
            ("1h30m", 5_400_000),
            ("1 hour 30 minutes", 5_400_000),
            ("1d", 86_400_000),
        ] {
            assert_eq!(duration(text), Ok(Duration::from_millis(millis)), "{text}");
        }
        for text in [
            "",
            "5",
            "s",
            "-1s",
            "5M",
            "1 5s",
            "1,5s",
            "99999999999999999999s",
        ] {
            assert!(duration(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_bare_number_has_the_unit_of_its_flag() {
        for (text, unit, millis) in [
            ("5000", "ms", 5_000),
            ("+5", "s", 5_000),
            ("0.5", "h", 1_800_000),
            ("5s", "ms", 5_000),
        ] {
            assert_eq!(duration_in(text, unit), Ok(Duration::from_millis(millis)));
        }
        for text in ["", ".", "-1", "1e3"] {
            assert!(duration_in(text, "s").is_err(), "{text}");
        }
    }
}
