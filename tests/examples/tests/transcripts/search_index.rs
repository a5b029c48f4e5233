//! Runs the README's commands, and kills a build at random points.

use std::{
    hash::{BuildHasher as _, RandomState},
    io::{BufRead as _, BufReader},
    path::Path,
    process::{Command, Stdio},
};

use quorate_tests::transcript::transcripts;

fn command(directory: &Path, arguments: &str) -> Command {
    let mut command = Command::new(crate::program("search-index"));
    command.current_dir(directory).args(arguments.split(' '));
    command
}

fn run(directory: &Path, arguments: &str) -> String {
    let output = command(directory, arguments).output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{arguments}: {errors}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
#[ignore = "slow"]
fn the_readme_shows_what_the_commands_print() {
    let directory = tempfile::tempdir().unwrap();
    for shown in transcripts(include_str!("../../../../examples/search-index/README.md")) {
        let arguments = shown.arguments_of("-p search-index").join(" ");
        shown.assert_shown(&run(directory.path(), &arguments));
    }
    for (option, build) in [("", 1), (" --rebuild", 2)] {
        let arguments = format!("build shop-backup shop.redb{option}");
        let expected = format!("build {build} is complete: 45 documents after 60 changes\n");
        assert_eq!(run(directory.path(), &arguments), expected);
    }
}

#[test]
#[ignore = "slow"]
fn a_build_that_is_killed_ten_times_equals_an_uninterrupted_build() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    run(directory, "sample backup --documents 1000");
    let whole = run(directory, "build backup whole.redb");
    assert_eq!(
        whole,
        "build 1 is complete: 900 documents after 1200 changes\n"
    );

    let (dice, mut saved) = (RandomState::new(), 0);
    for kill in 0..10 {
        let mut build = command(
            directory,
            "build backup killed.redb --progress --save-interval 0",
        );
        let build = build.stdout(Stdio::null()).stderr(Stdio::piped());
        let mut build = build.spawn().unwrap();
        // The build continues while its lines are read, so the kill lands anywhere in a save.
        let mut lines = BufReader::new(build.stderr.take().unwrap()).lines();
        for line in lines.by_ref().take(2 + dice.hash_one(kill) as usize % 20) {
            let line = line.unwrap();
            let index = line.split(' ').nth(3).and_then(|it| it.parse::<u64>().ok());
            assert!(index >= Some(saved), "after index {saved}: {line}");
            saved = index.unwrap();
        }
        build.kill().unwrap();
        build.wait().unwrap();
    }
    assert!(saved > 0);
    assert_eq!(run(directory, "build backup killed.redb"), whole);
    for word in ["red", "green", "kettle", "vase", "sold"] {
        let search = |file| run(directory, &format!("search {file} {word}"));
        assert_eq!(search("killed.redb"), search("whole.redb"), "{word}");
    }
}
