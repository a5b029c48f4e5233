//! Runs the README's chat sessions in pseudo-terminals and compares the screens.
//!
//! Each line is typed only after every screen shows the effect of the previous one, so the screens
//! do not depend on timing.

use std::path::Path;

use quorate_tests::{
    terminal::{Terminal, all_see, meeting_place},
    transcript::{Transcript, transcripts},
};

const README: &str = include_str!("../../../../examples/chat/README.md");

#[test]
#[ignore = "slow"]
fn three_people_talk_one_leaves_and_comes_back() {
    let place = meeting_place();
    let shown = transcripts(README);
    let [ada_shown, grace_shown, alan_shown, again_shown] = &shown[..] else {
        panic!("the README shows four terminals: {shown:?}");
    };
    let mut ada = start(place.path(), ada_shown);
    ada.sees("ada joined");
    ada.types("hello, is anybody here?");
    ada.sees("ada: hello");
    let mut grace = start(place.path(), grace_shown);
    all_see([&mut ada, &mut grace], "grace joined");
    grace.types("I am");
    all_see([&mut ada, &mut grace], "grace: I am");
    let mut alan = start(place.path(), alan_shown);
    all_see([&mut ada, &mut grace, &mut alan], "alan joined");
    alan.types("back in a minute");
    all_see([&mut ada, &mut grace, &mut alan], "alan: back");
    alan.types("/quit");
    all_see([&mut ada, &mut grace], "alan left");
    alan.ends_as(alan_shown);

    ada.types("he says that every time");
    all_see([&mut ada, &mut grace], "ada: he says");
    let mut again = start(place.path(), again_shown);
    // The history already has one "alan joined", so skip past it.
    again.sees("ada: he says");
    all_see([&mut ada, &mut grace, &mut again], "alan joined");
    again.types("I can read that, you know");
    all_see([&mut ada, &mut grace, &mut again], "alan: I can");
    again.types("/who");
    again.sees("-- grace, since");
    again.types("/quit");
    all_see([&mut ada, &mut grace], "alan left");
    again.ends_as(again_shown);
    grace.types("/quit");
    ada.sees("grace left");
    grace.ends_as(grace_shown);
    ada.types("/quit");
    ada.ends_as(ada_shown);
}

/// Runs the command that the README shows.
fn start(place: &Path, shown: &Transcript) -> Terminal {
    let arguments = shown.arguments_of("-p chat");
    Terminal::start(&crate::program("chat"), &arguments, place)
}
