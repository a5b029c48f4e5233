//! The user's web browser.

use crate::base::output;

/// Opens a page in the default browser. A failure is only a warning: the address is printed.
pub(crate) fn open_browser(address: &str) {
    if let Err(error) = open::that_detached(address) {
        output::say(format_args!(
            "warning: cannot start a browser: {error}\nhint: open the address yourself"
        ));
    }
}
