//! The names of visitors and rooms.

use quorate::{TransactError, procedure::Call};
use quorate_server::sign_in;

use super::limits::require;

pub(super) const MODERATOR: &str = "moderator";

/// Returns the visitor's name. Only the administrator has neither a user nor a token's name.
pub(super) fn of_caller(call: &Call) -> String {
    let name = sign_in::user(call).or(call.caller());
    name.unwrap_or(MODERATOR).to_owned()
}

pub(super) fn check(name: &str) -> Result<(), TransactError> {
    let is_allowed = |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-');
    require(
        (2..=20).contains(&name.len()) && name.bytes().all(is_allowed) && !name.starts_with('-'),
        "a name has 2 to 20 characters from a-z, 0-9 and -, and does not start with -",
    )
}

/// Returns true if a visitor with this name could pass for the chat's operator.
pub(super) fn is_reserved(name: &str) -> bool {
    let titles = ["admin", "administrator", "mod", "root", "staff", "system"].map(skeleton);
    let unnumbered = name.trim_end_matches(char::is_numeric);
    let mut words = name.split('-').chain([name, unnumbered]).map(skeleton);
    words.any(|word| titles.contains(&word) || word.contains(&skeleton(MODERATOR)))
}

/// Returns the same text for names that look alike, such as `owl`, `0w1` and `o-vvl`.
pub(super) fn skeleton(name: &str) -> String {
    name.replace('-', "")
        .replace('0', "o")
        .replace(['1', 'i'], "l")
        .replace('5', "s")
        .replace('d', "cl")
        .replace('m', "rn")
        .replace('w', "vv")
}
