//! Whatever reads bytes of strangers and disks survives what fuzzing has found, and thousands of
//! inputs that are new.
//!
//! The same functions as in `cargo fuzz`, without its search: see `fuzz/targets`. What begins a
//! search is written by `QUORATE_WRITE_CORPUS=1 cargo test -p quorate-tests --test fuzz`; all other
//! files of a corpus are inputs that once broke something, and stay.
#![allow(clippy::unwrap_used)] // All of it is tests.

use std::{
    env, fs,
    panic::{AssertUnwindSafe, catch_unwind},
    path::{Path, PathBuf},
};

use quorate_fuzz_targets::{Dice, TARGETS, Target};

/// Mutations of each target's corpus.
const MUTATIONS: u64 = 3_000;

/// Bytes of all corpora: they are part of every clone.
const CORPORA: usize = 500 << 10;

/// Files of one corpus.
const FILES: usize = 100;

fn directory(target: &Target) -> PathBuf {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    root.join("fuzz/corpus").join(target.name)
}

/// Reads a target's corpus, in order of the names.
fn corpus(target: &Target) -> Vec<(String, Vec<u8>)> {
    let directory = directory(target);
    let files = fs::read_dir(&directory).unwrap_or_else(|_| panic!("no {}", directory.display()));
    let read = |file: fs::DirEntry| {
        let name = file.file_name().into_string().unwrap();
        (name, fs::read(file.path()).unwrap())
    };
    let mut corpus: Vec<_> = files.map(|file| read(file.unwrap())).collect();
    corpus.sort();
    corpus
}

/// Runs a target; if it fails, says over which input, and how to repeat it.
fn survive(target: &Target, input: &[u8], which: &str) -> bool {
    catch_unwind(AssertUnwindSafe(|| (target.run)(input))).unwrap_or_else(|_| {
        let name = target.name;
        let kept = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("{name}-failed"));
        fs::write(&kept, input).unwrap();
        panic!(
            "target {name} does not survive {which}\nThe input is {kept}. To repeat it, copy it to \
             fuzz/corpus/{name}, where it stays once that is mended, and run\n    \
             cargo test -p quorate-tests --test fuzz",
            kept = kept.display()
        );
    })
}

#[test]
fn the_corpora_are_survived_and_still_understood() {
    if env::var_os("QUORATE_WRITE_CORPUS").is_some() {
        for target in TARGETS {
            fs::create_dir_all(directory(&target)).unwrap();
            for (name, input) in target.corpus() {
                fs::write(directory(&target).join(name), input).unwrap();
            }
        }
    }
    let mut bytes = 0;
    for target in TARGETS {
        let corpus = corpus(&target);
        assert!(corpus.len() <= FILES, "{}: too many files", target.name);
        let mut understood = 0;
        for (name, input) in &corpus {
            bytes += input.len();
            let read = survive(
                &target,
                input,
                &format!("fuzz/corpus/{}/{name}", target.name),
            );
            understood += usize::from(read);
        }
        assert!(
            understood > 0,
            "{}: nothing is understood any more; write the corpora anew, as said above",
            target.name
        );
    }
    assert!(bytes <= CORPORA, "the corpora have {bytes} bytes");
}

#[test]
#[ignore = "slow"]
fn thousands_of_mutations_are_survived() {
    for target in TARGETS {
        let corpus = corpus(&target);
        for seed in 0..MUTATIONS {
            let mut dice = Dice::new(seed);
            let [one, other] = [(); 2].map(|()| &corpus[dice.below(corpus.len())]);
            let input = target.mutate(&one.1, &other.1, &mut dice);
            survive(&target, &input, &format!("mutation {seed} of {}", one.0));
        }
    }
}

#[test]
fn what_a_search_begins_with_is_understood() {
    for target in TARGETS {
        for (name, input) in (target.samples)() {
            let read = survive(&target, &input, &name);
            assert!(read, "{}: {name} is not understood", target.name);
        }
    }
}
