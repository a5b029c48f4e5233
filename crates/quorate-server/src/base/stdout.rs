//! Results on stdout, with a write error as a [`Failure`].

use quorate_api::escape;

use crate::base::{
    outcome::{Code, Failure},
    output,
};

/// Prints formatted text or JSON. On a terminal, control characters are escaped. Returns false if
/// nobody reads stdout any more.
pub fn print(text: &str) -> Result<bool, Failure> {
    let printed = match output::is_terminal() {
        true => output::print_on(escape::inert(text).as_bytes()),
        false => output::print_on(text.as_bytes()),
    };
    printed.map_err(|error| unprinted(&error))
}

/// Returns the failure for an error of stdout.
pub fn unprinted(error: &std::io::Error) -> Failure {
    Failure::new(
        Code::Failed,
        format!("cannot write to stdout: {error}"),
        "redirect the output to a writable file or pipe",
    )
}
