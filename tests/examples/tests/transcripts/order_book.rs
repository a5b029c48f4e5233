//! Runs the program and compares its output with the README.

use quorate_tests::{
    terminal::{Terminal, meeting_place},
    transcript::transcripts,
};

#[test]
fn orders_are_matched_across_the_loss_of_the_leader() {
    let place = meeting_place();
    let shown = &transcripts(include_str!("../../../../examples/order-book/README.md"))[0];
    let arguments = shown.arguments_of("-p order-book");
    let program = &crate::program("order-book");
    Terminal::start(program, &arguments, place.path()).ends_as(shown);
}
