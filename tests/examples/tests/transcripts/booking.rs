//! Runs the program, and compares its screen with the README.

use quorate_tests::{
    terminal::{Terminal, meeting_place},
    transcript::transcripts,
};

#[test]
fn the_service_starts_and_ends() {
    let shown = transcripts(include_str!("../../../../examples/booking/README.md"));
    let place = meeting_place();
    let directory = place.path().join("one");
    let mut program = Terminal::start(
        &crate::program("booking"),
        &[directory.to_str().unwrap()],
        place.path(),
    );
    program.sees("serving at");
    program.closes();
    program.ends_as(&shown[0]);
}
