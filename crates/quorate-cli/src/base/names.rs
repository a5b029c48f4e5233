//! Names of networks and groups as users give them.

use crate::base::limits::NAME;

/// The default network.
pub(crate) const NETWORK: &str = "default";

/// The default group.
pub(crate) const GROUP: &str = "kv";

/// Returns the command that starts a peer of this group.
pub(crate) fn up(network: &str, group: &str) -> String {
    let mut command = "quorate up".to_owned();
    if network != NETWORK {
        command += &format!(" --network {network}");
    }
    if group != GROUP {
        command += &format!(" --group {group}");
    }
    command
}

/// Parses a name. Names appear in paths and rendezvous records, so few characters are allowed.
pub(crate) fn name(text: &str) -> Result<String, String> {
    let plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    if text.is_empty() || text.len() > NAME || text.starts_with('.') || !text.chars().all(plain) {
        return Err(format!(
            "expected 1 to {NAME} of the characters a-z A-Z 0-9 - _ . and no leading dot"
        ));
    }
    Ok(text.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_cannot_lead_out_of_its_directory() {
        for good in ["default", "kv", "A-1_b.c"] {
            assert_eq!(name(good), Ok(good.to_owned()));
        }
        for bad in ["", ".", "..", "a/b", "a b", "\u{e9}", &"x".repeat(NAME + 1)] {
            assert!(name(bad).is_err(), "{bad}");
        }
    }
}
