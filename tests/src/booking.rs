//! Runs tests of `quorate up` a second time, against the example `booking`.

use std::{
    cell::{Cell, RefCell},
    os::unix::fs::symlink,
    path::PathBuf,
};

thread_local! {
    static SELECTED: RefCell<Option<PathBuf>> = const { RefCell::new(None) };
    static NAMES_NETWORK: Cell<bool> = const { Cell::new(false) };
}

/// Defines a test `booking::NAME` for each of these tests of the calling module.
#[macro_export]
macro_rules! also_against_booking {
    ($($test:ident),* $(,)?) => {
        mod booking {
            $(
                #[test]
                #[ignore = "slow"]
                fn $test() {
                    $crate::with_booking(super::$test);
                }
            )*
        }
    };
}

/// Runs `test` with worlds that start `booking` in place of `quorate up`.
pub fn with_booking(test: fn()) {
    let examples = crate::process::program().with_file_name("all-examples");
    if !examples.exists() {
        crate::skip(
            "examples",
            "only `cargo test --workspace` builds the examples",
        );
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let booking = directory.path().join("booking");
    symlink(examples, &booking).unwrap();
    NAMES_NETWORK.set(false);
    SELECTED.set(Some(booking));
    test();
    SELECTED.set(None);
}

pub(crate) fn selected() -> Option<PathBuf> {
    SELECTED.with_borrow(Clone::clone)
}

/// Returns true until the test names a network. Its tickets and invitations then imply that one.
pub(crate) fn uses_default_network(options: &[&str]) -> bool {
    if options.iter().any(|option| option.starts_with("--network")) {
        NAMES_NETWORK.set(true);
    }
    !NAMES_NETWORK.get()
}
