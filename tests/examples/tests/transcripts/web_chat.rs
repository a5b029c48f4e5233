//! Runs the program, and compares its screen with the README. `ui/test` has the tests of its page.

use std::path::Path;

use quorate_tests::{
    terminal::{Terminal, meeting_place},
    transcript::transcripts,
};

fn start(place: &Path, directory: &str, options: &[&str]) -> Terminal {
    let directory = place.join(directory);
    let arguments = [&[directory.to_str().unwrap()], options].concat();
    Terminal::start(&crate::program("web-chat"), &arguments, place)
}

/// Types Ctrl-C, and returns the screen before it.
fn interrupt(mut program: Terminal) -> String {
    program.sees("three --join");
    program.types("\x03");
    let (status, screen) = program.ends();
    assert!(status.success(), "{status}:\n{screen}");
    screen.split("^C").next().unwrap().to_owned()
}

fn rest_of_line<'a>(screen: &'a str, start: &str) -> &'a str {
    screen.split_once(start).unwrap().1.lines().next().unwrap()
}

#[test]
fn the_first_peer_prints_its_links_and_keeps_its_secret() {
    let shown = transcripts(include_str!("../../../../examples/web-chat/README.md"));
    let place = meeting_place();
    let screen = interrupt(start(place.path(), "one", &[]));
    let secret = rest_of_line(&screen, "#");
    let ticket = rest_of_line(&screen, "--join ");
    shown[0].assert_shown(&screen.replace(secret, "SECRET").replace(ticket, "TICKET"));

    let other = interrupt(start(place.path(), "other", &[]));
    let options = ["--join", rest_of_line(&other, "--join ")];
    start(place.path(), "one", &options).sees("belongs to another chat");
    let again = interrupt(start(place.path(), "one", &["--listen", "127.0.0.1:0"]));
    assert_eq!(rest_of_line(&again, "#"), secret);
}
