//! What every command may use: output, exit codes, files, signals and the runtime.

pub(crate) mod browser;
pub(crate) mod limits;
pub(crate) mod process;
pub(crate) mod runtime;

pub(crate) use quorate_server::unstable::{
    data_dir, names, outcome, output, secret_file, stdout, words,
};
