//! Runs the program and compares its output with the README.

use quorate_tests::{
    terminal::{Terminal, meeting_place},
    transcript::transcripts,
};

#[test]
#[ignore = "slow"]
fn two_protocols_share_an_endpoint() {
    let place = meeting_place();
    let shown = &transcripts(include_str!(
        "../../../../examples/counter-mounted/README.md"
    ))[0];
    let arguments = shown.arguments_of("-p counter-mounted");
    let program = &crate::program("counter-mounted");
    Terminal::start(program, &arguments, place.path()).ends_as(shown);
}
