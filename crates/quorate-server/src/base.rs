//! Output, exit codes, files, signals and the runtime.

pub mod data_dir;
pub mod limits;
pub mod names;
pub mod outcome;
pub mod output;
pub mod process;
pub mod runtime;
pub mod secret_file;
pub mod stdout;
pub mod words;
