//! Points in time as people type them.

use chrono::{
    DateTime, Days, FixedOffset, Local, NaiveDate, NaiveDateTime, NaiveTime, TimeDelta, TimeZone,
    Utc, offset::LocalResult,
};

use crate::base::words::parse::duration;

const EXPECTED: &str = "expected a time such as \"2027-01-05 14:00\", 2027-01-05T14:00:00Z, \
    \"14:00 +02:00\", \"yesterday 23:30\" or \"10m ago\"";

/// A time, in the zone that was given or assumed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Typed {
    pub(super) time: DateTime<FixedOffset>,
    /// Whether the text had no zone, so that the local zone was assumed.
    pub(super) is_local: bool,
}

/// Parses a time. A time without a zone is local.
pub(super) fn parse(text: &str) -> Result<Typed, String> {
    parse_at(text, &Local::now())
}

fn parse_at<Zone: TimeZone>(text: &str, now: &DateTime<Zone>) -> Result<Typed, String> {
    let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
    let text = text.to_lowercase();
    if let Some(span) = text.strip_suffix("ago") {
        let span = TimeDelta::from_std(duration(span.trim())?).ok();
        let time = span.and_then(|span| now.fixed_offset().checked_sub_signed(span));
        let (time, is_local) = (time.ok_or("that is too long ago")?, false);
        return Ok(Typed { time, is_local });
    }
    if let Some(seconds) = text.strip_prefix('@') {
        let time = DateTime::parse_from_str(seconds, "%s%.f").map_err(|_| EXPECTED)?;
        let is_local = false;
        return Ok(Typed { time, is_local });
    }
    let (text, zone) = split_zone(&text);
    let today = match zone {
        Some(zone) => now.with_timezone(&zone).date_naive(),
        None => now.date_naive(),
    };
    let naive = date_and_time(text.trim(), today).ok_or(EXPECTED)?;
    let time = match zone {
        Some(zone) => zone.from_local_datetime(&naive),
        None => (now.timezone().from_local_datetime(&naive)).map(|time| time.fixed_offset()),
    };
    match time {
        LocalResult::Single(time) => Ok(Typed {
            time,
            is_local: zone.is_none(),
        }),
        LocalResult::Ambiguous(one, other) => Err(format!(
            "the local clock shows {naive} twice: add {} or {}",
            one.offset(),
            other.offset()
        )),
        LocalResult::None => Err(format!("the local clock skips {naive}: add a UTC offset")),
    }
}

/// Splits off `z`, `utc`, `gmt`, `+02`, `+0200`, `+02:00` or `utc+2`.
fn split_zone(text: &str) -> (&str, Option<FixedOffset>) {
    let without_name = |text| {
        ["utc", "gmt", "z"]
            .iter()
            .find_map(|it| str::strip_suffix(text, it))
    };
    if let Some(rest) = without_name(text) {
        return (rest, Some(*Utc::now().fixed_offset().offset()));
    }
    // The date has hyphens too, so the sign must come after the time's colon.
    let sign = text
        .rfind(['+', '-'])
        .filter(|at| text[..*at].contains(':'));
    let Some((rest, offset)) = sign.map(|at| text.split_at(at)) else {
        return (text, None);
    };
    let (sign, digits) = offset.split_at(1);
    let offset = match digits.len() {
        1 | 2 => format!("{sign}{digits:0>2}:00").parse(),
        _ => offset.parse(),
    };
    match offset {
        Ok(zone) => (without_name(rest).unwrap_or(rest), Some(zone)),
        Err(_) => (text, None),
    }
}

fn date_and_time(text: &str, today: NaiveDate) -> Option<NaiveDateTime> {
    let (date, rest) = if let Some(rest) = text.strip_prefix("today") {
        (today, rest)
    } else if let Some(rest) = text.strip_prefix("yesterday") {
        (today.checked_sub_days(Days::new(1))?, rest)
    } else {
        let formats = ["%Y-%m-%d", "%Y/%m/%d"].iter();
        let mut dates = formats.filter_map(|it| NaiveDate::parse_and_remainder(text, it).ok());
        dates.next().unwrap_or((today, text))
    };
    if rest.is_empty() && !text.is_empty() {
        return Some(date.and_time(NaiveTime::MIN));
    }
    let rest = rest.trim_start_matches([' ', 't']).replace(',', ".");
    let formats = ["%H:%M:%S%.f", "%H:%M", "%I:%M:%S %p", "%I:%M %p"].iter();
    let mut times = formats.filter_map(|it| NaiveTime::parse_from_str(&rest, it).ok());
    Some(date.and_time(times.next()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn now() -> DateTime<FixedOffset> {
        DateTime::parse_from_rfc3339("2027-01-05T15:00:00+01:00").unwrap()
    }

    #[test]
    fn times_are_accepted_as_people_type_them() {
        for (text, expected, is_local) in [
            ("2027-01-05 14:00", "2027-01-05T14:00:00+01:00", true),
            (" 2027/1/5  14:00:30 ", "2027-01-05T14:00:30+01:00", true),
            (
                "2027-01-05T14:00:00.25",
                "2027-01-05T14:00:00.25+01:00",
                true,
            ),
            ("2027-01-05 2:00 PM", "2027-01-05T14:00:00+01:00", true),
            ("2027-01-05", "2027-01-05T00:00:00+01:00", true),
            ("14:00", "2027-01-05T14:00:00+01:00", true),
            ("Yesterday 23:30", "2027-01-04T23:30:00+01:00", true),
            ("2027-01-05T14:00:00Z", "2027-01-05T14:00:00Z", false),
            ("2027-01-05 14:00 UTC", "2027-01-05T14:00:00Z", false),
            ("2027-01-05T14:00:00-05:00", "2027-01-05T19:00:00Z", false),
            (
                "2027-01-05 14:00:00,5 +0530",
                "2027-01-05T08:30:00.5Z",
                false,
            ),
            ("2027-01-05 14:00 UTC+2", "2027-01-05T12:00:00Z", false),
            ("10m ago", "2027-01-05T13:50:00Z", false),
            ("2 hours ago", "2027-01-05T12:00:00Z", false),
            ("@1799157600", "2027-01-05T14:00:00Z", false),
        ] {
            let time = DateTime::parse_from_rfc3339(expected).unwrap();
            assert_eq!(
                parse_at(text, &now()),
                Ok(Typed { time, is_local }),
                "{text}"
            );
        }
    }

    #[test]
    fn an_unclear_time_is_refused() {
        for text in [
            "",
            "z",
            "ago",
            "1400",
            "2027-02-30 10:00",
            "05/01/2027 10:00",
            "2027-01-05 25:00",
            "2027-01-05 14:00 CET",
            "14:00 +99:00",
            "14:00+\u{e9}",
            "999999999 years ago",
        ] {
            assert!(parse_at(text, &now()).is_err(), "{text}");
        }
    }
}
