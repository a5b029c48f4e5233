//! The signals of this process.

pub mod init;
pub mod signals;
