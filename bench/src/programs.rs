//! The other programs that benchmarks start. Each is built unless a variable names it.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, ensure};

/// A program of another workspace.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Program {
    /// The environment variable with the path of a program that is already built.
    pub(crate) variable: &'static str,
    workspace: &'static str,
    name: &'static str,
}

/// The `quorate` command.
pub(crate) const QUORATE: Program = Program {
    variable: "QUORATE_BINARY",
    workspace: concat!(env!("CARGO_MANIFEST_DIR"), "/.."),
    name: "quorate",
};

/// The program that measures `mosaik`. It also has the relay server.
pub(crate) const MOSAIK: Program = Program {
    variable: "QUORATE_MOSAIK_BINARY",
    workspace: concat!(env!("CARGO_MANIFEST_DIR"), "/mosaik"),
    name: "quorate-bench-mosaik",
};

impl Program {
    /// Returns the path in the variable, or else builds the program in its release profile.
    pub(crate) fn path(self) -> anyhow::Result<PathBuf> {
        if let Some(program) = std::env::var_os(self.variable) {
            return Ok(std::path::absolute(program)?);
        }
        let built = Command::new(env!("CARGO"))
            .args(["build", "--release", "--locked", "--bin", self.name])
            .args(["--target-dir", "target"])
            .current_dir(self.workspace)
            .status()
            .context("cannot start cargo")?;
        ensure!(built.success(), "{} does not compile", self.name);
        Ok(Path::new(self.workspace)
            .join("target/release")
            .join(self.name))
    }
}
