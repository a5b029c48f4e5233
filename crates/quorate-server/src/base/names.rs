//! Names of networks and groups as users give them.

use crate::base::limits::NAME;

/// The default network.
pub const NETWORK: &str = "default";

/// The default group.
pub const GROUP: &str = "kv";

/// The note with the name of a server's network, whose rendezvous directory has only a hash of it.
pub const NETWORK_NOTE: &str = "network-name";

/// The command that runs the built-in server.
pub const UP: &str = "quorate up";

/// Says how to start a peer with `options`, as the object of "start it with".
///
/// Any network but the default one may belong to an application, whose rules `quorate up` lacks.
pub fn start_with(network: &str, options: &str) -> String {
    match network {
        NETWORK => format!("`{}`", format!("{UP} {options}").trim_end()),
        _ => format!("the group's server program and `{options}`"),
    }
}

/// As [`start_with`], with the options that select this group.
pub fn up(network: &str, group: &str) -> String {
    start_with(network, selection(NETWORK, network, group).trim_start())
}

/// Returns the options that select a group, each after a space.
pub fn selection(default_network: &str, network: &str, group: &str) -> String {
    let mut options = String::new();
    if network != default_network {
        options += &format!(" --network {network}");
    }
    if group != GROUP {
        options += &format!(" --group {group}");
    }
    options
}

/// Parses a name. Names appear in paths and rendezvous records, so few characters are allowed.
pub fn name(text: &str) -> Result<String, String> {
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
