//! Crate roots forbid unsafe code, and modules have one file layout.

use super::{
    repository::{files, report},
    source::code_of,
};

#[test]
fn crate_roots_forbid_unsafe_code() {
    let roots = files(is_root);
    assert!(roots.len() >= 8, "the crate roots were not found");
    let violations: Vec<String> = roots
        .into_iter()
        .filter(|file| !code_of(&file.text).contains("#![forbid(unsafe_code)]"))
        .map(|file| file.path)
        .collect();
    report(
        "every crate forbids unsafe code",
        "put #![forbid(unsafe_code)] after the crate's documentation",
        &violations,
    );
}

/// Returns whether a file is the root of a library or of a program.
fn is_root(path: &str) -> bool {
    let Some((_, below)) = path.rsplit_once("/src/") else {
        return false;
    };
    match below.split('/').collect::<Vec<_>>()[..] {
        ["lib.rs" | "main.rs"] | ["bin", _, "main.rs"] => true,
        ["bin", program] => program.ends_with(".rs"),
        _ => false,
    }
}

#[test]
fn crate_roots_are_detected() {
    for root in ["a/src/lib.rs", "a/src/bin/b.rs", "a/src/bin/b/main.rs"] {
        assert!(is_root(root), "{root}");
    }
    for other in ["a/src/bin/b/c.rs", "a/tests/main.rs", "a/src/b/lib.rs"] {
        assert!(!is_root(other), "{other}");
    }
}

#[test]
fn no_module_uses_mod_rs() {
    // Cargo would build `tests/common.rs` or `examples/common.rs` as a program of its own.
    let is_old_style =
        |path: &String| path.ends_with("/mod.rs") && !path.ends_with("/common/mod.rs");
    let paths = files(|_| true).into_iter().map(|file| file.path);
    let violations: Vec<String> = paths.filter(is_old_style).collect();
    report(
        "there is one module style",
        "rename x/mod.rs to x.rs",
        &violations,
    );
}
