//! One peer of the booking service.

#![forbid(unsafe_code)]

mod rules;

use std::process::ExitCode;

use quorate_server::App;

fn app() -> App {
    App::new("booking").on_open(rules::offer)
}

pub(crate) fn main() -> ExitCode {
    app().run()
}

#[cfg(test)]
mod simulation;
