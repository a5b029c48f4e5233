//! What every command may use: output, exit codes, files, signals and the runtime.

pub(crate) mod browser;
pub(crate) mod data_dir;
pub(crate) mod limits;
pub(crate) mod names;
pub(crate) mod outcome;
pub(crate) mod output;
pub(crate) mod process;
pub(crate) mod runtime;
pub(crate) mod secret_file;
pub(crate) mod stdout;
pub(crate) mod words;
