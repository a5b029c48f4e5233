//! Runs the README's commands in order, and compares their screens with it.

use quorate_tests::{
    terminal::{Terminal, meeting_place},
    transcript::{Transcript, transcripts},
};

#[test]
#[ignore = "slow"]
fn two_devices_edit_offline_and_end_with_the_same_list() {
    let (place, shown) = (
        meeting_place(),
        transcripts(include_str!("../../../../examples/shopping-list/README.md")),
    );
    let data = format!("{}/", place.path().display());
    let start = |shown: &Transcript| {
        let arguments = shown.arguments_of("-p shopping-list").into_iter();
        let arguments = Vec::from_iter(arguments.map(|it| it.replace("data/", &data)));
        let arguments = Vec::from_iter(arguments.iter().map(String::as_str));
        let program = &crate::program("shopping-list");
        Terminal::start(program, &arguments, place.path())
    };
    let run = |all: &[Transcript]| all.iter().for_each(|it| start(it).ends_as(it));
    let online = |all: &[Transcript]| {
        let mut home = start(&all[0]);
        home.sees("serving");
        run(&all[1..]);
        home.closes();
        home.ends_as(&all[0]);
    };
    assert_eq!(shown.len(), 10);
    online(&shown[..3]);
    run(&shown[3..6]);
    online(&shown[6..]);
}
