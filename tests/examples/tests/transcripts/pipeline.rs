//! Runs the pipeline in terminals, as the README does, and kills each kind of process.

use std::path::Path;

use quorate_tests::{
    terminal::{Terminal, meeting_place},
    transcript::transcripts,
};

/// Dropping a terminal kills its process with SIGKILL.
fn start(arguments: &[&str], place: &Path) -> Terminal {
    Terminal::start(&crate::program("pipeline"), arguments, place)
}

fn ready(mut terminal: Terminal) -> Terminal {
    terminal.sees("ready:");
    terminal
}

#[test]
fn the_readme_shows_what_the_processes_print() {
    let place = meeting_place();
    let shown = transcripts(include_str!("../../../../examples/pipeline/README.md"));
    let run = |index: usize| start(&shown[index].arguments_of("-p pipeline"), place.path());
    let mut stores = [0; 3].map(run).map(ready);
    let _worker = ready(start(&["worker"], place.path()));
    let mut source = ready(run(1));
    source.types("12 2027");
    source.types("4294967295 ten");
    source.sees("is not a number");
    for store in &mut stores {
        for line in &shown[0].screen[2..] {
            store.sees(line);
        }
    }
    source.closes();
    source.ends_as(&shown[1]);
}

/// Types twenty numbers, runs `fault` while they are processed, and waits for every result.
fn survives(first: u32, source: &Terminal, stores: &mut [Terminal], fault: impl FnOnce()) {
    let numbers = first..first + 20;
    for number in numbers.clone().take(10) {
        source.types(&number.to_string());
    }
    stores[0].sees(&format!("{first} = ["));
    fault();
    for number in numbers.clone().skip(10) {
        source.types(&number.to_string());
    }
    for store in stores {
        for number in numbers.clone().skip(1) {
            store.sees(&format!("{number} = ["));
        }
    }
}

#[test]
#[ignore = "slow"]
fn the_pipeline_keeps_going_when_any_one_process_is_killed() {
    let (place, data) = (meeting_place(), meeting_place());
    let run = |role| ready(start(&[role], place.path()));
    let store = |name| {
        let directory = data.path().join(name);
        start(&["store", directory.to_str().unwrap()], place.path())
    };
    let mut stores = Vec::from(["a", "b", "c"].map(store).map(ready));
    let (first_source, source) = (run("source"), run("source"));

    // The stores have only this worker at first, so they are connected to it when it dies.
    let first_worker = run("worker");
    survives(100, &first_source, &mut stores, || {});
    let mut worker = run("worker");
    survives(200, &source, &mut stores, || drop(first_worker));
    worker.sees("factoring 219");

    survives(300, &source, &mut stores, || drop(first_source));

    // Each store is killed in turn, so one of them is the leader.
    for (name, first) in [("a", 400), ("b", 500), ("c", 600)] {
        let victim = stores.remove(0);
        survives(first, &source, &mut stores, || drop(victim));
        stores.push(ready(store(name)));
    }
    survives(700, &source, &mut stores, || {});
}
