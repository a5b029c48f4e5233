//! The parts that the other subcommands of `quorate` share with the server.
//!
//! **Nothing here is stable.** Any release may change or remove these items, and the command
//! requires exactly its own version of this crate.

pub use crate::{
    app::quorate_up,
    base::{
        data_dir, limits, names, outcome, output, process, runtime, secret_file, stdout, words,
    },
    offline::{Replayer, recover, restore, store},
    up::options::UpArgs,
};

/// The options and secrets of a peer.
pub mod peer {
    pub use crate::peer::*;
}

/// What differs by operating system.
pub mod platform {
    pub use crate::platform::*;
}
