//! The programs of the book's tutorial.

#![expect(clippy::duplicate_mod, reason = "one simulation runs both programs")]
#![expect(unreachable_pub, reason = "the program is the reader's library")]

#[path = "tutorial"]
mod before {
    pub(super) mod simulation;
    mod unfenced;
    use unfenced::issue;
}

#[path = "tutorial"]
mod after {
    mod fenced;
    pub(super) mod simulation;
    use fenced::issue;
}

#[test]
fn the_kit_finds_a_write_without_its_fence() {
    let run = |seed| quorate_testkit::run(seed, before::simulation::office).failure();
    let failure = (0..20).find_map(run).unwrap();
    assert!(
        failure.contains("two invoices have one number"),
        "{failure}"
    );
}

#[test]
fn the_fence_fixes_the_bug() {
    let seeds = quorate_tests::thorough(2, 4);
    quorate_testkit::check(
        0..quorate_tests::rounds(seeds, 100),
        after::simulation::office,
    );
}
