//! Text for users: ids, sizes, counts and descriptions of a peer's status.

pub mod parse;

use chrono::{DateTime, Local};
use quorate::data_dir::Damage;

pub use quorate_api::text::{count, id, size};
pub use quorate_http::unstable::words::{UNDISCOVERED, durability};

/// What a ticket is worth once admission is closed.
pub const NO_TICKETS: &str = "the ticket admits nobody; new peers need `quorate invite`";

/// Formats an RFC 3339 time in the local time zone. Returns other text unchanged.
pub fn time(time: &str) -> String {
    match DateTime::parse_from_rfc3339(time) {
        Ok(time) => time.with_timezone(&Local).format("%F %T").to_string(),
        Err(_) => time.to_owned(),
    }
}

/// Describes the location of damage, and the group that it affects.
pub fn damage(damage: &Damage) -> String {
    let place = damage.at.map(|at| {
        let (segment, offset) = (at.segment, at.offset);
        format!("segment {segment} at byte {offset}")
    });
    let whose = match (damage.group, damage.index) {
        (Some(group), Some(index)) => Some(format!("group {group} from index {}", index.0)),
        (Some(group), None) => Some(format!("group {group}")),
        _ => None,
    };
    match (place, whose) {
        (Some(place), Some(whose)) => format!("{place}: {whose}"),
        (Some(one), None) | (None, Some(one)) => one,
        (None, None) => "an unidentified part of the log".to_owned(),
    }
}
