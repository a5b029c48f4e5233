//! Runs the program, and compares its screen with the README.

use quorate_tests::{
    terminal::{Terminal, meeting_place},
    transcript::transcripts,
};

#[test]
fn only_a_valid_token_for_the_joiners_key_admits_it() {
    let (place, shown) = (
        meeting_place(),
        transcripts(include_str!("../../../../examples/admission/README.md")),
    );
    let arguments = shown[0].arguments_of("-p admission");
    Terminal::start(&crate::program("admission"), &arguments, place.path()).ends_as(&shown[0]);
}
