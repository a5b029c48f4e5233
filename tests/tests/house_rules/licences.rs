//! Every published package has the licence texts. `cargo deny` checks the dependencies' licences.

use std::fs;

use super::repository::{files, report, root};

#[test]
fn every_package_has_the_licence_texts() {
    let mut violations = Vec::new();
    for manifest in files(|path| path.starts_with("crates/") && path.ends_with("/Cargo.toml")) {
        for licence in ["LICENSE-APACHE", "LICENSE-MIT"] {
            let path = manifest.path.replace("Cargo.toml", licence);
            let text = fs::read(root().join(licence)).expect("the root has the licence texts");
            if fs::read(root().join(&path)).ok() != Some(text) {
                violations.push(path);
            }
        }
    }
    report(
        "every published package includes both licence texts",
        "add a symbolic link to the file in the repository's root",
        &violations,
    );
}
