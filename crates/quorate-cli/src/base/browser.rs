//! The user's web browser.

use std::io::ErrorKind;

use crate::base::output;

/// Opens a page in the default browser. A failure is only a warning: the address is printed.
pub(crate) fn open_browser(address: &str) {
    if let Err(error) = open::that_detached(address) {
        // The library describes a launcher's failure with `Debug` output.
        let cause = match error.kind() {
            ErrorKind::Other => "the system's launcher failed".to_owned(),
            _ => error.to_string(),
        };
        output::say(format_args!(
            "warning: cannot start a browser: {cause}\nhint: open the address yourself"
        ));
    }
}
